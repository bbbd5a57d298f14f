"""Random and scripted sequences of control loop rounds, and their recordings."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hypothesis import strategies as st

from netqos.engine.control.rounds import Steering, Taken, decide
from netqos.engine.control.state import LoopPolicy, initial_state
from netqos.model.ids import IfName
from netqos.model.levels import Direction, PerLevel
from netqos.model.traffic import Unit, UnitSample
from netqos.recording.format import Gap, Header, RecordedRound, RoundReader, RoundWriter, header_line
from tests.property import strategies
from tests.unit.engine.control.policies import LENDING
from tests.unit.engine.control.synthetic_traffic import Unit as Busy

HEAD = Header(node="worker-1", netqos="0.1.0", at_s=1000.25, unix_s=1_700_000_000.125)
UNITS = (
    Unit(Direction.TX, IfName("up0")),
    Unit(Direction.RX, IfName("netqos-ifb")),
    Unit(Direction.TX, IfName("up1")),
)


@st.composite
def policies(draw: st.DrawFn) -> dict[Unit, LoopPolicy]:
    """Draw policies for one to three units. The two egress units may share a total."""
    units = UNITS[: draw(st.integers(1, 3))]
    total_bps = draw(strategies.totals())
    bands, lends, shares = draw(strategies.bands(total_bps)), draw(st.booleans()), draw(st.booleans())
    policy = LoopPolicy(total_bps=total_bps, bands=bands, lends=lends, headroom=0.0 if lends else 0.1)
    is_shared = shares and len(units) == 3
    return {
        unit: replace(policy, is_shared=True, most_bps=draw(st.sampled_from((None, total_bps // 2))))
        if is_shared and unit.direction is Direction.TX
        else policy
        for unit in units
    }


@st.composite
def courses(draw: st.DrawFn, most: int = 6) -> list[Taken]:
    """Draw consecutive rounds with partial and late samples, host traffic and changing policies."""
    given = draw(policies())
    steering = Steering(states={unit: initial_state() for unit in given})
    samples = {
        unit: UnitSample(
            unit=unit,
            taken_at_s=draw(st.floats(1, 1e6)),
            level_bytes=PerLevel(7, 5, 3),
            device_bytes=0,
            offered_bytes=0 if unit.direction is Direction.RX else None,
        )
        for unit in given
    }
    taken = []
    for _ in range(draw(st.integers(1, most))):
        sampled = tuple(samples[unit] for unit in given if draw(st.booleans()) or unit is UNITS[0])
        after, decisions = decide(steering, sampled, given)
        taken.append(
            Taken(before=steering, after=after, samples=sampled, policies=given, decisions=decisions)
        )
        steering = after
        if draw(st.integers(0, 5)) == 0:
            given = {
                unit: replace(unit_policy, hold_s=draw(st.floats(0.1, 3)))
                for unit, unit_policy in given.items()
            }
            steering = replace(steering, states=dict(steering.states))
        samples = {unit: draw(_later(sample, given[unit])) for unit, sample in samples.items()}
    return taken


@st.composite
def _later(draw: st.DrawFn, sample: UnitSample, policy: LoopPolicy) -> UnitSample:
    after_s = draw(st.sampled_from((0.02, 0.05, 0.2, 1.0, 7.0)) | st.floats(0, 0.3))
    rates = draw(strategies.rates(policy.total_bps))
    step = [round(rate * after_s / 8) for rate in rates]
    if draw(st.integers(0, 20)) == 0:
        step[1] = -sample.level_bytes.l1
    host_bps = draw(st.integers(0, policy.total_bps)) if sample.offered_bytes is not None else 0
    return replace(
        sample,
        taken_at_s=sample.taken_at_s + after_s,
        level_bytes=PerLevel(
            *(before + increment for before, increment in zip(sample.level_bytes, step, strict=True))
        ),
        backlogged=draw(st.booleans()),
        level_backlogged=draw(st.none() | strategies.flags()),
        device_bytes=(sample.device_bytes or 0) + max(0, sum(step)) + round(host_bps * after_s / 8),
        offered_bytes=None if sample.offered_bytes is None else sample.offered_bytes + max(0, sum(step)),
        dropped=draw(st.integers(0, 9)),
    )


def written(taken: Sequence[Taken], *, backend: str = "tc", skips: Sequence[int] = ()) -> list[str]:
    """Record the rounds, leaving out those whose indexes are in `skips`."""
    writer = RoundWriter()
    lines = [header_line(HEAD)]
    for number, taken_round in enumerate(taken):
        if number not in skips:
            lines += writer.lines(number, backend, taken_round)
    return lines


def read(lines: Sequence[str]) -> list[Header | Gap | RecordedRound]:
    return list(RoundReader().read(numbered(lines)))


def numbered(lines: Sequence[str]) -> Iterator[tuple[int, str]]:
    return enumerate(lines, 1)


def busy_course() -> list[Taken]:
    """Return one second of light load, two seconds in which L2 fills the link, and two more of light load."""
    busy, taken = Busy(LENDING), list[Taken]()
    for rates, waits, ticks in (
        ((100, 50, 20), False, 20),
        ((0, 0, 1000), True, 40),
        ((100, 50, 20), False, 40),
    ):
        for _ in range(ticks):
            before = busy.steering
            decisions = (busy.tick(rates, waits=waits).decision,)
            samples, policies = (busy.sample,), busy.policies
            taken.append(
                Taken(
                    before=before,
                    after=busy.steering,
                    samples=samples,
                    policies=policies,
                    decisions=decisions,
                )
            )
    return taken

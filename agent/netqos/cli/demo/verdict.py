"""Decide from the recorded traffic whether every guarantee and limit held.

Guarantees and ceilings are checked for every second. Shares include borrowed bandwidth and are checked on average,
because they depend on how fast TCP adapts. The first `GRACE_S` of each phase is skipped for the same reason. Settling
time is reported but does not affect the verdict. A policed direction is checked only against its ceilings and limits.
A miss counts only if it also shows in the seconds in which the machine did not stall, or is too large for the
stalls to explain.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean

from netqos.cli.demo.scenario import POLICE, Expectation, Phase, Scenario, Side, series_name
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series, Windows, settled_after_s, summarize
from netqos.rig.probes import Delays
from netqos.rig.stalls import Stall, is_disturbed, stalled_s

GRACE_S = 1.0
MIN_FRACTION = 0.95
"""The fraction of the guarantee that the worst second must reach, and of the share that the mean must reach."""
UNDER_SHARE = f"it got under {MIN_FRACTION:.0%} of its share"
"""The violation of a level that kept its guarantee and its ceiling, but borrowed too little."""
STALLED = "the machine stalled"
"""Replaces a violation that shows only in seconds with a stall, or just after one."""
_UNDER_GUARANTEE = f"its worst second is under {MIN_FRACTION:.0%} of its guarantee"
_RECOVERY_FACTOR = 4
"""A stall explains the loss of all traffic while it lasts, and for this many times as long afterwards."""
MAX_FRACTION = 1.02
"""The multiple of the ceiling that the best second may reach, plus a burst of one large packet."""
_OVER_CEILING = f"its best second is over {MAX_FRACTION:.0%} of its ceiling"
BURST_BITS = 8 * 64 * 1024
BURST_S = {"hold": 0.04, POLICE: 0.5}
"""How far ahead of its rate a mode lets a sender run, because it passes data without delay."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Span:
    """A phase's actual start and end, by time.monotonic. `repeats` counts its earlier runs, which stalls spoiled."""

    phase: Phase
    start_s: float
    end_s: float
    repeats: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Recording:
    """The measurements: received bytes by `series_name`, the small requests' latencies, and the stalls."""

    spans: tuple[Span, ...]
    series: Series
    delays: Delays
    stalls: tuple[Stall, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LevelResult:
    """A level's expected and measured rates in one phase. `broken` describes the violation, if any."""

    expected: Expectation
    measured: Windows
    broken: str


@dataclass(frozen=True, slots=True, kw_only=True)
class SideResult:
    """One direction in one phase.

    `settled_after_s` is None if some level never stayed within 10% of its share, which is not a failure.
    """

    levels: Mapping[Level, LevelResult]
    settled_after_s: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class PhaseResult:
    """One phase. The request latencies cover both directions."""

    span: Span
    sides: Mapping[Direction, SideResult]
    delays: Delays

    @property
    def broken(self) -> tuple[tuple[Direction, Level], ...]:
        """The levels that missed their guarantee or share, or exceeded their ceiling."""
        return tuple(
            (direction, level)
            for direction, side in self.sides.items()
            for level, result in side.levels.items()
            if result.broken
        )

    @property
    def reasons(self) -> frozenset[str]:
        """The violations of all levels."""
        return frozenset(self.sides[direction].levels[level].broken for direction, level in self.broken)

    @property
    def is_unjudged(self) -> bool:
        """Whether some rate was missed, and stalls explain every miss."""
        return self.reasons == {STALLED}

    @property
    def passed(self) -> bool:
        """Whether every guarantee and limit held."""
        return not self.broken


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The result of the whole demo."""

    scenario: Scenario
    phases: tuple[PhaseResult, ...]

    @property
    def passed(self) -> bool:
        """Whether every guarantee and limit held in every phase."""
        return all(phase.passed for phase in self.phases)

    @property
    def misses(self) -> frozenset[str]:
        """The violations that no stall explains. Only these fail the demo."""
        return frozenset(reason for phase in self.phases for reason in phase.reasons) - {STALLED}

    @property
    def stalled_phases(self) -> tuple[PhaseResult, ...]:
        """The phases in which a stall kept some rate from being judged."""
        return tuple(phase for phase in self.phases if STALLED in phase.reasons)


def judge(scenario: Scenario, recording: Recording) -> Verdict:
    """Compare the measured rates with the expected ones."""
    return Verdict(
        scenario=scenario, phases=tuple(_judge_phase(scenario, recording, span) for span in recording.spans)
    )


def settle_bin_s(smallest_bps: int) -> float:
    """Choose a bin width at which one extra large packet changes the rate by less than 10%."""
    if smallest_bps >= 50_000_000:
        return 0.1
    return 0.2 if smallest_bps >= 20_000_000 else 0.5


def _judge_phase(scenario: Scenario, recording: Recording, span: Span) -> PhaseResult:
    return PhaseResult(
        span=span,
        sides={direction: _judge_side(scenario, recording, span, direction) for direction in scenario.sides},
        delays=recording.delays.between(span.start_s, span.end_s),
    )


def _judge_side(scenario: Scenario, recording: Recording, span: Span, direction: Direction) -> SideResult:
    expectations = scenario.expectations(span.phase, direction)
    shares = {series_name(direction, level): expected.share_bps for level, expected in expectations.items()}
    window = recording.series.between(span.start_s + GRACE_S, span.end_s)
    return SideResult(
        levels={
            level: _judge_level(
                expected,
                window,
                series_name(direction, level),
                scenario.modes.get(direction, ""),
                stalls=recording.stalls,
            )
            for level, expected in expectations.items()
        },
        settled_after_s=settled_after_s(
            recording.series,
            shares,
            start_s=span.start_s,
            end_s=span.end_s,
            width_s=settle_bin_s(min(shares.values())),
        ),
    )


def _judge_level(
    expected: Expectation, window: Series, name: str, mode: str, *, stalls: Sequence[Stall]
) -> LevelResult:
    if not window.windows(name):  # a stall stopped the meter, and left no whole second
        return LevelResult(
            expected=expected, measured=Windows(mean_bps=0, worst_bps=0, best_bps=0), broken=STALLED
        )
    measured = summarize(window, name)
    burst_bits = BURST_BITS + BURST_S.get(mode, 0.0) * expected.ceiling_bps
    seconds = window.at_s[-1] - window.at_s[0]
    # A stall cannot raise the mean, so it never excuses this.
    is_mean_over = measured.mean_bps > MAX_FRACTION * expected.ceiling_bps + burst_bits / seconds
    if mode == POLICE:
        broken = f"its mean is over {MAX_FRACTION:.0%} of its ceiling" if is_mean_over else ""
        return LevelResult(
            expected=expected, measured=measured, broken=broken if measured.mean_bps else "it got nothing"
        )
    broken = _violation(expected, measured, burst_bits)
    if is_mean_over and measured.best_bps > MAX_FRACTION * expected.ceiling_bps + burst_bits:
        broken = _OVER_CEILING
    elif broken and is_disturbed(stalls, window.at_s[0], window.at_s[-1], after_s=GRACE_S):
        broken = _violation_despite_stalls(expected, window, name, burst_bits, stalls=stalls) or STALLED
    return LevelResult(expected=expected, measured=measured, broken=broken)


def _violation(expected: Expectation, measured: Windows, burst_bits: float) -> str:
    if measured.worst_bps < MIN_FRACTION * expected.guarantee_bps:
        return _UNDER_GUARANTEE
    if measured.best_bps > MAX_FRACTION * expected.ceiling_bps + burst_bits:
        return _OVER_CEILING
    return UNDER_SHARE if measured.mean_bps < MIN_FRACTION * expected.share_bps else ""


def _violation_despite_stalls(
    expected: Expectation, window: Series, name: str, burst_bits: float, *, stalls: Sequence[Stall]
) -> str:
    """Return the violation that the stalls do not explain, if any."""
    start_s = window.at_s[0]
    end_s = window.at_s[-1]
    # A busy machine stalls briefly in every second, which must not excuse a miss of any size.
    outages = [replace(stall, end_s=stall.end_s + _RECOVERY_FACTOR * stall.seconds) for stall in stalls]
    usable_fraction = 1 - stalled_s(outages, start_s, end_s) / (end_s - start_s)
    if window.rate_bps(name, start_s, end_s) < MIN_FRACTION * expected.guarantee_bps * usable_fraction:
        return _UNDER_GUARANTEE
    rates = window.windows(name)
    calm_rates = [
        rate
        for at_s, rate in zip(window.at_s, rates, strict=False)
        if not is_disturbed(stalls, at_s, at_s + 1, after_s=GRACE_S)
    ]
    if not calm_rates:
        return ""
    calm = Windows(mean_bps=fmean(calm_rates), worst_bps=min(calm_rates), best_bps=max(calm_rates))
    violation = _violation(expected, calm, burst_bits)
    # A share holds on average, so a small part of the phase cannot refute it.
    return "" if violation == UNDER_SHARE and 2 * len(calm_rates) < len(rates) else violation


def as_json(verdict: Verdict) -> dict[str, object]:
    """Convert the verdict to the --json object."""
    start_s = verdict.phases[0].span.start_s if verdict.phases else 0.0
    return {
        "version": 2,
        "kept": verdict.passed,
        "unjudged": [phase.span.phase.title for phase in verdict.stalled_phases],
        "directions": {
            direction.value: _side_json(side) for direction, side in verdict.scenario.sides.items()
        },
        "modes": {direction.value: mode for direction, mode in verdict.scenario.modes.items()},
        "phases": [_phase_json(phase, start_s) for phase in verdict.phases],
    }


def _side_json(side: Side) -> dict[str, object]:
    return {
        "total_bps": side.total_bps,
        "levels": {
            level.name: {"guarantee_bps": band.guarantee_bps, "ceiling_bps": band.ceiling_bps}
            for level, band in zip(Level, side.bands, strict=True)
        },
    }


def _phase_json(phase: PhaseResult, start_s: float) -> dict[str, object]:
    delays = phase.delays
    return {
        "title": phase.span.phase.title,
        "start_s": round(phase.span.start_s - start_s, 3),
        "end_s": round(phase.span.end_s - start_s, 3),
        "kept": phase.passed,
        "repeats": phase.span.repeats,
        "directions": {
            direction.value: {
                "settled_after_s": _rounded(side.settled_after_s),
                "levels": {level.name: _level_json(result) for level, result in side.levels.items()},
            }
            for direction, side in phase.sides.items()
        },
        "request_ms": {
            "count": len(delays.seconds),
            "lost": delays.lost,
            **{f"p{rank}": _milliseconds(delays, rank) for rank in (50, 99)},
        },
    }


def _level_json(result: LevelResult) -> dict[str, object]:
    return {
        "guaranteed_bps": result.expected.guarantee_bps,
        "share_bps": result.expected.share_bps,
        "ceiling_bps": result.expected.ceiling_bps,
        "mean_bps": round(result.measured.mean_bps),
        "worst_second_bps": round(result.measured.worst_bps),
        "best_second_bps": round(result.measured.best_bps),
        "broken": result.broken or None,
    }


def _rounded(value: float | None) -> float | None:
    return None if value is None else round(value, 3)


def _milliseconds(delays: Delays, percent: float) -> float | None:
    """Return a latency percentile, or None if it timed out, since JSON has no infinity."""
    milliseconds = delays.percentile_s(percent) * 1000
    return round(milliseconds, 3) if milliseconds < 1e9 else None

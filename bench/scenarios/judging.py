"""Compare a scenario's measurements with the manual's promises.

Every check runs twice: on all measurements, and on those that no stall of the machine disturbed. It is a fault only
if it fails both times.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise, product
from typing import NamedTuple

from bench.harness.figures import number
from bench.scenarios.model import BusyService, Phase, Scenario, Service
from bench.scenarios.shares import fair_shares
from netqos.model.levels import Direction
from netqos.rig.analysis import Series, median, percentile
from netqos.rig.probes import Delays
from netqos.rig.stalls import Stall, is_disturbed
from netqos.testing.states import M

TOLERANCES = {"tc": 0.10, "ebpf": 0.25}
"""The part of its share by which a pod's rate may differ, by backend."""

_MIN_USE = 0.95
_MAX_HEADROOM = 0.2
_PARTS = 3
"""A rate is the median of this many parts of its window, because BBR pauses for 0.2 s in every ten."""
_GSO_BITS = 8 * 68_000
_STALL_EFFECT_S = 0.2

Window = tuple[float, float]
"""A start and an end, by `time.monotonic`."""


class _DelayBound(NamedTuple):
    """The percentile that is a service's tail, and how much netqos may add to it."""

    percent: int
    added_ms: int


_DELAY_BOUNDS = {
    Service: _DelayBound(percent=95, added_ms=2),
    BusyService: _DelayBound(percent=99, added_ms=5),
}


class Check(enum.Enum):
    """A promise that a scenario checks."""

    SHARE = "share"
    USE = "use of the link"
    DELAY = "delay"
    RECOVERY = "recovery"
    WARNING = "false warning"
    TOTAL = "cut of a true total"


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The measurements of one pass through the phases.

    `series` has a `column` for the host and each pod. `warnings` has the messages of the findings that appeared under
    load, by code and subject. `cuts_bps` has the lower totals that the estimator confirmed.
    """

    windows: Mapping[Phase, Window]
    series: Series
    delays: Mapping[str, Delays]
    stalls: Sequence[Stall] = ()
    warnings: Mapping[str, str]
    cuts_bps: Mapping[Direction, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Violation:
    """A failed check. If `is_stalled`, a stall of the machine may explain it."""

    check: Check
    subject: str
    detail: str
    is_stalled: bool = False

    def __str__(self) -> str:
        return (
            f"{'stalled' if self.is_stalled else 'FAULT'}: {self.check.value}, {self.subject}: {self.detail}"
        )


def column(name: str, direction: Direction) -> str:
    """Return the name under which a series counts a pod's bytes in one direction."""
    return f"{name} {direction.pod_word}"


def judge(scenario: Scenario, *, shaped: Run, unshaped: Run, tolerance: float) -> list[Violation]:
    """Return the violations of the run with netqos."""

    def violations(stalls: Sequence[Stall]) -> dict[tuple[Check, str], Violation]:
        run = replace(shaped, stalls=stalls)
        all_violations = (
            *_rates(scenario, run, tolerance),
            *_delays(scenario, run, replace(unshaped, stalls=())),
        )
        return {(violation.check, violation.subject): violation for violation in all_violations}

    undisturbed = violations(shaped.stalls)
    return [
        *(
            undisturbed.get(key, replace(violation, is_stalled=True))
            for key, violation in violations(()).items()
        ),
        *(
            Violation(check=Check.WARNING, subject=subject, detail=message)
            for subject, message in shaped.warnings.items()
        ),
        *_cuts(scenario, shaped),
    ]


def _cuts(scenario: Scenario, run: Run) -> Iterator[Violation]:
    """Report every cut, because each scenario's line carries its total. A stall excuses none."""
    for direction, limit_bps in run.cuts_bps.items():
        detail = f"{_mbps(limit_bps)} instead of {_mbps(scenario.total_bps)}"
        yield Violation(check=Check.TOTAL, subject=direction.pod_word, detail=detail)


def summary(scenario: Scenario, *, shaped: Run, unshaped: Run) -> Iterator[str]:
    """Describe the rates and the delays of each phase in one line."""
    shaped = replace(shaped, stalls=())
    unshaped = replace(unshaped, stalls=())
    for phase in shaped.windows:
        rates = [
            f"{transfer.name} {_mbps(_rate_bps(shaped, phase, [column(transfer.name, transfer.direction)]))}"
            for transfer in scenario.active(phase)
        ]
        delays = [
            f"{service.name} {number(_tail_ms(shaped, phase, service))} ms "
            f"(unshaped {number(_tail_ms(unshaped, _same_load(phase), service))})"
            for service in scenario.all_services
        ]
        yield f"{phase.value}: {', '.join([*rates, *delays])}"


# A value that stalls leave unmeasured is NaN, which fails none of the comparisons below.


def _rates(scenario: Scenario, run: Run, tolerance: float) -> Iterator[Violation]:
    for phase, direction in product(run.windows, Direction):
        yield from _shares(scenario, run, phase, direction, tolerance=tolerance)
    for transfer in scenario.steady:
        name = column(transfer.name, transfer.direction)
        before_bps, after_bps = (_rate_bps(run, phase, [name]) for phase in (Phase.BEFORE, Phase.AFTER))
        if before_bps - after_bps > tolerance * before_bps + _resolution_bps(run, Phase.AFTER):
            detail = f"{_mbps(after_bps)} after the load, and {_mbps(before_bps)} before"
            yield Violation(check=Check.RECOVERY, subject=name, detail=detail)


def _shares(
    scenario: Scenario, run: Run, phase: Phase, direction: Direction, *, tolerance: float
) -> Iterator[Violation]:
    busy = [transfer.name for transfer in scenario.active(phase) if transfer.direction is direction]
    if not busy or not _parts(run, phase):
        return
    columns = {name: column(name, direction) for name in fair_shares(scenario, phase, direction)}
    rates_bps = {name: _rate_bps(run, phase, [columns[name]]) for name in columns}
    used_bps = _rate_bps(run, phase, list(columns.values()))
    resolution_bps = _resolution_bps(run, phase)

    def shares(capacity_bps: float) -> dict[str, float]:
        return fair_shares(scenario, phase, direction, capacity_bps=capacity_bps, light_bps=rates_bps)

    least_bps = scenario.total_bps * (1 - _MAX_HEADROOM if direction is Direction.RX else 1)
    promised_bps = sum(shares(least_bps).values())
    if used_bps < _MIN_USE * promised_bps - resolution_bps:
        detail = f"{_mbps(used_bps)} of at least {_mbps(promised_bps)}"
        yield Violation(check=Check.USE, subject=f"{direction.pod_word}, {phase.value}", detail=detail)
    shares_bps = shares(min(max(used_bps, least_bps), scenario.total_bps))
    for name in busy:
        if abs(rates_bps[name] - shares_bps[name]) > tolerance * shares_bps[name] + resolution_bps:
            detail = f"{_mbps(rates_bps[name])} of a share of {_mbps(shares_bps[name])}"
            yield Violation(check=Check.SHARE, subject=f"{columns[name]}, {phase.value}", detail=detail)


def _delays(scenario: Scenario, run: Run, unshaped: Run) -> Iterator[Violation]:
    for service in scenario.all_services:
        percent, added_ms = _DELAY_BOUNDS[type(service)]
        tails_ms = {phase: _tail_ms(run, phase, service) for phase in run.windows}
        for phase, tail_ms in tails_ms.items():
            unshaped_ms = _tail_ms(unshaped, _same_load(phase), service)
            if tail_ms > unshaped_ms + added_ms:
                detail = f"p{percent} {number(tail_ms)} ms, and {number(unshaped_ms)} without netqos"
                yield Violation(check=Check.DELAY, subject=f"{service.name}, {phase.value}", detail=detail)
        before_ms = tails_ms.get(Phase.BEFORE, math.nan)
        after_ms = tails_ms.get(Phase.AFTER, math.nan)
        if after_ms > before_ms + added_ms:
            detail = f"p{percent} {number(after_ms)} ms after the load, and {number(before_ms)} before"
            yield Violation(check=Check.RECOVERY, subject=service.name, detail=detail)


def _same_load(phase: Phase) -> Phase:
    """Return the phase of the unshaped run that has this phase's load. That run ends with the temporary load."""
    return Phase.BEFORE if phase is Phase.AFTER else phase


def _parts(run: Run, phase: Phase) -> list[Window]:
    """Return the undisturbed parts of a phase's window, or none unless they are the majority."""
    start_s, end_s = run.windows[phase]
    edges_s = [start_s + (end_s - start_s) * index / _PARTS for index in range(_PARTS + 1)]
    parts = [
        part for part in pairwise(edges_s) if not is_disturbed(run.stalls, *part, after_s=_STALL_EFFECT_S)
    ]
    return parts if 2 * len(parts) > _PARTS else []


def _rate_bps(run: Run, phase: Phase, columns: Sequence[str]) -> float:
    return median([sum(run.series.rate_bps(name, *part) for name in columns) for part in _parts(run, phase)])


def _resolution_bps(run: Run, phase: Phase) -> float:
    """Return the rate of one GSO packet more or less in a part of the window."""
    start_s, end_s = run.windows[phase]
    return _GSO_BITS * _PARTS / (end_s - start_s)


def _tail_ms(run: Run, phase: Phase, service: Service | BusyService) -> float:
    """Return the tail of the undisturbed requests that overlap the window, or NaN if those are under half of all."""
    start_s, end_s = run.windows[phase]
    delays = run.delays[service.name]
    requests = [
        (sent_s, sent_s + seconds)
        for sent_s, seconds in zip(delays.sent_at_s, delays.seconds, strict=True)
        if sent_s < end_s and sent_s + seconds >= start_s
    ]
    undisturbed_s = [
        answered_s - sent_s
        for sent_s, answered_s in requests
        if not is_disturbed(run.stalls, sent_s, answered_s, after_s=_STALL_EFFECT_S)
    ]
    percent = _DELAY_BOUNDS[type(service)].percent
    return 1000 * percentile(undisturbed_s, percent) if 2 * len(undisturbed_s) >= len(requests) else math.nan


def _mbps(bps: float) -> str:
    return f"{number(bps / M)}M"

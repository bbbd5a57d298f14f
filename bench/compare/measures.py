"""Compute the comparison's measures from one recorded run."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping

from bench.compare.rows import PERCENTS, SHORT_PERCENTS
from bench.compare.script import NODE, Mark, source_name
from bench.compare.session import Recording
from bench.compare.surface import Policy
from bench.harness.timing import STEP_S, arrived_s, departed_s, held_after_s, steady_after_s
from netqos.engine.control.allocate import shares_bps
from netqos.model.levels import Direction, Level, PerLevel
from netqos.rig.analysis import Series, percentile, settled_after_s, summarize

_SETTLE_S = 1.0
_FREED = 0.9


def evaluate(recording: Recording, policy: Policy) -> dict[str, float]:
    """Return one run's values by `MEASURES` key: inf for an event that never happened, absent if not applicable."""
    measurements: dict[str, float] = {}
    for direction in Direction:
        for key, value in _direction_measures(recording, policy, direction):
            measurements[f"{direction.value}.{key}"] = value
        for percent in SHORT_PERCENTS:
            measurements[f"{direction.value}.short.p{percent:g}"] = 1000 * percentile(
                recording.shorts_s[direction], percent
            )
    measurements["rx.node"] = _with_node(recording, policy)
    for percent in PERCENTS:
        measurements[f"request.p{percent:g}"] = 1000 * recording.delays.percentile_s(percent)
    measurements.update(_costs(recording))
    return measurements


def _with_node(recording: Recording, policy: Policy) -> float:
    """Return pod plus host ingress as a percentage of the total, skipping the first third of that phase."""
    start_s, end_s = recording.node_s
    names = [NODE, *(source_name(Direction.RX, level) for level in Level)]
    total = recording.series.summed("total", names)
    return 100 * total.rate_bps("total", start_s + (end_s - start_s) / 3, end_s) / policy.totals_bps.rx


def _costs(recording: Recording) -> Iterator[tuple[str, float]]:
    cost = recording.cost
    if cost.cpu_percent is not None and cost.resident_mib is not None:
        yield "agent.cpu", cost.cpu_percent
        yield "agent.rss", cost.resident_mib
    if cost.late_p99_ms is not None:
        yield "agent.late", cost.late_p99_ms
    yield "agent.writes", cost.writes_a_second


def _direction_measures(
    recording: Recording, policy: Policy, direction: Direction
) -> Iterator[tuple[str, float]]:
    series = recording.series
    guarantees = _guarantees(policy, direction)
    for mark in recording.marks:
        name = source_name(direction, mark.level)
        if mark.kind == "gone":
            yield f"release.{mark.level.name}", _release_ms(series, policy, direction, mark)
            continue
        start_s = arrived_s(series, name, mark.start_s, mark.end_s)
        if mark.kind == "back":
            yield f"onset.{mark.level.name}", _settled_ms(series, guarantees, start_s, mark.end_s)
        else:
            first_s = min(_SETTLE_S, (mark.end_s - start_s) / 3)
            final_bps = {
                source: series.rate_bps(source, mark.end_s - first_s, mark.end_s) for source in guarantees
            }
            yield (
                "settled",
                _ms(steady_after_s(series, final_bps, start_s=start_s, end_s=mark.end_s, for_s=first_s)),
            )
            steady = series.between(start_s + first_s, mark.end_s)
            # A stall can leave a phase with fewer than two readings; such a run is repeated.
            yield from _rates(steady if len(steady.at_s) > 1 else series, policy, direction)
    yield from _ceilings(recording, policy, direction)


def _settled_ms(series: Series, rates_bps: Mapping[str, float], start_s: float, end_s: float) -> float:
    return _ms(settled_after_s(series, rates_bps, start_s=start_s, end_s=end_s, step_s=STEP_S))


def _release_ms(series: Series, policy: Policy, direction: Direction, mark: Mark) -> float:
    start_s = departed_s(series, source_name(direction, mark.level), mark.start_s, mark.end_s)
    others = [source_name(direction, level) for level in Level if level is not mark.level]
    min_bps = _FREED * _freed_bps(policy, direction, mark.level)
    return _ms(held_after_s(series, others, least_bps=min_bps, start_s=start_s, end_s=mark.end_s))


def _guarantees(policy: Policy, direction: Direction) -> dict[str, float]:
    return {source_name(direction, level): float(policy.guarantee_bps(direction, level)) for level in Level}


def _rates(series: Series, policy: Policy, direction: Direction) -> Iterator[tuple[str, float]]:
    """Compare the steady phase, in which all levels send, with the guarantees and the total."""
    guarantees = _guarantees(policy, direction)
    summaries = {name: summarize(series, name) for name in guarantees}
    yield "guarantee.worst", 100 * min(summaries[name].worst_bps / bps for name, bps in guarantees.items())
    yield "guarantee.mean", 100 * min(summaries[name].mean_bps / bps for name, bps in guarantees.items())
    total = summarize(series.summed("total", tuple(guarantees)), "total")
    yield "used", 100 * total.mean_bps / policy.totals_bps[direction]
    yield "total.best", 100 * total.best_bps / policy.totals_bps[direction]


def _ceilings(recording: Recording, policy: Policy, direction: Direction) -> Iterator[tuple[str, float]]:
    ceilings = {source_name(direction, level): policy.bands[direction][level].ceiling_bps for level in Level}
    series = recording.series
    yield "ceiling.best", 100 * max(summarize(series, name).best_bps / bps for name, bps in ceilings.items())
    yield (
        "ceiling.mean",
        100
        * max(
            series.rate_bps(name, mark.start_s, mark.end_s) / bps
            for name, bps in ceilings.items()
            for mark in recording.marks
        ),
    )


def _freed_bps(policy: Policy, direction: Direction, gone: Level) -> int:
    """Return the combined rate that the other two levels may reach once `gone` is idle."""
    bands = policy.bands[direction]
    needs = PerLevel(*(0 if level is gone else bands[level].ceiling_bps for level in Level))
    return sum(shares_bps(total_bps=policy.totals_bps[direction], bands=bands, needs=needs))


def _ms(seconds: float | None) -> float:
    return math.inf if seconds is None else round(1000 * seconds, 3)

"""Decide whether two sets of runs differ by more than their own spread."""

from __future__ import annotations

import enum
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from bench.compare.results import Result
from bench.compare.rows import MEASURES, Measure
from netqos.rig.analysis import median

_NEGLIGIBLE = 0.01
"""Medians within this fraction of each other count as equal, however steady the runs are."""


MIN_RUNS = 3
"""Minimum runs on each side. With fewer, noise would be reported as a change."""


class Change(enum.Enum):
    """How a measure changed. MOVED applies when neither direction is better."""

    SAME = "same"
    BETTER = "better"
    WORSE = "WORSE"
    MOVED = "moved"


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """One measure of one enforcer in two results (or of two enforcers in one)."""

    who: str
    measure: Measure
    before: float
    after: float
    change: Change

    @property
    def ratio(self) -> float:
        """`after` divided by `before`, or NaN if that is undefined."""
        if self.before == self.after:
            return 1.0
        if self.before == 0 or math.inf in {self.before, self.after}:
            return math.nan
        return self.after / self.before


def judge(
    before: Sequence[float], after: Sequence[float], *, less_is_better: bool | None, resolution: float = 0.0
) -> Change:
    """Return SAME unless the two sets of runs do not overlap and their medians differ measurably."""
    median_before = median(before)
    median_after = median(after)
    negligible = max(resolution, _NEGLIGIBLE * abs(median_before))
    if median_before == median_after or (
        math.isfinite(median_before) and abs(median_after - median_before) <= negligible
    ):
        return Change.SAME
    is_less = max(after) < min(before)
    is_more = min(after) > max(before)
    if not is_less and not is_more:
        return Change.SAME
    if less_is_better is None:
        return Change.MOVED
    return Change.BETTER if is_less == less_is_better else Change.WORSE


def compare(before: Result, after: Result) -> Iterator[Comparison]:
    """Compare each enforcer on the measures that both results contain."""
    for contestant in after.contestants:
        earlier = before.contestant(contestant.name)
        if earlier is not None:
            yield from compare_runs(contestant.name, earlier.runs, contestant.runs)


def compare_runs(
    who: str, before: Sequence[Mapping[str, float]], after: Sequence[Mapping[str, float]]
) -> Iterator[Comparison]:
    """Compare two sets of runs on the measures that both contain."""
    for key, measure in MEASURES.items():
        old = [run[key] for run in before if key in run]
        new = [run[key] for run in after if key in run]
        if old and new:
            yield Comparison(
                who=who,
                measure=measure,
                before=median(old),
                after=median(new),
                change=_change(old, new, measure),
            )


def _change(old: Sequence[float], new: Sequence[float], measure: Measure) -> Change:
    if min(len(old), len(new)) < MIN_RUNS:
        return Change.SAME
    return judge(old, new, less_is_better=measure.less_is_better, resolution=measure.resolution)

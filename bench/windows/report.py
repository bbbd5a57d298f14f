"""Compare each case with receive windows switched off. All figures are medians over the seeds."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import product
from statistics import fmean, median
from typing import NamedTuple

from bench.harness.figures import Figure, Target, at_least, at_most, number
from bench.harness.options import Options, say
from bench.service.shapers import BACKENDS, missing
from bench.windows.cases import CASES, Case
from bench.windows.running import Run, measure
from netqos.testing.states import M
from testbed import debian
from testbed.vm.calls import in_virtual_time

_WITHOUT_WINDOWS = "windows off"


class Comparison(NamedTuple):
    """A case and the backend that both daemons use."""

    case: Case
    backend: str

    def __str__(self) -> str:
        return f"{self.case}, {self.backend}"


def windows(options: Options) -> list[Figure]:
    """Measure the cases in virtual time, and then those in real time with the backends that this kernel suits."""
    chosen = options.chosen(
        Comparison(case, BACKENDS[shaper])
        for case, shaper in product(CASES, BACKENDS)
        if not (case.is_real_time and shaper in missing())
    )
    debian.ngtcp2()  # a guest cannot fetch it
    with_windows = partial(measure, seeds=options.runs, first_seed=options.first_seed)
    baseline = partial(with_windows, commit=options.base, has_windows=bool(options.base))
    base = options.base or _WITHOUT_WINDOWS
    all_figures: list[Figure] = []
    for is_real_time in (False, True):
        comparisons = [comparison for comparison in chosen if comparison.case.is_real_time == is_real_time]
        calls = [
            partial(side, *comparison) for comparison, side in product(comparisons, (baseline, with_windows))
        ]
        results = (call() for call in calls) if is_real_time else in_virtual_time(calls)
        for comparison in comparisons:
            own = list(figures(comparison, before=next(results), after=next(results), base=base))
            say(f"{comparison}: {summary(own)}")
            all_figures += own
    return all_figures


def figures(
    comparison: Comparison, *, before: Sequence[Run], after: Sequence[Run], base: str
) -> Iterator[Figure]:
    """Yield the figures with windows, whose targets follow from those without."""
    case = comparison.case
    kept_part = 100 / (100 + case.slower_percent)
    old = _median(before)
    new = _median(after)

    def figure(what: str, unit: str, value: float, baseline: float, *, target: Target | None) -> Figure:
        return Figure(
            bench="windows",
            what=f"{comparison}: {what}",
            unit=unit,
            runs=(value,),
            target=target,
            baseline=(baseline,),
            baseline_name=base,
        )

    for (delay_ms, size), old_ms in old.fetches_ms.items():
        round_trip_ms = delay_ms + case.line.round_trip_us / 1000
        what = f"{size / M:g} MB over {round_trip_ms:g} ms"
        yield figure(
            what, "ms", new.fetches_ms[delay_ms, size], old_ms, target=at_most(1.1 * old_ms + round_trip_ms)
        )
    if case.is_quiet:
        return

    yield figure("the service's p99", "ms", new.p99_ms, old.p99_ms, target=at_most(1.25 * old.p99_ms + 1))
    old_rates = [rate_bps / M for rate_bps in old.rates_bps]
    new_rates = [rate_bps / M for rate_bps in new.rates_bps]
    yield figure(
        "all jobs", "Mbit/s", sum(new_rates), sum(old_rates), target=at_least(kept_part * sum(old_rates))
    )
    for index, pod in enumerate(case.pods):
        equal_share = fmean(
            rate for other, rate in zip(case.pods, old_rates, strict=True) if other.level is pod.level
        )
        least = kept_part * min(old_rates[index], equal_share)
        yield figure(f"job {index}", "Mbit/s", new_rates[index], old_rates[index], target=at_least(least))
    if case.is_real_time:
        yield figure(
            "the kernel's CPU time", "ns/byte", new.cpu_ns_per_byte, old.cpu_ns_per_byte, target=None
        )


def summary(case_figures: Sequence[Figure]) -> str:
    """Give each figure before and after, and mark the misses."""
    return ", ".join(
        f"{number(figure.baseline[0])} -> {number(figure.value)}{' MISSED' if figure.is_met is False else ''}"
        for figure in case_figures
    )


def _median(runs: Sequence[Run]) -> Run:
    return Run(
        p99_ms=median(run.p99_ms for run in runs),
        rates_bps=[median(rates) for rates in zip(*(run.rates_bps for run in runs), strict=True)],
        cpu_ns_per_byte=median(run.cpu_ns_per_byte for run in runs),
        fetches_ms={fetch: median(run.fetches_ms[fetch] for run in runs) for fetch in runs[0].fetches_ms},
    )

"""The downloads, their targets, and the report."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from itertools import combinations, product
from statistics import median
from typing import NamedTuple

from bench.downloads import mixed
from bench.downloads.own_messages import RECEIVERS, Receiver
from bench.downloads.own_messages import measure as time_own_messages
from bench.downloads.running import Load, measure
from bench.harness.figures import Figure, at_least, at_most, number
from bench.harness.options import Options, say
from bench.service.shapers import BACKENDS, ONE_TIN, STOCK, at_commit
from netqos.model.levels import Level
from netqos.testing.states import G, M
from testbed.namespaces.batch_jobs import Job
from testbed.namespaces.rack_lines import RACK
from testbed.vm.calls import in_virtual_time

_KEPT_PART = 0.95
"""A job must keep this part of the rate that it has with the commit of `--base`."""

_HTTPS, _NFS = 443, 2049
_RACK_5G = replace(RACK, rate_bps=5 * G, round_trip_us=150, buffer_bytes=1_200_000)
_at_5g = partial(Load, line=_RACK_5G, gathers=True, measured_s=2.0)


def _job(flows: int, megabytes: int, congestion: str = "cubic", port: int = _HTTPS) -> Job:
    return Job(flows, congestion, object_bytes=megabytes * M, port=port)


PULL = Load("an image pull", _job(3, 30))
DISTANT_PULL = Load("a pull from 20 ms, BBR", _job(3, 30, "bbr"), delay_ms=20)
VOLUME = Load("a volume's reads", _job(2, 1, port=_NFS))
POD_IN_L1 = Load("a pod in L1", _job(16, 8), Level.L1)
DISTANT_JOB = Load("a pod in L2, 20 ms, BBR", _job(16, 8, "bbr"), Level.L2, delay_ms=20)

TARGETS_MS = {
    PULL: 1.2,
    DISTANT_PULL: 3,
    VOLUME: 2,
    POD_IN_L1: 2,
    DISTANT_JOB: 3,
    Load("a pod in L2, 80 ms, BBR", _job(16, 8, "bbr"), Level.L2, delay_ms=80, measured_s=5.0): 22,
    _at_5g("5G: an image pull", _job(3, 100)): 4,
    _at_5g("5G: a pod in L1", _job(64, 8), Level.L1): 3.4,
    _at_5g("5G: a pod in L2, 20 ms, BBR", _job(32, 16, "bbr"), Level.L2, delay_ms=20): 25,
}
"""The targets for the service's p99 under netqos, with new and with lasting connections."""


class Case(NamedTuple):
    """A load, the shaper that it runs under, and netqos's target."""

    load: Load
    shaper: str
    target_ms: float

    def __str__(self) -> str:
        return f"{self.load}, {self.shaper}"


class MixedCase(NamedTuple):
    """One download or a pair of them, and the shaper."""

    downloads: tuple[mixed.Download, ...]
    shaper: str

    def __str__(self) -> str:
        return f"mixed: {' and '.join(map(str, self.downloads))}, {self.shaper}"


class OwnCase(NamedTuple):
    """A receiver whose own messages are timed, and the shaper."""

    receiver: Receiver
    shaper: str

    def __str__(self) -> str:
        return f"{self.receiver}, {self.shaper}"


def _netqos_shapers(options: Options) -> list[str]:
    """Return the backends, after those of `--base`, from whose figures their targets follow."""
    return [*(at_commit(shaper, options.base) for shaper in BACKENDS if options.base), *BACKENDS]


def cases(options: Options) -> list[Case | MixedCase]:
    """Return the cases that the options select. A pair of downloads follows each of them alone."""
    shapers = _netqos_shapers(options)
    singles = product(TARGETS_MS.items(), (False, True), [STOCK, ONE_TIN, *shapers])
    variants = [(download, download.distant()) for download in mixed.DOWNLOADS]
    alone = [(download,) for both in variants for download in both]
    pairs = [pair for kinds in combinations(variants, 2) for pair in product(*kinds)]
    return options.chosen(
        [
            *(
                Case(replace(load, job=load.job._replace(is_lasting=is_lasting)), shaper, target_ms)
                for (load, target_ms), is_lasting, shaper in singles
            ),
            *(MixedCase(*case) for case in product([*alone, *pairs], [STOCK, *shapers])),
        ]
    )


def downloads(options: Options) -> list[Figure]:
    """Measure each case in virtual time. A figure is the median of `--runs` seeds."""
    chosen = cases(options)
    return [
        *_single_downloads([case for case in chosen if isinstance(case, Case)], options),
        *_mixed_downloads([case for case in chosen if isinstance(case, MixedCase)], options),
    ]


def _single_downloads(chosen: list[Case], options: Options) -> list[Figure]:
    results = in_virtual_time(
        [partial(measure, case.load, case.shaper, seeds=options.runs) for case in chosen]
    )
    percents_of: dict[tuple[Load, str], tuple[float, ...]] = {}
    figures = []
    figure = partial(Figure, bench="downloads")
    for case, runs in zip(chosen, results, strict=True):
        p99s_ms, percents = zip(*runs, strict=True)
        percents_of[case.load, case.shaper] = percents
        say(f"{case}: p99 {number(median(p99s_ms))} ms, the job has {number(median(percents))}%")
        is_netqos = case.shaper in BACKENDS
        before = (
            percents_of.get((case.load, at_commit(case.shaper, options.base or ""))) if is_netqos else None
        )
        figures += [
            figure(
                what=f"{case}: the service's p99",
                unit="ms",
                runs=p99s_ms,
                target=at_most(case.target_ms) if is_netqos else None,
            ),
            figure(
                what=f"{case}: the job's part of the line",
                unit="%",
                runs=percents,
                target=at_least(_KEPT_PART * median(before)) if before else None,
            ),
        ]
    return figures


def _mixed_downloads(chosen: list[MixedCase], options: Options) -> list[Figure]:
    """A pair's target is twice the worse of its two downloads alone."""
    results = in_virtual_time([partial(mixed.measure, *case, seeds=options.runs) for case in chosen])
    p95s_ms: dict[MixedCase, float] = {}
    figures = []
    figure = partial(Figure, bench="downloads")
    for case, runs in zip(chosen, results, strict=True):
        times_ms = tuple(run.p95_ms for run in runs)
        percents = tuple(sum(run.job_percents) for run in runs)
        alone_ms = [p95s_ms.get(MixedCase((download,), case.shaper), 0) for download in case.downloads]
        has_target = case.shaper in BACKENDS and all(alone_ms)
        p95s_ms[case] = median(times_ms)
        say(f"{case}: p95 {number(p95s_ms[case])} ms, the jobs have {number(median(percents))}%")
        target = at_most(2 * max(alone_ms)) if has_target else None
        figures += [
            figure(what=f"{case}: the service's p95", unit="ms", runs=times_ms, target=target),
            figure(what=f"{case}: the jobs' part of the line", unit="%", runs=percents),
        ]
    return figures


def own_messages(options: Options) -> list[Figure]:
    """Time each receiver's own messages in virtual time. They must be no slower than with `--base`."""
    pairs = product(RECEIVERS, _netqos_shapers(options))
    chosen = options.chosen(OwnCase(receiver, shaper) for receiver, shaper in pairs)
    results = in_virtual_time([partial(time_own_messages, *case, seeds=options.runs) for case in chosen])
    medians_ms: dict[tuple[str, str, str], float] = {}
    figures = []
    for case, runs in zip(chosen, results, strict=True):
        base_shaper = at_commit(case.shaper, options.base or "") if case.shaper in BACKENDS else ""
        for name, times_ms in zip(("p50", "p99"), zip(*runs, strict=True), strict=True):
            medians_ms[case.receiver.name, case.shaper, name] = median(times_ms)
            before_ms = medians_ms.get((case.receiver.name, base_shaper, name))
            target = at_most(before_ms) if before_ms else None
            figures.append(
                Figure(bench="own-messages", what=f"{case}: {name}", unit="ms", runs=times_ms, target=target)
            )
    return figures

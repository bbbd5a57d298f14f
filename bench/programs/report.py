"""The cases of the benchmark, their targets, and its report. A figure is the median of the runs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from typing import NamedTuple

from bench.harness.figures import Figure, at_most, number
from bench.harness.options import Options, say
from bench.programs import commands
from bench.programs.data import Data
from bench.programs.jobs import JOBS, VIRTUAL_TIME_JOBS, Job
from bench.programs.running import UNSPLIT_CAKE, Run, measure, measure_in_guest
from bench.service.shapers import CAKE, EBPF, ONE_TIN, TC, UNSHAPED, at_commit
from netqos.rig.analysis import median
from netqos.rig.namespaces import scratch_folder
from testbed.vm.calls import in_virtual_time

DEFAULT_BASE = "f4939e02"
"""The release 0.9.0."""

Runs = Mapping[str, Sequence[Run]]
"""The runs of one case, by shaper."""


class Case(NamedTuple):
    """A job and its clock."""

    job: Job
    is_virtual: bool

    def __str__(self) -> str:
        return f"{'virtual' if self.is_virtual else 'real'} time, {self.job}"

    @property
    def netqos(self) -> str:
        """The backend under test. Only the kernel for virtual time is sure to have ebpf's fq."""
        return EBPF if self.is_virtual else TC

    def shapers(self, base: str) -> list[str]:
        """Return all shapers that the job runs under."""
        # No single setting of CAKE is best for every job.
        cakes = [CAKE, UNSPLIT_CAKE, ONE_TIN] if self.is_virtual else []
        return [UNSHAPED, *cakes, at_commit(self.netqos, base), self.netqos]


CASES = (
    *(Case(job, is_virtual=False) for job in JOBS),
    *(Case(job, is_virtual=True) for job in VIRTUAL_TIME_JOBS),
)


def programs(options: Options) -> list[Figure]:
    """Measure the cases in real time, and then those in virtual time."""
    chosen = options.chosen(CASES)
    base = options.base or DEFAULT_BASE
    commands.unpacked()  # a guest cannot fetch them
    all_figures: list[Figure] = []
    for is_virtual, run_cases in ((False, _in_real_time), (True, _in_virtual_time)):
        cases = [case for case in chosen if case.is_virtual == is_virtual]
        for case, runs in zip(cases, run_cases(cases, base, options.runs), strict=True):
            say(f"{case}: {_summary(runs)}")
            all_figures += figures(case, runs, base)
    return all_figures


def _in_real_time(cases: Sequence[Case], base: str, count: int) -> Iterator[Runs]:
    """Let the shapers take turns, so that a slow minute of the machine does not fall on one of them."""
    with scratch_folder("data") as folder:
        data = Data(folder)
        for case in cases:
            runs: dict[str, list[Run]] = {shaper: [] for shaper in case.shapers(base)}
            for _, shaper in product(range(count), runs):
                runs[shaper].append(measure(case.job, shaper, data))
            yield runs


def _in_virtual_time(cases: Sequence[Case], base: str, count: int) -> Iterator[Runs]:
    results = in_virtual_time(
        [
            partial(measure_in_guest, case.job, shaper, count)
            for case in cases
            for shaper in case.shapers(base)
        ]
    )
    for case in cases:
        yield {shaper: next(results) for shaper in case.shapers(base)}


def figures(case: Case, runs: Runs, base: str) -> Iterator[Figure]:
    """Yield each shaper's figures. Only the working tree has targets, most of which follow from the base's figures."""
    base_shaper = at_commit(case.netqos, base)
    quantities: list[tuple[str, str, Callable[[Run], float], Callable[[float], float] | None]] = [
        ("the service's p50", "ms", lambda run: run.p50_ms, None),
        ("the service's p99", "ms", lambda run: run.p99_ms, lambda base_ms: 1.25 * base_ms + 1),
        ("the job's duration", "s", lambda run: run.job_s, lambda base_s: 1.1 * base_s),
    ]
    if (max_added_ms := case.job.max_added_ms) is not None:
        quantities.append(
            (
                "added to the service's p50",
                "ms",
                lambda run: run.p50_ms - run.alone_p50_ms,
                lambda _: max_added_ms,
            )
        )
    for (what, unit, value, limit), shaper in product(quantities, runs):
        baseline = tuple(map(value, runs[base_shaper])) if shaper == case.netqos else ()
        yield Figure(
            bench="programs",
            what=f"{case}, {shaper}: {what}",
            unit=unit,
            runs=tuple(map(value, runs[shaper])),
            target=at_most(limit(median(baseline))) if limit and baseline else None,
            baseline=baseline,
            baseline_name=base,
        )


def _summary(runs: Runs) -> str:
    cells = []
    for shaper, own_runs in runs.items():
        p50_ms = number(median([run.p50_ms for run in own_runs]))
        p99_ms = number(median([run.p99_ms for run in own_runs]))
        job_s = number(median([run.job_s for run in own_runs]))
        cells.append(f"{shaper} {p50_ms} / {p99_ms} ms, {job_s} s")
    return "; ".join(cells)

"""The cases of the benchmark, their targets, and its report."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from itertools import product

from bench.harness.figures import Figure, Target, at_least, at_most, number
from bench.harness.options import Options, say
from bench.rack.loads import Load, Neighbour, Work
from bench.rack.running import Result, measure
from bench.service.shapers import (
    BACKENDS,
    CAKE,
    EBPF,
    ONE_TIN,
    STOCK,
    TC,
    WITHOUT_WINDOWS,
    at_commit,
)
from netqos.model.levels import Level
from testbed.namespaces.open_loop import LARGE_BYTES, MEDIUM_BYTES, SMALL_BYTES
from testbed.namespaces.rack_lines import CLOUD, POLICED, RACK, RACK_1G, RACK_25G, ZONE
from testbed.vm.calls import in_virtual_time

MIN_USE_PERCENT = 94

BATCH_DOWNLOADS = {
    Load(RACK, Work.RECEIVES, level=Level.L2): {LARGE_BYTES: 6},
    Load(RACK, Work.RECEIVES, Neighbour.FETCHING, Level.L2): {LARGE_BYTES: 7},
    Load(RACK, Work.GATHERS, level=Level.L2): {MEDIUM_BYTES: 3},
    Load(RACK, Work.GATHERS, level=Level.L2, congestion="bbr", flows=32): {MEDIUM_BYTES: 3},
    Load(RACK, Work.GATHERS, Neighbour.BURSTY, Level.L2): {MEDIUM_BYTES: 3},
    Load(RACK, Work.GATHERS, Neighbour.FETCHING, Level.L2, flows=128): {MEDIUM_BYTES: 3},
    Load(ZONE, Work.GATHERS, Neighbour.BURSTY, Level.L2): {MEDIUM_BYTES: 6},
}
"""The loads whose targets hold for both backends. They also run without receive windows."""

BATCH_USE_PERCENT = {TC: 96, EBPF: 90}

DEFAULT_LOADS = {
    Load(RACK, Work.SENDS): {SMALL_BYTES: 2, LARGE_BYTES: 12},
    Load(CLOUD, Work.SENDS): {SMALL_BYTES: 5, LARGE_BYTES: 20},
    Load(RACK, Work.RECEIVES): {SMALL_BYTES: 3, LARGE_BYTES: 30},
    Load(CLOUD, Work.SENDS, level=Level.L2): {SMALL_BYTES: 3, LARGE_BYTES: 7},
    **BATCH_DOWNLOADS,
    Load(RACK_1G, Work.GATHERS, Neighbour.BURSTY, Level.L2, percent=5): {},
}
"""The loads that run without `--case`, each with ebpf's targets for the p99 in ms, by size."""

LOADS = {
    **DEFAULT_LOADS,
    Load(RACK_25G, Work.SENDS): {SMALL_BYTES: 2, LARGE_BYTES: 12},
    Load(RACK_1G, Work.SENDS): {SMALL_BYTES: 5, LARGE_BYTES: 110},
    Load(RACK, Work.SENDS, Neighbour.NONE): {},
    Load(RACK, Work.SENDS, Neighbour.NONE, percent=60): {SMALL_BYTES: 3, LARGE_BYTES: 16},
    Load(RACK, Work.RECEIVES, Neighbour.NONE, percent=60): {},
    Load(RACK, Work.SENDS, percent=1): {},
    Load(RACK, Work.SENDS, is_new_service=True): {},
    Load(RACK, Work.SENDS, level=Level.L2): {},
    Load(CLOUD, Work.RECEIVES, level=Level.L2): {},
    Load(POLICED, Work.SENDS, level=Level.L2): {},
    Load(POLICED, Work.RECEIVES, level=Level.L2): {},
    Load(RACK, Work.RECEIVES, Neighbour.BURSTY): {},
    Load(CLOUD, Work.SENDS, Neighbour.BURSTY): {},
    Load(CLOUD, Work.SENDS, Neighbour.BURSTY, Level.L2): {},
    Load(POLICED, Work.SENDS, Neighbour.BURSTY, Level.L2): {},
    Load(CLOUD, Work.SENDS, congestion="bbr"): {},
    Load(RACK, Work.RECEIVES, level=Level.L2, congestion="bbr"): {},
    Load(RACK, Work.RECEIVES, level=Level.L2, has_small_packets=True): {},
    Load(CLOUD, Work.SENDS, percent=40, services=20): {SMALL_BYTES: 5, LARGE_BYTES: 20},
}

_SIZE_NAMES = {SMALL_BYTES: "1 kB", MEDIUM_BYTES: "32 kB", LARGE_BYTES: "1 MB"}


@dataclass(frozen=True, slots=True)
class Case:
    """A load and the shaper that it runs under."""

    load: Load
    shaper: str

    def __str__(self) -> str:
        return f"{self.load}, {self.shaper}"


def cases(options: Options) -> list[Case]:
    """Return the cases that the options select."""
    shapers = [STOCK, CAKE, *BACKENDS]
    if options.cases:
        shapers.append(ONE_TIN)
    if options.base:
        shapers += [at_commit(shaper, options.base) for shaper in BACKENDS]
    loads = LOADS if options.cases else DEFAULT_LOADS
    pairs = [*product(loads, shapers), *product(BATCH_DOWNLOADS, WITHOUT_WINDOWS)]
    return options.chosen(Case(load, shaper) for load, shaper in pairs)


def rack(options: Options) -> list[Figure]:
    """Measure each case in virtual time, with `--runs` seeds. A percentile is that of all seeds' requests together."""
    chosen = cases(options)
    results = in_virtual_time(
        [partial(measure, case.load, case.shaper, seeds=options.runs) for case in chosen]
    )
    case_figures: list[Figure] = []
    for case, result in zip(chosen, results, strict=True):
        say(f"{case}: {_summary(case.load, result)}")
        case_figures += figures(case, result)
    return case_figures


def figures(case: Case, result: Result) -> Iterator[Figure]:
    """Yield the p50 and p99 of each size, the timeouts, the unfinished requests and the use of the line."""
    min_use_percent = BATCH_USE_PERCENT if case.load in BATCH_DOWNLOADS else {EBPF: MIN_USE_PERCENT}

    def figure(
        what: str, value: float, unit: str = "", target: Target | None = None, *, note: str = ""
    ) -> Figure:
        target = target if case.shaper in min_use_percent else None
        return Figure(
            bench="rack", what=f"{case}: {what}", unit=unit, runs=(value,), target=target, note=note
        )

    targets = {size: at_most(limit_ms) for size, limit_ms in LOADS[case.load].items()}
    for size in case.load.demand.sizes:
        name = "gather" if case.load.work is Work.GATHERS else _SIZE_NAMES[size]
        by_seed = ", ".join(
            number(1000 * outcome.delays[size].percentile_s(99)) for outcome in result.outcomes
        )
        count = len(result.times_ms(size))
        yield figure(f"{name}, p50", result.percentile_ms(size, 50), "ms", note=f"{count} requests")
        yield figure(
            f"{name}, p99", result.percentile_ms(size, 99), "ms", targets.get(size), note=f"by seed {by_seed}"
        )
    yield figure("TCP timeouts", result.timeouts)
    yield figure("unfinished requests", result.unfinished)
    is_full = case.load.neighbour is Neighbour.STEADY
    yield figure(
        "use of the line",
        result.use_percent,
        "%",
        at_least(min_use_percent.get(case.shaper, 0)) if is_full else None,
    )


def _summary(load: Load, result: Result) -> str:
    p99s_ms = " / ".join(number(result.percentile_ms(size, 99)) for size in load.demand.sizes)
    return f"p99 {p99s_ms} ms, {number(result.timeouts)} timeouts, {number(result.use_percent)}% used"

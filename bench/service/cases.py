"""The cases of the benchmark, and their targets."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import product

from bench.harness.figures import Figure, Target, at_least, at_most
from bench.harness.options import Options, congestions, say
from bench.service import bursts, cut_totals, latency, own_ingress, own_traffic, pulls, same_level, settings
from bench.service.latency import Quantity
from bench.service.shapers import (
    BACKENDS,
    CAKE,
    EBPF,
    HOLD,
    ONE_TIN,
    STATIC,
    STOCK,
    TBF,
    TC,
    UNSHAPED,
    WITHOUT_WINDOWS,
    at_commit,
    missing,
)
from netqos.model.levels import Level
from netqos.model.quantities import format_bandwidth
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job


@dataclass(frozen=True, slots=True)
class Case:
    """A load, the shaper that it runs under, and the function that measures it once under that shaper."""

    load: str
    shaper: str
    measure: Callable[[str], Mapping[Quantity, float]]
    targets: Mapping[Quantity, Target] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.load}, {self.shaper}"


def service(options: Options) -> list[Figure]:
    """Measure Redis beside each load, with netqos and under each baseline."""
    if skipped := missing():
        say(
            f"this kernel cannot run {' or '.join(skipped)}; use ./dev vm --virtual-time python -m bench service"
        )
    figures: list[Figure] = []
    cases = [case for case in _cases() if case.shaper not in skipped]
    if options.base:
        cases += [
            replace(case, shaper=at_commit(EBPF, options.base)) for case in cases if case.shaper == EBPF
        ]
    for case in options.chosen(cases):
        say(str(case))
        runs = [case.measure(case.shaper) for _ in range(options.runs)]
        figures += (
            Figure(
                bench="service",
                what=f"{case}: {name}",
                unit=unit,
                runs=tuple(run[name, unit] for run in runs),
                target=case.targets.get((name, unit)) if case.shaper in {*BACKENDS, HOLD} else None,
            )
            for name, unit in runs[0]
        )
    return figures


def _cases() -> Iterator[Case]:
    for line_bps, congestion in product((200 * M, 1000 * M), congestions()):
        for load, shaper in product(
            latency.loads(line_bps, congestion),
            (UNSHAPED, STOCK, STATIC, CAKE, ONE_TIN, *BACKENDS, *WITHOUT_WINDOWS),
        ):
            if shaper == STOCK and not load.job.is_upload:  # its ingress is unshaped
                continue
            if shaper in WITHOUT_WINDOWS and load.job.is_upload:
                continue
            use_percent = 78 if congestion == "bbr" and load.job.object_bytes else 85
            targets = {latency.added_p95(latency.SMALL_READ): at_most(5), latency.USE: at_least(use_percent)}
            yield Case(str(load), shaper, partial(latency.beside, load), targets)
        for shared, shaper in product(same_level.loads(line_bps, congestion), (UNSHAPED, CAKE, *BACKENDS)):
            yield Case(str(shared), shaper, partial(same_level.beside, shared), shared.targets(shaper))
        for pull, shaper in product(pulls.loads(line_bps, congestion), (UNSHAPED, *BACKENDS)):
            yield Case(str(pull), shaper, partial(pulls.beside, pull), pulls.TARGETS)
    yield from _own_traffic_cases(200 * M, added_ms=2)
    yield from _own_traffic_cases(1000 * M, added_ms=5)  # packets are not split
    yield from _own_ingress_cases()
    yield from _burst_cases()
    yield from _cut_total_cases()
    downloads = latency.Load(100 * M, Job(48), Level.L1)
    for shaper in (STATIC, *BACKENDS):
        measure = partial(latency.on_a_faster_line, downloads)
        yield Case(f"{downloads}, faster line", shaper, measure, {latency.USE: at_least(95)})
    for shaper in (UNSHAPED, STATIC, *BACKENDS):
        yield Case("beside small packets", shaper, settings.beside_small_packets)
        yield Case("1 MB at a limit of 10M", shaper, settings.large_response)


def _own_traffic_cases(line_bps: int, *, added_ms: int) -> Iterator[Case]:
    name = f"{format_bandwidth(line_bps)}, own traffic"
    delay = latency.added_p95(latency.SMALL_READ)
    for shaper in (STOCK, CAKE, *BACKENDS):
        five_pods = partial(own_traffic.beside_own_uploads, line_bps)
        targets = {delay: at_most(added_ms), ("32 kB read, p95", "ms"): at_most(30)}
        yield Case(f"{name}, five pods upload", shaper, five_pods, targets)
        far_upload = partial(own_traffic.far_upload, line_bps)
        yield Case(f"{name}, 20 MB over 80 ms", shaper, far_upload, {own_traffic.TIME: at_most(1.9)})
        yield Case(f"{name}, alone", shaper, partial(own_traffic.alone, line_bps))
        yield Case(f"{name}, jumbo frames", shaper, partial(own_traffic.alone, line_bps, mtu=9000))
    for shaper in BACKENDS:
        targets = {delay: at_most(2), own_traffic.LOST: at_most(0)}
        yield Case(f"{name}, limit of 20M", shaper, partial(own_traffic.under_a_limit, line_bps), targets)


def _own_ingress_cases() -> Iterator[Case]:
    name = f"{format_bandwidth(own_ingress.LINE_BPS)}, own ingress"
    for shaper in (TBF, *BACKENDS, HOLD):
        writes = own_ingress.writes_under_a_limit
        yield Case(f"{name}, writes at 20M", shaper, writes, {own_ingress.P99: at_most(20)})
        connections = own_ingress.new_connections
        yield Case(f"{name}, new connections at 20M", shaper, connections, {own_ingress.P99: at_most(65)})
        yield Case(
            f"{name}, QUIC at 10M", shaper, own_ingress.quic_download, {own_ingress.OFFERED: at_most(12)}
        )
    for shaper in (UNSHAPED, *BACKENDS):
        fetches = own_ingress.fetches_beside_downloads
        yield Case(f"{name}, fetches of 8 kB", shaper, fetches, {own_ingress.TIMEOUTS: at_most(0)})


def _burst_cases() -> Iterator[Case]:
    for load, baseline in ((bursts.UPLOADS, STOCK), (bursts.FETCHES, CAKE)):
        for shaper in (UNSHAPED, baseline, *BACKENDS):
            yield Case(str(load), shaper, partial(bursts.beside, load), load.targets)
    for shaper in (UNSHAPED, *BACKENDS):
        then_steady = partial(bursts.then_steady, bursts.UPLOADS)
        yield Case(f"{bursts.UPLOADS}, then steadily", shaper, then_steady, {bursts.STEADY: at_most(2)})


def _cut_total_cases() -> Iterator[Case]:
    name = "100M, lower total"
    for shaper in (UNSHAPED, TC):
        yield Case(f"{name}, configured", shaper, partial(cut_totals.beside_own_downloads, is_cut=False))
    yield Case(f"{name}, estimated", TC, partial(cut_totals.beside_own_downloads, is_cut=True))
    yield Case(
        f"{name}, after a lossy client", TC, cut_totals.after_a_lossy_client, {cut_totals.CUT: at_most(0)}
    )

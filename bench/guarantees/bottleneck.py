"""bottleneck: guarantees behind a next hop with 100%, 97% and 80% of the configured total (also 102% for ingress).

L0 and L1 have one flow each and L2 has sixteen, so a shared FIFO would give L2 nearly everything. Some cases give
the sixteen to L1 instead. Each figure covers one run from the start of traffic, measured at the receiver. A single BBR
flow pauses for 0.2 s every 10 s (PROBE_RTT), so its worst second can be 80% without any interference; check the mean in
that case. The baseline is static HTB in front of the same hop.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass

from bench.harness.figures import Figure, at_least, at_most
from bench.harness.options import Options, congestions, say
from netqos.model.desired import Band
from netqos.model.levels import Direction, PerDirection, PerLevel
from netqos.rig import devices
from netqos.rig.analysis import median, settled_after_s, summarize
from netqos.rig.daemon import Daemon, running
from netqos.rig.node import Rig
from testbed.namespaces.static_shapers import install_static
from testbed.setups.bottleneck import (
    GUARANTEES,
    NETWORK,
    PODS,
    TOTAL_BPS,
    Path,
    contended,
    document,
    path_of,
    status_of,
)

_NARROW = ((1.0, False), (0.97, False), (0.8, True))
_SHARES = PerDirection(tx=_NARROW, rx=((1.02, False), *_NARROW))
"""The hop's rate as a fraction of the total, and whether the total is `auto`. A NIC's line rate is 102%."""

_RUN_S = 26.0
_MEASURED_S = 6.0
_RESTORE_TIMEOUT_S = 120.0
_REPORT_TIMEOUT_S = 20.0
_PROBED_S = 50.0
"""By this time, a lowered total has been probed upwards."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Case:
    path: Path
    congestion: str
    auto: bool

    def __str__(self) -> str:
        name = f"{self.path.direction.pod_word}, {self.congestion}, path of {self.path.share:.0%}"
        return f"{name}, many flows in L1" if self.path.has_many_in_l1 else name


def bottleneck(options: Options) -> list[Figure]:
    """Measure the guarantees on each path, and the time to report a bottleneck, adapt to it and recover."""
    cases = (
        _Case(path=Path(direction=direction, share=share), congestion=congestion, auto=auto)
        for direction in Direction
        for congestion in congestions()
        for share, auto in _SHARES[direction]
    )
    crowded_l1 = (
        _Case(
            path=Path(direction=Direction.RX, share=share, has_many_in_l1=True),
            congestion=congestion,
            auto=auto,
        )
        for congestion in congestions()
        for share, auto in _NARROW
    )
    figures: list[Figure] = []
    for case in options.chosen([*cases, *crowded_l1]):
        say(f"bottleneck: {options.runs} times {case}")
        results = [_run(case.path, case.congestion, auto=case.auto) for _ in range(options.runs)]
        figures += _figures(str(case), results, auto=case.auto)
    return figures


@dataclass(frozen=True, slots=True, kw_only=True)
class _Run:
    worst: Mapping[str, float]
    mean: Mapping[str, float]
    tried: float
    settled_s: float
    reported_s: float
    back_s: float
    static: float


def _run(path: Path, congestion: str, *, auto: bool) -> _Run:
    static = _worst_static(path, congestion)
    with Rig(pods=tuple(PODS), network=NETWORK) as rig, running(rig, document(rig, auto=auto)) as daemon:
        with contended(rig, path, congestion) as meter:
            start_s = time.monotonic()
            reported_s = _reported_after_s(daemon, path.direction, start_s) if auto else float("nan")
            time.sleep(max(0.0, start_s + _PROBED_S - time.monotonic()))
            series = meter.series()
            back_s = _restored_after_s(rig, daemon, path.direction) if auto else float("nan")
        expected = {name: share * path.serves_bps for name, share in GUARANTEES.items()}
        settled = settled_after_s(
            series, expected, start_s=start_s, end_s=start_s + _RUN_S, width_s=1.0, step_s=0.5
        )
        measured = series.between(start_s + _RUN_S - _MEASURED_S, start_s + _RUN_S)
        of_share = {name: summarize(measured, name) for name in expected}
        later = series.between(start_s + _RUN_S, start_s + _PROBED_S)
        return _Run(
            tried=min(100 * summarize(later, name).worst_bps / bps for name, bps in expected.items()),
            worst={name: 100 * of_share[name].worst_bps / bps for name, bps in expected.items()},
            mean={name: 100 * of_share[name].mean_bps / bps for name, bps in expected.items()},
            settled_s=float("inf") if settled is None else settled,
            reported_s=reported_s,
            back_s=back_s,
            static=static,
        )


def _worst_static(path: Path, congestion: str) -> float:
    """Return the worst second of any level under static HTB, as a percentage of its share."""
    bands = PerLevel(*GUARANTEES.values()).map(
        lambda share: Band(guarantee_bps=round(share * TOTAL_BPS), ceiling_bps=TOTAL_BPS)
    )
    with Rig(pods=tuple(PODS), network=NETWORK) as rig:
        install_static(rig, PODS, total_bps=TOTAL_BPS, bands=bands, direction=path.direction)
        with contended(rig, path, congestion) as meter:
            end_s = time.monotonic() + _RUN_S
            time.sleep(_RUN_S)
            measured = meter.series().between(end_s - _MEASURED_S, end_s)
    worst_bps = min(summarize(measured, name).worst_bps / share for name, share in GUARANTEES.items())
    return 100 * worst_bps / path.serves_bps


def _reported_after_s(daemon: Daemon, direction: Direction, start_s: float) -> float:
    while time.monotonic() - start_s < _REPORT_TIMEOUT_S:
        if path_of(daemon, direction).get("proposed_bps") is not None:
            return time.monotonic() - start_s
        time.sleep(0.1)
    return float("inf")


def _restored_after_s(rig: Rig, daemon: Daemon, direction: Direction) -> float:
    """Remove the bottleneck and return the seconds until the configured total applies again."""
    assert rig.hop is not None
    devices.clear_bottleneck(rig.hop, direction)
    start_s = time.monotonic()
    while time.monotonic() - start_s < _RESTORE_TIMEOUT_S:
        total_bps = status_of(daemon)["directions"][direction.value]["total_bps"]
        if total_bps == TOTAL_BPS and path_of(daemon, direction)["limit_bps"] is None:
            return time.monotonic() - start_s
        time.sleep(0.2)
    return float("inf")


def _figures(what: str, results: list[_Run], *, auto: bool) -> list[Figure]:
    by_level = ", ".join(
        f"{level.name} {median([run.worst[name] for run in results]):.1f} "
        f"(mean {median([run.mean[name] for run in results]):.1f})"
        for name, level in PODS.items()
    )
    figures = [
        Figure(
            bench="bottleneck",
            what=f"{what}: worst second of its share, seconds {_RUN_S - _MEASURED_S:.0f} to {_RUN_S:.0f}",
            unit="%",
            runs=tuple(min(run.worst.values()) for run in results),
            target=at_least(95),
            baseline=tuple(run.static for run in results),
            baseline_name="static HTB",
            note=by_level,
        ),
        Figure(
            bench="bottleneck",
            what=f"{what}: worst second until {_PROBED_S:.0f} s, including the first upward probe",
            unit="%",
            runs=tuple(run.tried for run in results),
        ),
        Figure(
            bench="bottleneck",
            what=f"{what}: all levels within 10 percent of their shares",
            unit="s",
            runs=tuple(run.settled_s for run in results),
            note="from the start of the traffic",
        ),
    ]
    if auto:
        figures += [
            Figure(
                bench="bottleneck",
                what=f"{what}: bottleneck reported",
                unit="s",
                runs=tuple(run.reported_s for run in results),
                target=at_most(10),
            ),
            Figure(
                bench="bottleneck",
                what=f"{what}: total restored after the bottleneck ends",
                unit="s",
                runs=tuple(run.back_s for run in results),
            ),
        ]
    return figures

"""duplex: a pod with low limits uploads and downloads at once, and sends small requests meanwhile."""

import time
from itertools import product
from typing import NamedTuple

from bench.harness.figures import Figure, at_least, at_most
from bench.harness.options import congestions, say
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import running, workload
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.rig.probes import start_echo
from netqos.rig.traffic import Traffic, arriving

M = 1_000_000
LIMITS = ((1, 10), (10, 100), (10, 1))
"""Egress and ingress, in Mbit/s."""
_SETTLE_S = 3


class Result(NamedTuple):
    higher_percent: float
    """The rate of the direction with the higher limit, in percent of that limit."""
    request_ms: float


def duplex(options):
    """Measure netqos with its default leaf qdiscs, and with a plain tbf of 25 ms in their place as the baseline."""
    figures = []
    for (egress, ingress), congestion in product(LIMITS, congestions()):
        what = f"egress {egress}M, ingress {ingress}M, {congestion}"
        say(f"duplex: {what}")
        for name, measure in (("netqos", with_netqos), ("plain tbf", with_plain_tbf)):
            results = [measure(egress * M, ingress * M, congestion) for _ in range(options.runs)]
            rates, delays = zip(*results, strict=True)
            for label, unit, runs, target in (
                ("of the higher limit", "%", rates, at_least(85)),
                ("small request, p90", "ms", delays, at_most(100)),
            ):
                target_of_row = target if name == "netqos" else None
                figures.append(
                    Figure(
                        bench="duplex",
                        what=f"{what}, {name}: {label}",
                        unit=unit,
                        runs=runs,
                        target=target_of_row,
                    )
                )
    return figures


def with_netqos(egress_bps, ingress_bps, congestion):
    with Rig(pods=("a",)) as rig:
        limits = {"egress": egress_bps, "ingress": ingress_bps}
        config = {
            "node": {"bandwidth": {"tx": "110M", "rx": "110M"}},
            "policy": {"enable": True},
            "workloads": [workload(rig, "a", Level.L1, limits=limits)],
        }
        with running(rig, config):
            return _measure(rig, egress_bps, ingress_bps, congestion)


def with_plain_tbf(egress_bps, ingress_bps, congestion):
    with Rig(pods=("a",)) as rig:
        to_pod = rig.node.run(["ip", "route", "get", rig.pod("a").address]).stdout.split()[2]
        for device, rate_bps in ((rig.uplink, egress_bps), (to_pod, ingress_bps)):
            burst = max(rate_bps // 8 // 200, 3000)
            tbf = f"tbf rate {rate_bps} burst {burst} latency 25ms"
            rig.node.run(["tc", "qdisc", "add", "dev", device, "root", *tbf.split()])
        return _measure(rig, egress_bps, ingress_bps, congestion)


def _measure(rig, egress_bps, ingress_bps, congestion):
    higher = Direction.TX if egress_bps > ingress_bps else Direction.RX
    with Traffic(rig) as traffic, Meter(rig.wire, {"a": arriving(rig, "a", higher)}, interval_s=0.1) as meter:
        flows = [traffic.tcp("a", congestion=congestion, towards_pod=down) for down in (False, True)]
        for flow in flows:
            flow.start()
        time.sleep(_SETTLE_S)
        start_s = time.monotonic()
        delays = start_echo(rig.pod("a"), rig.wire.address, count=100, interval_s=0.05).result()
        series = meter.stop()
    rate_bps = series.rate_bps("a", start_s, series.at_s[-1])
    return Result(100 * rate_bps / max(egress_bps, ingress_bps), 1000 * delays.percentile_s(90))

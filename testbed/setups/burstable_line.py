"""Two levels on a line that falls from its burst rate to `node.baseline`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from netqos.model.levels import Direction, Level
from netqos.rig import devices
from netqos.rig.daemon import Daemon, Document, workload
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic, arriving
from testbed.setups.bottleneck import status_of

PODS = {"api": Level.L1, "batch": Level.L2}
FLOWS = {"api": 1, "batch": 8}
GUARANTEE = 0.3
"""The default guarantee of L1 and of L2, as a fraction of the total."""


def document(rig: Rig, *, total_bps: int, baseline_bps: int) -> Document:
    """Build a configuration with the default guarantees."""
    return {
        "node": {"bandwidth": {"tx": total_bps, "rx": total_bps}, "baseline": baseline_bps},
        "policy": {"enable": True},
        "workloads": [workload(rig, name, level) for name, level in PODS.items()],
    }


@contextmanager
def competing(rig: Rig, direction: Direction, congestion: str = "cubic") -> Iterator[Meter]:
    """Run the bulk flows of both levels."""
    sources = {name: arriving(rig, name, direction) for name in PODS}
    with Traffic(rig) as traffic, Meter(rig.wire, sources) as meter:
        for name, streams in FLOWS.items():
            is_ingress = direction is Direction.RX
            traffic.tcp(name, congestion=congestion, streams=streams, towards_pod=is_ingress).start()
        yield meter


def set_line(rig: Rig, direction: Direction, rate_bps: int) -> None:
    """Change the rate of the line."""
    assert rig.hop is not None
    devices.set_bottleneck(rig.hop, direction, rate_bps, latency_ms=50)


def applied_bps(daemon: Daemon, direction: Direction) -> int:
    """Return the total that the daemon applies."""
    return int(status_of(daemon)["directions"][direction.value]["total_bps"])

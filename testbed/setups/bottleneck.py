"""Three levels that compete for a next hop which is slower than the configured total."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from netqos.model.levels import Direction, Level
from netqos.rig import devices
from netqos.rig.daemon import Daemon, Document, workload
from netqos.rig.meter import Meter
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic, arriving
from netqos.testing.states import M

TOTAL_BPS = 200 * M
PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2}
FLOWS = {"web": 1, "api": 1, "batch": 16}
MANY_IN_L1 = {"web": 1, "api": 16, "batch": 1}
GUARANTEES = {"web": 0.5, "api": 0.3, "batch": 0.2}
NETWORK = Network(hop=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Path:
    """One direction, and its next hop's rate as a fraction of the total."""

    direction: Direction
    share: float
    has_many_in_l1: bool = False

    @property
    def carries_bps(self) -> int:
        """The hop's rate, as HTB counts bytes."""
        return round(TOTAL_BPS * self.share)

    @property
    def serves_bps(self) -> int:
        """The bandwidth available to the levels."""
        return min(TOTAL_BPS, self.carries_bps)


def document(rig: Rig, *, auto: bool) -> Document:
    """Build a configuration with guarantees of 50%, 30% and 20% in both directions."""
    prefix = "auto " if auto else ""
    levels = {name: {"txMin": share, "rxMin": share} for name, share in (("l1", "30%"), ("l2", "20%"))}
    return {
        "node": {"bandwidth": {"tx": f"{prefix}{TOTAL_BPS}", "rx": f"{prefix}{TOTAL_BPS}"}},
        "policy": {"enable": True, "levels": levels},
        "workloads": [workload(rig, name, level) for name, level in PODS.items()],
    }


@contextmanager
def contended(rig: Rig, path: Path, congestion: str) -> Iterator[Meter]:
    """Run bulk flows in all levels through the hop."""
    assert rig.hop is not None
    devices.set_bottleneck(rig.hop, path.direction, path.carries_bps)
    traffic = Traffic(rig)
    towards_pod = path.direction is Direction.RX
    streams = MANY_IN_L1 if path.has_many_in_l1 else FLOWS
    flows = [
        traffic.tcp(name, congestion=congestion, streams=streams[name], towards_pod=towards_pod)
        for name in PODS
    ]
    with Meter(rig.wire, {name: arriving(rig, name, path.direction) for name in PODS}) as meter:
        for flow in flows:
            flow.start()
        try:
            yield meter
        finally:
            traffic.stop()


def status_of(daemon: Daemon) -> Document:
    """Return the status, retrying after timeouts on a busy machine."""
    while True:
        with contextlib.suppress(TimeoutError):
            status: Document = daemon.client.get("/v1/status")
            return status


def path_of(daemon: Daemon, direction: Direction) -> Mapping[str, object]:
    """Return the status entry of a direction's path."""
    return next((path for path in status_of(daemon)["paths"] if path["direction"] == direction.value), {})

"""A rig whose netqosd uses the ebpf backend. It is reconfigured between cases, because it starts slowly in a VM."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from netqos.errors import Unsupported
from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import private_bpffs
from netqos.rig.daemon import Daemon, Document, workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.values import Mode
from testbed.features import find
from testbed.waiting import wait_until

M = 1_000_000
PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2, "lookup": Level.L0, "backup": Level.L2}
PERCENTS = {Level.L0: 40, Level.L1: 30, Level.L2: 30}
START_S = 120


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """The total and the pods' limits, which are the same in both directions, and the ingress mode.

    HOLD stands for the default, in which limited pods and those in L2 have a queue.
    """

    total_bps: int
    limits_bps: Mapping[str, int] = field(default_factory=dict)
    ingress: Mode = Mode.HOLD

    @property
    def egress(self) -> Mode:
        return Mode.POLICE if self.ingress is Mode.POLICE else Mode.EDT

    def mode(self, direction: Direction) -> Mode:
        return self.egress if direction is Direction.TX else self.ingress

    def guarantee_bps(self, level: Level) -> int:
        return self.total_bps * PERCENTS[level] // 100

    def document(self, rig: Rig, pins: Path, backend: str = "ebpf") -> Document:
        """Build the daemon's configuration."""
        levels = {
            level.name.lower(): {
                f"{direction.value}{bound}": str(rate)
                for direction in Direction
                for bound, rate in (("Min", self.guarantee_bps(level)), ("Max", self.total_bps))
            }
            for level in (Level.L1, Level.L2)
        }
        limits = {
            name: {direction.pod_word: str(rate) for direction in Direction}
            for name, rate in self.limits_bps.items()
        }
        options = {
            "pinPath": str(pins),
            "egress": "police" if self.egress is Mode.POLICE else "auto",
            "ingress": "auto" if self.ingress is Mode.HOLD else self.ingress.value,
        }
        return {
            "node": {"bandwidth": {direction.value: str(self.total_bps) for direction in Direction}},
            "policy": {"enable": True, "levels": levels},
            "workloads": [workload(rig, name, PODS[name], limits=limits.get(name, {})) for name in rig.pods],
            "backends": [backend],
            "backendOptions": {"ebpf": options},
        }


class Node:
    """A running daemon, with read access to its maps."""

    def __init__(self, rig: Rig, pins: Path, setting: Setting) -> None:
        self.rig = rig
        self.pins = pins
        self.daemon = Daemon(rig, setting.document(rig, pins))

    def datapath(self) -> Datapath:
        existing_datapath = Datapath.existing(self.pins)
        if existing_datapath is None:
            raise Unsupported(f"the ebpf backend pinned no maps; the log ends with\n{self.daemon.log_end()}")
        return existing_datapath

    def configure(self, setting: Setting) -> None:
        """Change the configuration, and wait until the maps have it."""
        self.daemon.configure(setting.document(self.rig, self.pins))
        with self.datapath() as datapath:
            wait_until(lambda: _has(datapath, setting), START_S)
        self.daemon.client.get("/v1/status")  # answered once the reconcile has left the event loop


def _has(datapath: Datapath, setting: Setting) -> bool:
    policies = {
        (direction, policy.mode, policy.total_bps) for (_, direction), policy in datapath.policies().items()
    }
    limits = [slot.limit_bps.rx for slot in datapath.slots().values() if slot.limit_bps.rx]
    desired = {(direction, setting.mode(direction), setting.total_bps) for direction in Direction}
    return policies == desired and sorted(limits) == sorted(setting.limits_bps.values())


def best_mode() -> Mode:
    """Return the ingress mode that the backend would choose on this kernel."""
    return Mode.HOLD if find("fq").is_present else Mode.POLICE


@contextlib.contextmanager
def running_node(setting: Setting, *, hop: bool = True) -> Iterator[Node]:
    """Run netqosd with the ebpf backend on a node with `PODS`."""
    network = Network(hop=hop, families=(4,), uplink_queues=4)
    with private_bpffs() as folder, Rig(pods=tuple(PODS), network=network) as rig:
        node = Node(rig, folder / "netqos", setting)
        node.daemon.start(timeout_s=START_S)
        try:
            node.configure(setting)
            yield node
        finally:
            node.daemon.kill()

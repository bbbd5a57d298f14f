"""Run the daemon on a node with one kind of pod network, and read the kernel's class counters."""

from __future__ import annotations

import contextlib
import re
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from netqos.model.levels import Direction, Level
from netqos.rig.daemon import Daemon, running, workload
from netqos.rig.networks import NETWORKS, ROUTED, Network
from netqos.rig.node import Rig
from testbed.checks.exchange import Exchange
from testbed.namespaces.line import limit_line

M = 1_000_000
PODS = {"web": Level.L0, "db": Level.L1, "bulk": Level.L2}
TOTAL_BPS = {Direction.TX: 60 * M, Direction.RX: 45 * M}
GUARANTEES_BPS: Mapping[Direction, Mapping[Level, float]] = {
    Direction.TX: {Level.L0: 30 * M, Level.L1: 18 * M, Level.L2: 12 * M},
    Direction.RX: {Level.L0: 18 * M, Level.L1: 11.25 * M, Level.L2: 15.75 * M},
}
LEVELS = {
    "l1": {"txMin": "30%", "rxMin": "25%"},
    "l2": {"txMin": "20%", "rxMin": "35%"},
}
MAJORS = {Direction.TX: "4e51", Direction.RX: "4e52"}
LEVEL_MINORS = {Level.L0: "10", Level.L1: "11", Level.L2: "12"}
UNKNOWN = "11f"
LOCAL_BYTES = 16 * M
BULK_BYTES = 400_000

Document = dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """A pod network, and whether the pods use the host network."""

    network: Network = ROUTED
    on_host: bool = False

    def is_enforced(self, direction: Direction) -> bool:
        """Return whether every one of these pods has a class in a direction."""
        return not self.network.bypasses and not (self.on_host and direction is Direction.RX)


CASES = {
    name: Case(network=network)
    for name, network in NETWORKS.items()
    if name not in {"macvlan", "ipvlan", "bond"}
}
"""test_edge_shaping.py covers macvlan and ipvlan, and the ingress rates of host-network pods. `vlan-on-bond` is shaped
at its bond."""
CASES["host-network"] = Case(on_host=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """A rig with a running daemon."""

    case: Case
    rig: Rig
    daemon: Daemon

    def explain(self, pod: str) -> Document:
        explanation: Document = self.daemon.client.get(f"/v1/explain/workload:{pod}")
        return explanation

    def verdict(self, pod: str, direction: Direction) -> Document:
        """Return the entry of `explain` that says whether the pod's level is enforced."""
        entries: list[Document] = self.explain(pod)["enforcement"]
        return next(
            entry for entry in entries if (entry["what"], entry["direction"]) == ("level", direction.pod_word)
        )

    def leaves(self, pod: str, direction: Direction) -> dict[str, str]:
        """Return the pod's leaf class on each device."""
        counters = self.explain(pod)["pod"]["counters"]
        places = [counter["where"].split() for counter in counters if counter["direction"] == direction.value]
        return {device: handle for _, handle, _, device in places}

    def carried(self, talks: Sequence[Exchange], device: str, direction: Direction) -> Iterator[int]:
        """Yield the bytes that a device's tree must count: uplink frames for egress, pod frames for ingress."""
        for talk in talks:
            if direction is Direction.RX:
                yield talk.pod_bytes(direction)
            elif talk.path.uplink == device:
                yield talk.uplink_bytes(direction)

    def devices(self, direction: Direction) -> list[str]:
        """Return the devices that have an HTB tree for a direction."""
        listed = self.rig.node.run(["tc", "qdisc", "show"]).stdout
        return re.findall(rf"^qdisc htb {MAJORS[direction]}: dev (\S+) root", listed, re.MULTILINE)

    def sent(self, direction: Direction) -> dict[tuple[str, str], int]:
        """Return the sent bytes by device and class."""
        return {
            (device, handle): sent
            for device in self.devices(direction)
            for handle, sent in self.sent_on(device).items()
        }

    def sent_on(self, device: str) -> dict[str, int]:
        """Return the sent bytes of a device's classes."""
        shown = self.rig.node.run(["tc", "-s", "class", "show", "dev", device]).stdout
        return {
            handle: int(sent) for handle, sent in re.findall(r"class htb (\S+) .*\n Sent (\d+) bytes", shown)
        }

    def quiet(self, direction: Direction) -> dict[tuple[str, str], int]:
        """Return `sent` once the counters stop changing. The kernel keeps sending briefly after a sender is killed."""
        before = self.sent(direction)
        for _ in range(20):
            time.sleep(0.06)
            after = self.sent(direction)
            if before == after:
                return after
            before = after
        raise TimeoutError("traffic does not end within 3 s")


def document(rig: Rig) -> Document:
    """Build a configuration whose values all differ by direction. Each uplink gets the full capacity."""
    bandwidth = {direction.value: f"{bps // M}M" for direction, bps in TOTAL_BPS.items()}
    return {
        "node": {"uplinks": [{"name": name, "bandwidth": bandwidth} for name in rig.uplinks]},
        "policy": {"enable": True, "levels": LEVELS},
        "workloads": [workload(rig, name, level) for name, level in PODS.items()],
    }


@contextlib.contextmanager
def node_of(case: Case) -> Iterator[Node]:
    """Start a node and its daemon. Raise `Unsupported` if host-network pods cannot be created."""
    inside, on_host = ((), tuple(PODS)) if case.on_host else (tuple(PODS), ())
    with Rig(inside, host_pods=on_host, network=case.network) as rig:
        _limit_uplinks(rig)
        with running(rig, document(rig)) as daemon:
            yield Node(case=case, rig=rig, daemon=daemon)


def _limit_uplinks(rig: Rig) -> None:
    """Limit each uplink's incoming traffic to a line rate 10% above its own capacity."""
    line_bps = int(1.1 * TOTAL_BPS[Direction.RX])
    for number in range(len(rig.uplinks)):
        limit_line(rig.wire, f"wire{number}", line_bps)


def deltas(
    before: Mapping[tuple[str, str], int], after: Mapping[tuple[str, str], int]
) -> Counter[tuple[str, str]]:
    return Counter({key: count - before.get(key, 0) for key, count in after.items()})

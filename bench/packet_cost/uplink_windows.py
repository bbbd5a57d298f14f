"""uplink-windows-cost: the CPU time that the window programs on an uplink add to a pod's packets.

A pod and the wire exchange TCP segments of 64 bytes, with and without the programs in turn. On veth the sender does all
the work up to the receiving socket, and for its ACK. The node has no backend, whose cost would dilute the ratio.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import Iterator

from bench.harness.figures import Figure, at_most, number
from bench.harness.options import Options
from netqos.host.windows.programs import Membership
from netqos.host.windows.uplinks import NodeWindowPrograms
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.host_receivers import ANY_CGROUP, Owners, PortKind
from netqos.model.levels import Direction
from netqos.model.windows import Group
from netqos.rig.analysis import median
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig

_NETWORKS = ("routed", "routed-masquerade", "macvlan")
_OWNERS: Owners = {(ANY_CGROUP, PortKind.PULL): DOWNLOADS_UID}
_ETHERNET_HEADER_BYTES = 14
_TURNS = 30
_BATCHES = 20
_PACKETS = 100
_DATA = bytes(64)


def uplink_windows_cost(options: Options) -> list[Figure]:
    """Measure both directions of a routed pod, a masqueraded one, and one on macvlan."""
    figures = []
    for name in _NETWORKS:
        with Rig(pods=("web",), network=NETWORKS[name]) as rig, _connection(rig) as (in_pod, outside):
            ends = {Direction.TX: (in_pod, outside), Direction.RX: (outside, in_pod)}
            for direction in Direction:
                turns = _take_turns(rig, *ends[direction], count=_TURNS * options.runs)
                added_ns = median([with_ns - without_ns for with_ns, without_ns in turns])
                figures.append(
                    Figure(
                        bench="uplink-windows-cost",
                        what=f"{name}, {direction.pod_word}: CPU added to 64 bytes of TCP",
                        unit="%",
                        runs=(median([100 * (with_ns / without_ns - 1) for with_ns, without_ns in turns]),),
                        target=at_most(5),
                        note=f"{number(added_ns)} ns on top of {number(median([ns for _, ns in turns]))} ns",
                    )
                )
    return figures


@contextlib.contextmanager
def _connection(rig: Rig) -> Iterator[tuple[socket.socket, socket.socket]]:
    with rig.wire.entered():
        listener = socket.create_server((rig.wire.address, 443))
    with listener:
        with rig.pod("web").entered():
            in_pod = socket.create_connection((rig.wire.address, 443))
        with in_pod, listener.accept()[0] as outside:
            for end in (in_pod, outside):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"cubic")
            yield in_pod, outside


def _take_turns(
    rig: Rig, sender: socket.socket, receiver: socket.socket, *, count: int
) -> list[tuple[float, float]]:
    """Return a segment's CPU time with and without the programs, for each turn."""
    with rig.node.entered(), asyncio.Runner() as runner:
        programs = NodeWindowPrograms(time.monotonic)

        def send_ns(owners: Owners) -> float:
            keys = programs.set_host(owners, {socket.if_nametoindex(rig.uplink): _ETHERNET_HEADER_BYTES})
            programs.set_groups(dict.fromkeys(keys, Membership(Group.L1)))
            runner.run(programs.watch(keys.keys(), {}))
            assert not programs.problems, programs.problems
            return median([_batch_ns(sender, receiver) for _ in range(_BATCHES)])

        try:
            return [(send_ns(_OWNERS), send_ns({})) for _ in range(count)]
        finally:
            runner.run(programs.unload())
            programs.close()


def _batch_ns(sender: socket.socket, receiver: socket.socket) -> float:
    """The receiver reads each segment, because the sender would otherwise merge them while it waits for an ACK."""
    began_ns = time.thread_time_ns()
    for _ in range(_PACKETS):
        sender.send(_DATA)
        receiver.recv(len(_DATA))
    return (time.thread_time_ns() - began_ns) / _PACKETS

"""A rig whose node is shaped by the tc backend, and the counters of its classes."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from netqos.linux.netlink import NetlinkSocket, open_socket
from netqos.linux.traffic_control.tc import Counters
from netqos.model.desired import DesiredPod, DesiredState, DesiredUplink
from netqos.model.levels import Direction, Level
from netqos.model.plan import ApplyResult, Plan
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.testing import states
from netqos.testing.filehosts import MemoryState
from netqos.testing.harness import converge
from netqos.testing.states import M
from netqos_tc.backend import TcBackend
from netqos_tc.classifier.table import owner_of
from netqos_tc.kernel.query import Query
from netqos_tc.kernel.reader import Reader
from netqos_tc.kernel.tc import htb
from netqos_tc.kernel.tc.htb import HtbClass
from netqos_tc.model import handles
from testbed.namespaces.tc_host import make_backend

TOTAL_BPS = 100 * M
WIRE_PORT = 9


@dataclass(slots=True, kw_only=True)
class ShapedNode:
    """A rig with a tc backend on its node, and readers for its counters."""

    rig: Rig
    backend: TcBackend
    state: MemoryState
    reader: Reader
    ifindex: int
    desired: DesiredState = field(default_factory=states.node)

    def uplink(self, total_bps: int | None = TOTAL_BPS) -> DesiredUplink:
        return states.uplink(index=self.ifindex, tx_bps=total_bps, rx_bps=None)

    def node(self, *pods: DesiredPod, total_bps: int | None = TOTAL_BPS) -> DesiredState:
        """Return a desired state that shapes only egress, with guarantees of 50/30/20 percent."""
        return states.node(
            pods,
            uplinks=(self.uplink(total_bps),),
            tx=states.direction(total_bps),
            rx=states.direction(None),
        )

    def both(self, *pods: DesiredPod, total_bps: int = TOTAL_BPS) -> DesiredState:
        """Return a desired state with guarantees of 50/30/20 percent of unequal totals in both directions."""
        rx_bps = total_bps * 6 // 10
        up = states.uplink(index=self.ifindex, tx_bps=total_bps, rx_bps=rx_bps)
        return states.node(pods, uplinks=(up,), tx=states.direction(total_bps), rx=states.direction(rx_bps))

    def pod(
        self,
        name: str,
        level: Level = Level.L1,
        *,
        tx_bps: int | None = None,
        families: Sequence[int] = (4, 6),
    ) -> DesiredPod:
        """Return a rig's pod as a workload that is matched by address."""
        place = self.rig.pod(name)
        known = {4: place.address, 6: place.address6}
        return states.pod(
            f"ns/{name}", level, addresses=[known[family] for family in families], tx_bps=tx_bps, cgroup=None
        )

    async def apply_state(self, desired: DesiredState) -> Plan:
        """Reconcile once; everything must succeed."""
        self.desired = desired
        return await converge(self.backend, desired)

    async def repair(self) -> ApplyResult:
        """Reconcile to the last desired state."""
        return await self.backend.apply(self.backend.plan(self.desired, await self.backend.observe()))

    def classes(self, direction: Direction = Direction.TX) -> dict[int, HtbClass]:
        ifindex = self.ifindex if direction is Direction.TX else handles.IFB_INDEX
        with ThreadPoolExecutor(1) as pool:  # callers are synchronous code, inside a running loop or not
            return {
                htb_class.minor: htb_class
                for htb_class in pool.submit(asyncio.run, self.reader.classes(ifindex)).result()
            }

    def packets(self, direction: Direction = Direction.TX) -> dict[int, int]:
        """Return the packets sent by each class, omitting idle classes. The host's leaves include their thin flows."""
        counts = {
            minor: htb_class.counters.sent_packets for minor, htb_class in self.classes(direction).items()
        }
        for leaf, thin in handles.THIN_LEAVES.items():
            counts[leaf] = counts.get(leaf, 0) + counts.pop(thin, 0)
        return {minor: count for minor, count in counts.items() if count}

    def sent_bytes(self, direction: Direction = Direction.TX) -> dict[int, int]:
        """Return the bytes sent by each class."""
        return {minor: htb_class.counters.sent_bytes for minor, htb_class in self.classes(direction).items()}

    async def minor(self, name: str) -> int:
        """Return the minor of a pod's leaf."""
        owner = owner_of(states.pod_uid(f"ns/{name}"))
        minors = {
            element_spec.minor
            for element_spec in (await self.backend.observe()).elements.values()
            if element_spec.owner == owner
        }
        (minor,) = minors
        return minor

    def root(self) -> Counters:
        """Read the root qdisc's counters."""
        with self.rig.node.entered(), open_socket() as sock:
            return htb.read_counters(*Query(sock, [htb.get_root(self.ifindex)]).run())

    def direct_packets(self) -> int:
        """Count the packets that the uplink's HTB sent unshaped. One may pass while the tree is being created."""
        words = self.tc("qdisc", "show", "dev", "up0", "root").split()
        return int(words[words.index("direct_packets_stat") + 1])

    def tc(self, *words: str) -> str:
        return self.rig.node.run(["tc", *words]).stdout

    def nft(self, commands: str) -> None:
        self.rig.node.run(["nft", "-f", "-"], text=commands)


@contextlib.contextmanager
def shaped_node(
    *pods: str,
    host_pods: Sequence[str] = (),
    masquerade: bool = False,
    network: Network | None = None,
    options: Mapping[str, object] | None = None,
) -> Iterator[ShapedNode]:
    """Create a rig with an idle backend on its node."""
    with Rig(pods=pods, host_pods=host_pods, network=network or Network(masquerade=masquerade)) as rig:
        state = MemoryState()
        backend = make_backend(rig.node, state, options)
        with rig.node.entered():
            ifindex = socket.if_nametoindex(rig.uplink)
            route = NetlinkSocket.route()
            netfilter = NetlinkSocket.netfilter()
        try:
            yield ShapedNode(
                rig=rig, backend=backend, state=state, reader=Reader(route, netfilter), ifindex=ifindex
            )
        finally:
            route.close()
            netfilter.close()
            backend.close_sync()


def send(address: str, count: int = 10, *, size: int = 500, priority: int | None = None) -> None:
    """Send datagrams from the current namespace. Runs in a child of the rig."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as sender:
        if priority is not None:
            sender.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, priority)
        for _ in range(count):
            sender.sendto(bytes(size), (address, WIRE_PORT))
            time.sleep(0.0005)


def connect(address: str, port: int) -> socket.socket:
    """Connect to a TCP server, retrying until it listens."""
    for _ in range(2000):
        try:
            return socket.create_connection((address, port), timeout=5)
        except ConnectionRefusedError:
            time.sleep(0.01)
    raise TimeoutError("no process is listening")


def take_all(address: str, port: int, count: int) -> None:
    """Accept connections in turn, and reply to each once all its data has arrived."""
    with socket.create_server((address, port)) as server:
        server.settimeout(60)
        for _ in range(count):
            connection, _peer = server.accept()
            with connection:
                while connection.recv(1 << 16):
                    pass
                connection.sendall(b"done")


def transfers(address: str, port: int, count: int, size: int) -> list[float]:
    """Time transfers, each over a new BBR connection."""
    took = []
    for _ in range(count):
        with connect(address, port) as connection:
            began_s = time.monotonic()
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"bbr")
            connection.sendall(bytes(size))
            connection.shutdown(socket.SHUT_WR)
            connection.settimeout(60)
            assert connection.recv(10) == b"done"
            took.append(time.monotonic() - began_s)
    return took


def id_of(minor: int) -> str:
    return handles.text(handles.class_id(minor))

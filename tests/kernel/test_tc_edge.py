"""The edge table in a real kernel: which packets reach which leaf, its failure modes, drift and cleanup."""

import contextlib
import socket
from dataclasses import replace

import pytest

from netqos.model.desired import NOTHING
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.rules import IpMatch, PortMatch, PortRange, Rule
from netqos.rig.networks import NETWORKS
from netqos.testing import states
from netqos.testing.harness import expect_settled
from netqos.testing.states import M
from netqos_tc.classifier.edge_table import MAX_CONNECTIONS
from netqos_tc.model.keys import EdgeKey
from testbed.namespaces.tc_host import make_backend
from testbed.namespaces.tc_node import shaped_node
from testbed.waiting import eventually, pause

pytestmark = pytest.mark.kernel("veth", "macvlan", "htb", "u32", "ifb", "nft-fib", "nft-socket", "nft-egress")

TX, RX = Direction
TABLE = "netdev netqos_edge"
RULE_PORT = 5300
COUNT = 10
MASQUERADE = "table ip nat { chain c { type nat hook postrouting priority 100; oifname up0 masquerade; }; }"
QUIET_PORTS = "table ip quiet { chain c { type filter hook input priority 0; udp length 13 drop; }; }"


class EdgeNode:
    """A node with the macvlan pod `web` and the host-network pod `job`. Its sockets are used from the test process."""

    def __init__(self, node, stack):
        self.node, self.rig, self.backend, self._stack = node, node.rig, node.backend, stack
        self.web, self.job = self.rig.pod("web"), self.rig.host_pods["job"]

    async def apply(self, *, level=Level.L2, rules=states.NO_RULES, **changes):
        job = states.pod("ns/job", level, rules=rules, cgroup=self.job.path, host_network=True)
        pods = (
            replace(job, cgroup_id=self.job.cgroup.stat().st_ino),
            replace(self.node.pod("web"), rules=rules),
        )
        return await self.node.apply_state(
            replace(self.node.both(*pods), **{"host_ingress": Level.L1, **changes})
        )

    def bound(self, place, kind, address, port=0):
        """Create a bound socket that has the namespace and cgroup of `place`."""

        def create():
            with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind) as made:
                made.bind((address, port))
                socket.send_fds(child, [b"."], [made.fileno()])

        parent, child = socket.socketpair()
        with parent, child:
            place.call(create)
            (descriptor,) = socket.recv_fds(parent, 1, 1)[1]
        created = self._stack.enter_context(socket.socket(fileno=descriptor))
        created.settimeout(20)
        return created

    def pair(self, place, kind=socket.SOCK_DGRAM, *, version=4, port=0, addresses=None):
        """Return a socket in `place` and its peer on the wire, connected to each other."""
        here, there = addresses or (
            endpoint.address if version == 4 else endpoint.address6 for endpoint in (place, self.rig.wire)
        )
        local, remote = self.bound(place, kind, here), self.bound(self.rig.wire, kind, there, port)
        if kind == socket.SOCK_DGRAM:
            local.connect(remote.getsockname())
            remote.connect(local.getsockname())
            return local, remote
        remote.listen()
        local.connect(remote.getsockname())
        accepted = self._stack.enter_context(remote.accept()[0])
        accepted.settimeout(20)
        return local, accepted

    async def packets(self, name, direction=RX, rule=None):
        uid = name if name == DOWNLOADS_UID else states.pod_uid(f"ns/{name}")
        await self.backend.observe()
        leaves = (await self.backend.counters())[uid]
        return sum(leaf.sent_packets for leaf in leaves if (leaf.direction, leaf.rule) == (direction, rule))

    async def codes(self):
        plan = self.backend.plan(self.node.desired, await self.backend.observe())
        return {(finding.code, finding.subject) for finding in plan.findings}

    def run(self, command):
        return self.rig.node.run(command.split()).stdout


@pytest.fixture
def edge():
    with (
        shaped_node("web", host_pods=("job",), network=NETWORKS["macvlan"]) as node,
        contextlib.ExitStack() as stack,
    ):
        yield EdgeNode(node, stack)


def talk(local, remote, count=COUNT, size=200):
    """Exchange requests and responses, all of which must arrive."""
    for _ in range(count):
        for sender, receiver, length in ((local, remote, 1), (remote, local, size)):
            sender.sendall(bytes(length))
            missing = length
            while missing:
                missing -= len(receiver.recv(missing))


async def test_only_workloads_and_downloads_of_the_host_reach_the_ifb(edge):
    await edge.apply()
    for version in (4, 6):
        before = await edge.packets("job"), await edge.packets(DOWNLOADS_UID)
        talk(*edge.pair(edge.job, version=version))
        assert await edge.packets("job") == before[0] + COUNT
        talk(*edge.pair(edge.job, socket.SOCK_STREAM, version=version))
        assert await edge.packets("job") >= before[0] + 2 * COUNT

        talk(*edge.pair(edge.rig.node, version=version), count=200, size=1400)
        connection = edge.pair(edge.rig.node, socket.SOCK_STREAM, version=version)
        talk(*connection)
        talk(*reversed(connection), count=1000, size=1400)  # an upload
        assert await edge.packets(DOWNLOADS_UID) == before[1]
        talk(*connection, count=20, size=30_000)
        assert await edge.packets(DOWNLOADS_UID) > before[1]

    # A connection follows its workload to a new leaf. The first response finds the old one, and passes unshaped.
    datagrams = edge.pair(edge.job)
    talk(*datagrams)
    await edge.apply(level=Level.L1)
    talk(*datagrams)
    assert await edge.packets("job") == COUNT - 1

    await edge.apply(level=Level.L0, host_ingress=Level.L2)
    talk(*edge.pair(edge.job, socket.SOCK_STREAM), count=20, size=30_000)
    assert await edge.packets(DOWNLOADS_UID) == 0


async def test_a_macvlan_pod_counts_as_enforced_once_its_packets_have_passed(edge):
    await edge.apply()
    assert await edge.codes() == {("not-enforced-bypass", "pod ns/web")}
    local, remote = edge.pair(edge.web)
    local.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, 0x4E51010E)
    local.send(b".")
    remote.recv(1)
    assert not await edge.backend.is_untouched()
    assert await edge.codes() == {("not-enforced-ingress", "pod ns/web"), ("source-not-verified", "up0")}
    talk(local, remote)
    assert (await edge.packets("web", TX), await edge.packets("web", RX)) == (COUNT + 1, COUNT)
    assert await edge.codes() == {("source-not-verified", "up0")}

    # The node now routes and masquerades the pod's traffic, as it may for ipvlan L3S.
    edge.run("ip link add link up0 name shim up type macvlan mode bridge")
    edge.run("ip address add 10.7.0.1/32 dev shim")
    edge.run(f"ip route add {edge.web.address} dev shim")
    edge.web.run(f"ip route add {edge.rig.wire.address} via 10.7.0.1 dev eth0 onlink".split())
    edge.node.nft(MASQUERADE)
    await edge.apply()
    local, remote = (
        edge.bound(place, socket.SOCK_DGRAM, place.address) for place in (edge.web, edge.rig.wire)
    )
    local.connect(remote.getsockname())
    local.send(b".")
    sender = remote.recvfrom(1)[1]
    assert sender[0] == edge.rig.node.address
    remote.connect(sender)
    talk(local, remote)
    assert (await edge.packets("web", TX), await edge.packets("web", RX)) == (2 * COUNT + 2, 2 * COUNT)


async def test_traffic_between_macvlan_pods_is_not_shaped(edge):
    other = edge.rig.add_pod("other")
    await edge.node.apply_state(edge.node.both(edge.node.pod("web"), edge.node.pod("other")))
    local, remote = (edge.bound(place, socket.SOCK_DGRAM, place.address) for place in (edge.web, other))
    local.connect(remote.getsockname())
    remote.connect(local.getsockname())
    talk(local, remote)
    assert [await edge.packets(name, direction) for name in ("web", "other") for direction in Direction] == [
        0
    ] * 4


async def test_rules_apply_at_the_edge(edge):
    ports = PortMatch(
        ranges=tuple(PortRange(low=port, high=port) for port in range(RULE_PORT, RULE_PORT + 20, 2))
    )
    rule = (Rule(matches=(ports, IpMatch(networks=("0.0.0.0/0", "::/0"))), maximum_bps=10 * M, dscp=10),)
    await edge.apply(level=Level.L0, rules=PerDirection(tx=rule, rx=rule))
    for name, place, port in (("web", edge.web, RULE_PORT), ("job", edge.job, RULE_PORT + 2)):
        for version in (4, 6):
            talk(*edge.pair(place, version=version, port=port))
        assert [await edge.packets(name, direction, rule=0) for direction in Direction] == [2 * COUNT] * 2
    talk(*edge.pair(edge.job))
    assert await edge.packets("job") == 0  # the other traffic of an unlimited L0 workload stays off the IFB

    local, remote = edge.pair(edge.web, port=RULE_PORT + 4)
    for sender, receiver in ((local, remote), (remote, local)):
        receiver.setsockopt(socket.IPPROTO_IP, socket.IP_RECVTOS, 1)
        sender.send(b".")
        assert receiver.recvmsg(1, 64)[1] == [(socket.IPPROTO_IP, socket.IP_TOS, bytes([10 << 2]))]

    await edge.apply()
    assert "dscp" not in edge.run(f"nft list table {TABLE}")


@pytest.mark.kernel("vxlan")
async def test_a_connection_in_a_tunnel_is_shaped_once(edge):
    for number, (here, there) in enumerate(
        ((edge.rig.node, edge.rig.wire), (edge.rig.wire, edge.rig.node)), 1
    ):
        here.run(f"ip link add tunnel type vxlan id 7 dstport 4789 remote {there.address}".split())
        here.run(f"ip address add 10.7.0.{number}/24 dev tunnel".split())
        here.run(["ip", "link", "set", "tunnel", "up"])
    await edge.apply()
    talk(*edge.pair(edge.job, addresses=("10.7.0.1", "10.7.0.2")))
    assert await edge.packets("job") == COUNT

    # The outer packets of WireGuard and of ESP in UDP carry the workload's socket, as these do.
    for port, payload in ((51820, b"\4\0\0\0"), (4500, b"\0\0\0\1")):
        local = edge.bound(edge.job, socket.SOCK_DGRAM, edge.job.address, port)
        remote = edge.bound(edge.rig.wire, socket.SOCK_DGRAM, edge.rig.wire.address, port)
        local.sendto(payload + bytes(28), remote.getsockname())
        remote.sendto(*remote.recvfrom(100))
        local.recv(100)
    assert await edge.packets("job") == COUNT


async def test_no_packet_is_lost_without_the_ifb_and_shaping_resumes_with_it(edge):
    await edge.apply()
    pairs = edge.pair(edge.job), edge.pair(edge.web)
    for pair in pairs:
        talk(*pair)
    edge.run("ip link del netqos-ifb")
    pause(0.2)  # the last probe counts for 100 ms
    for pair in pairs:
        talk(*pair)
    assert (await edge.node.repair()).ok
    for pair in pairs:
        talk(*pair)
    assert (await edge.packets("job"), await edge.packets("web")) == (COUNT, COUNT)

    edge.run("ip link set netqos-ifb down")
    talk(*edge.pair(edge.rig.node, socket.SOCK_STREAM))


async def test_a_full_flow_table_leaves_new_connections_unshaped_and_old_ones_shaped(edge):
    await edge.apply()
    old = edge.pair(edge.job)
    talk(*old)
    edge.rig.wire.run(["nft", "-f", "-"], text=QUIET_PORTS)
    for _ in range(2):
        flood = edge.bound(edge.job, socket.SOCK_DGRAM, edge.job.address)
        for port in range(1, MAX_CONNECTIONS // 2 + 1000):
            flood.sendto(b"flood", (edge.rig.wire.address, port))
    assert eventually(lambda: not edge.node.root().backlog_packets)
    talk(*edge.pair(edge.job))
    assert await edge.packets("job") == COUNT
    talk(*old)
    assert await edge.packets("job") == 2 * COUNT
    assert not edge.backend.plan(edge.node.desired, await edge.backend.observe())


DRIFTS = (
    f"delete table {TABLE}",
    f"flush table {TABLE}",
    f"add table {TABLE} {{ flags dormant; }}",
    f"flush map {TABLE} rx4",
    f"add element {TABLE} leaves {{ 4e51:10e : 4e52:11f }}",
    f"insert rule {TABLE} to_ifb drop",
    f"flush chain {TABLE} heartbeat; delete chain {TABLE} heartbeat",
    f"add chain {TABLE} heartbeat {{ policy drop; }}",
    f'add chain {TABLE} x-y {{ type filter hook ingress device "up0" priority 0; }}',
    f"add set {TABLE} other {{ type mark; }}",
    f"add counter {TABLE} other",
)


async def test_drift_is_repaired_and_cleanup_removes_the_table(edge):
    await edge.apply()
    await expect_settled(edge.backend, edge.node.desired)
    intact = (await edge.backend.observe()).specs[EdgeKey()]
    probes = next(rule.comment for rule in intact.rules if rule.chain == "heartbeat")
    forged = f'flush chain {TABLE} heartbeat; add rule {TABLE} heartbeat drop comment "{probes}"'
    for drift in (*DRIFTS, forged):
        edge.node.nft(drift)
        plan = edge.backend.plan(edge.node.desired, await edge.backend.observe())
        assert [(operation.subject, operation.is_repair) for operation in plan.operations] == [
            (f"table {TABLE}", True)
        ], drift
        assert (await edge.backend.apply(plan)).ok, drift
        assert (await edge.backend.observe()).specs[EdgeKey()] == intact, drift

    talk(*edge.pair(edge.job))
    assert await edge.packets("job") == COUNT
    assert await edge.backend.is_untouched()
    edge.node.nft(f"flush map {TABLE} leaves")
    assert not await edge.backend.is_untouched()
    await edge.apply()

    restarted = make_backend(edge.rig.node, edge.node.state)
    try:
        assert (await restarted.probe()).host_ingress
        assert not [
            operation
            for operation in restarted.plan(edge.node.desired, await restarted.observe()).operations
            if "table" in operation.subject
        ]
    finally:
        await restarted.close()

    await edge.node.apply_state(edge.node.both())
    assert "netqos_edge" not in edge.run("nft list tables")
    await edge.apply()
    await edge.node.apply_state(NOTHING)
    assert edge.run("nft list tables") == ""

"""Pod rules on a real kernel, in both directions: matching, limits and changes under load."""

from __future__ import annotations

import contextlib
import re
import socket
import struct
import time
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import ip_interface

import pytest

from netqos.errors import Unsupported
from netqos.model.desired import NOTHING, DesiredPod, DesiredState
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.rules import IpMatch, PortMatch, PortRange, Protocol, Rule
from netqos.rig.namespaces import Namespace
from netqos.rig.networks import NETWORKS
from netqos.rig.node import HostPod
from netqos.rig.processes import CommandFailed
from netqos.testing import states
from netqos.testing.states import M
from netqos_tc.htb.classids import names_of
from netqos_tc.model import handles, keys
from netqos_tc.model.keys import RulesKey
from netqos_tc.model.specs import RulesSpec
from testbed.namespaces.tc_host import make_backend
from testbed.namespaces.tc_node import ShapedNode, shaped_node
from testbed.rates import Counters, about, assert_rates, at_least, at_most
from testbed.waiting import pause
from tests.kernel.streams import Stream

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact")

TX, RX = Direction.TX, Direction.RX
UDP = Protocol.UDP
ANYTHING = (IpMatch(),)


def ports(*listed: int | tuple[int, int], protocol: Protocol | None = None) -> PortMatch:
    pairs = [
        port_or_range if isinstance(port_or_range, tuple) else (port_or_range, port_or_range)
        for port_or_range in listed
    ]
    return PortMatch(ranges=tuple(PortRange(low=low, high=high) for low, high in pairs), protocol=protocol)


def on(direction: Direction, *rules: Rule) -> PerDirection[tuple[Rule, ...]]:
    return PerDirection(tx=rules if direction is TX else (), rx=rules if direction is RX else ())


def limit(direction: Direction, bps: int | None) -> PerDirection[int | None]:
    return PerDirection(tx=bps if direction is TX else None, rx=bps if direction is RX else None)


def ruled(node: ShapedNode, name: str, level: Level, rules: PerDirection[tuple[Rule, ...]]) -> DesiredPod:
    return replace(node.pod(name, level), rules=rules)


def shaped(node: ShapedNode, direction: Direction, *pods: DesiredPod) -> DesiredState:
    """Only one direction is shaped; 100M tx, 60M rx, 50/30/20 percent."""
    total_bps = 100 * M if direction is TX else 60 * M
    up = states.uplink(index=node.ifindex, tx_bps=100 * M, rx_bps=60 * M)
    nothing, own = states.direction(None), states.direction(total_bps)
    return states.node(
        pods, uplinks=(up,), tx=own if direction is TX else nothing, rx=own if direction is RX else nothing
    )


def ends(node: ShapedNode, name: str, direction: Direction) -> tuple[Namespace, str]:
    """Return the sender and the destination address."""
    pod, wire = node.rig.pod(name), node.rig.wire
    return (pod, wire.address) if direction is TX else (wire, pod.address)


def start(node: ShapedNode, name: str, direction: Direction, remote: int, *, rate_bps: int) -> None:
    """Start a stream to or from a remote port. It ends with the rig."""
    source, address = ends(node, name, direction)
    own = 4000 + remote % 1000
    port, own_port = (remote, own) if direction is TX else (own, remote)
    stream = Stream(address=address, port=port, own_port=own_port, rate_bps=rate_bps, seconds=30)
    source.fork(stream.run)


def burst(node: ShapedNode, name: str, direction: Direction, *, remote: int, count: int) -> None:
    """Send datagrams to or from a remote port, one per millisecond."""
    source, address = ends(node, name, direction)
    source.call(few, address, remote, direction, count)


def few(address: str, remote: int, direction: Direction, count: int) -> None:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    own, port = (0, remote) if direction is TX else (remote, 9)
    with socket.socket(family, socket.SOCK_DGRAM) as sender:
        sender.bind(("::" if family is socket.AF_INET6 else "0.0.0.0", own))
        for _ in range(count):
            with contextlib.suppress(ConnectionRefusedError):
                sender.sendto(bytes(200), (address, port))
            time.sleep(0.001)


async def leaves(node: ShapedNode) -> dict[str, int]:
    """Return leaf minors by name: `web` for the pod's own leaf, `web tx 0` for its first rule's."""
    named = names_of((await node.backend.observe()).specs)
    names = {str(pod.uid): pod.name.partition("/")[2] for pod in node.desired.pods}
    return {
        str(name._replace(owner=names[name.owner])): minor
        for name, minor in named.items()
        if name.owner in names
    }


async def sent(node: ShapedNode, direction: Direction) -> dict[str, int]:
    """Return packet counts by leaf, omitting idle leaves."""
    packets = node.packets(direction)
    return {name: packets[minor] for name, minor in (await leaves(node)).items() if packets.get(minor)}


async def leaf_bytes(node: ShapedNode, direction: Direction) -> Counters:
    """Return a function that reads the leaves' sent bytes by name."""
    names = {minor: name for name, minor in (await leaves(node)).items()}
    return lambda: {
        names[minor]: count for minor, count in node.sent_bytes(direction).items() if minor in names
    }


# ---------------------------------------------------------------- what is held


@pytest.mark.serial
@pytest.mark.parametrize(("direction", "most_bps"), [(TX, 8 * M), (RX, 5 * M)])
async def test_a_port_gets_its_maximum_and_other_traffic_the_pods_limit(
    direction: Direction, most_bps: int
) -> None:
    with shaped_node("web") as node:
        rule = Rule(matches=(ports(5001, protocol=UDP),), maximum_bps=most_bps)
        await node.apply_state(shaped(node, direction, ruled(node, "web", Level.L1, on(direction, rule))))
        start(node, "web", direction, 5001, rate_bps=30 * M)
        start(node, "web", direction, 5002, rate_bps=20 * M)
        expected = {f"web {direction.value} 0": about(most_bps), "web": about(20 * M)}
        assert_rates(await leaf_bytes(node, direction), expected)


@pytest.mark.serial
@pytest.mark.parametrize(("direction", "least_bps"), [(TX, 12 * M), (RX, 8 * M)])
async def test_a_minimum_holds_when_the_level_is_saturated(direction: Direction, least_bps: int) -> None:
    """Without it the four leaves of the level would have a quarter each."""
    with shaped_node("web", "db", "one", "two") as node:
        rule = Rule(matches=(ports(5001),), minimum_bps=least_bps)
        others = (node.pod("db", Level.L0), node.pod("one", Level.L1), node.pod("two", Level.L1))
        await node.apply_state(
            shaped(node, direction, ruled(node, "web", Level.L1, on(direction, rule)), *others)
        )
        total_bps = 100 * M if direction is TX else 60 * M
        start(node, "db", direction, 5003, rate_bps=total_bps * 7 // 10)
        for name in ("one", "two"):
            start(node, name, direction, 5004, rate_bps=total_bps // 5)
        start(node, "web", direction, 5001, rate_bps=least_bps * 12 // 10)
        start(node, "web", direction, 5002, rate_bps=total_bps // 5)
        expected = {
            f"web {direction.value} 0": at_least(0.93 * least_bps),
            ("web", "one", "two"): replace(at_most(1.15 * (0.3 * total_bps - least_bps)), can_borrow=True),
        }
        assert_rates(await leaf_bytes(node, direction), expected, settle_s=0.6)


@pytest.mark.serial
@pytest.mark.parametrize(("direction", "limit_bps"), [(TX, 10 * M), (RX, 6 * M)])
async def test_no_rule_exceeds_the_pods_limit(direction: Direction, limit_bps: int) -> None:
    """Measured with a leaf for the rule under the other level: 80 + 520 Mbit/s for a limit of 80."""
    with shaped_node("web") as node:
        rules = (
            Rule(matches=(ports(5001),), level=Level.L0),
            Rule(matches=(ports(5002),), maximum_bps=40 * M),
            Rule(matches=(ports(5003),), minimum_bps=M),
        )
        pod = replace(
            ruled(node, "web", Level.L2, on(direction, *rules)), limits_bps=limit(direction, limit_bps)
        )
        await node.apply_state(shaped(node, direction, pod))
        for port in (5001, 5002, 5003, 5004):
            start(node, "web", direction, port, rate_bps=15 * M)
        read = await leaf_bytes(node, direction)
        assert_rates(read, {tuple(read()): about(limit_bps)})


@pytest.mark.parametrize("direction", [TX, RX])
async def test_a_rule_can_have_another_level_if_the_pod_has_no_limit(direction: Direction) -> None:
    with shaped_node("web") as node:
        rule = Rule(matches=(ports(5001),), level=Level.L0, maximum_bps=30 * M)
        await node.apply_state(shaped(node, direction, ruled(node, "web", Level.L2, on(direction, rule))))
        minors = await leaves(node)
        burst(node, "web", direction, remote=5001, count=30)
        burst(node, "web", direction, remote=5002, count=20)
        assert await sent(node, direction) == {f"web {direction.value} 0": 30, "web": 20}
        parents = {
            name: handles.minor_of(node.classes(direction)[minor].spec.parent)
            for name, minor in minors.items()
        }
    assert parents == {f"web {direction.value} 0": handles.L0, "web": handles.LEVELS[Level.L2]}


# ---------------------------------------------------------------- what matches


@pytest.mark.parametrize("direction", [TX, RX])
async def test_the_first_match_wins_and_pods_with_the_same_port_are_independent(direction: Direction) -> None:
    with shaped_node("web", "db") as node:
        remote = node.rig.wire.address
        rules = on(
            direction,
            Rule(
                matches=(ports(5001), IpMatch(networks=(f"{remote}/32", "203.0.113.0/24"))), maximum_bps=9 * M
            ),
            Rule(matches=(ports((5000, 5100)),), maximum_bps=8 * M),
            Rule(matches=(ports(5001, 6000),), maximum_bps=7 * M),
        )
        await node.apply_state(
            shaped(node, direction, ruled(node, "web", Level.L1, rules), ruled(node, "db", Level.L1, rules))
        )
        for name, port, count in (
            *(("web", 5001, 10), ("web", 5050, 20), ("web", 6000, 30), ("web", 7000, 40)),
            *(("db", 5001, 5), ("db", 7000, 15)),
        ):
            burst(node, name, direction, remote=port, count=count)
        packets = await sent(node, direction)
    direction_name = direction.value
    assert packets == {
        f"web {direction_name} 0": 10,
        f"web {direction_name} 1": 20,
        f"web {direction_name} 2": 30,
        "web": 40,
        f"db {direction_name} 0": 5,
        "db": 15,
    }


@pytest.mark.parametrize(("family", "code_point"), [(4, 46), (6, 10)])
async def test_the_dscp_is_set_on_the_wire(family: int, code_point: int) -> None:
    with shaped_node("web") as node:
        rule = Rule(matches=(ports(5001),), dscp=code_point)
        await node.apply_state(shaped(node, TX, ruled(node, "web", Level.L1, on(TX, rule))))
        wire = node.rig.wire
        address = wire.address if family == 4 else wire.address6
        with udp_sink(wire, address, 5001) as marked, udp_sink(wire, address, 5002) as plain:
            for port in (5001, 5002):
                node.rig.pod("web").call(few, address, port, TX, 3)
            assert [traffic_class(marked) >> 2, traffic_class(plain) >> 2] == [code_point, 0]
        assert set(await leaves(node)) == {"web"}  # no class of its own


@contextlib.contextmanager
def udp_sink(place: Namespace, address: str, port: int) -> Iterator[socket.socket]:
    """Open a socket that receives each packet's traffic class."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with place.entered():
        sink = socket.socket(family, socket.SOCK_DGRAM)
    with sink:
        if family is socket.AF_INET6:
            sink.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVTCLASS, 1)
        else:
            sink.setsockopt(socket.IPPROTO_IP, socket.IP_RECVTOS, 1)
        sink.settimeout(2)
        sink.bind((address, port))
        yield sink


def traffic_class(sink: socket.socket) -> int:
    _data, ((_level, _kind, value),), *_rest = sink.recvmsg(2048, 64)
    return int(struct.unpack("i", value)[0]) if len(value) >= 4 else value[0]


@pytest.mark.kernel("vxlan")
async def test_a_tunnelled_packet_is_matched_once_by_its_inner_header() -> None:
    """The outer packet has the class of the inner one, and a port of its own."""
    network = NETWORKS["vxlan"]
    with shaped_node("web", network=network) as node:
        rules = on(
            TX,
            Rule(matches=(ports(4789, 8472),), maximum_bps=9 * M),
            Rule(matches=(ports(5001),), maximum_bps=8 * M),
        )
        await node.apply_state(shaped(node, TX, ruled(node, "web", Level.L1, rules)))
        remote = node.rig.remote
        assert remote is not None
        for port, count in ((5001, 20), (5002, 30)):
            node.rig.pod("web").call(few, remote.address, port, TX, count)
        packets = await sent(node, TX)
    assert packets == {"web tx 1": 20, "web": 30}


@contextlib.contextmanager
def host_pod(node: ShapedNode) -> Iterator[HostPod]:
    try:
        place = HostPod("agent", node.rig.node)
    except Unsupported as problem:
        pytest.skip(str(problem))
    try:
        yield place
    finally:
        place.remove()


async def test_a_host_network_pod_has_its_egress_rules() -> None:
    """Its packets have the node's address. They are classified by cgroup, and the rules follow that class."""
    with shaped_node("web") as node, host_pod(node) as place:
        rules = on(TX, Rule(matches=(ports(5001),), maximum_bps=9 * M), Rule(matches=(ports(5002),), dscp=10))
        agent = replace(
            states.pod("ns/agent", Level.L1, rules=rules, cgroup=place.path, host_network=True),
            cgroup_id=place.cgroup.stat().st_ino,
        )
        await node.apply_state(shaped(node, TX, agent))
        wire = node.rig.wire
        with udp_sink(wire, wire.address, 5002) as marked:
            for port, count in ((5001, 20), (5002, 30), (5003, 10)):
                place.fork(few, wire.address, port, TX, count).result()
            assert traffic_class(marked) >> 2 == 10
        assert await sent(node, TX) == {"agent tx 0": 20, "agent": 40}


# ---------------------------------------------------------------- what changes, and what comes back


@pytest.mark.serial
@pytest.mark.parametrize("direction", [TX, RX])
@pytest.mark.real_clock
async def test_adding_the_first_rule_and_removing_the_last_loses_no_packet(direction: Direction) -> None:
    with shaped_node("web") as node:
        rule = Rule(matches=(ports(5001),), maximum_bps=9 * M)
        plain, with_rule = (ruled(node, "web", Level.L1, on(direction, *some)) for some in ((), (rule,)))
        await node.apply_state(shaped(node, direction, plain))
        source, address = ends(node, "web", direction)
        place = node.rig.wire if direction is TX else node.rig.pod("web")
        with udp_sink(place, address, 7011) as sink:
            sink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
            flood = source.fork(numbered, address, 1200)
            for pod in (with_rule, plain, with_rule, plain):
                pause(0.1)
                await node.apply_state(shaped(node, direction, pod))
            flood.result()
            got = take(sink)
        left = [minor for minor in node.classes(direction) if handles.is_pod_minor(minor)]
        assert left == [await node.minor("web")]
    assert sorted(got) == list(range(1200))


def numbered(address: str, count: int) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for number in range(count):
            sender.sendto(number.to_bytes(4, "big") + bytes(400), (address, 7011))
            time.sleep(0.0005)


def take(sink: socket.socket) -> list[int]:
    got = []
    sink.settimeout(0.5)
    with contextlib.suppress(TimeoutError):
        while True:
            got.append(int.from_bytes(sink.recv(2048)[:4], "big"))
    return got


BOTH = PerDirection(
    tx=(Rule(matches=(ports(5001),), maximum_bps=9 * M), Rule(matches=ANYTHING, dscp=10)),
    rx=(Rule(matches=(ports(5002),), level=Level.L0),),
)


async def test_a_restart_writes_nothing_and_keeps_every_classid() -> None:
    with shaped_node("web", "db") as node:
        desired = node.both(ruled(node, "web", Level.L1, BOTH), ruled(node, "db", Level.L2, BOTH))
        await node.apply_state(desired)
        before = await leaves(node)
        restarted = make_backend(node.rig.node, node.state)
        assert not restarted.plan(desired, await restarted.observe())
        assert restarted.writes == 0
        restarted.close_sync()
        assert await leaves(node) == before
        assert set(before) == {f"{name}{part}" for name in ("web", "db") for part in ("", " tx 0", " rx 0")}


DRIFTS = {
    "flushed": "flush chain inet netqos {chain}",
    "one more rule": "insert rule inet netqos {chain} udp dport 53 drop",
    "no jump": "delete element inet netqos rules {{ {leaf} }}",
    "jump to another chain": "add chain inet netqos r1fffrx\ndelete element inet netqos rules {{ {leaf} }}\n"
    "add element inet netqos rules {{ {leaf} : jump r1fffrx }}",
    "a foreign chain": "add chain inet netqos r1fffrx\nadd rule inet netqos r1fffrx drop",
    "foreign rules, set and chain": "add set inet netqos x {{ type ipv4_addr; }}\nadd chain inet netqos y\n"
    "insert rule inet netqos {chain} ip daddr @x jump y",
    "all of the table": "flush table inet netqos",
    "the table": "delete table inet netqos",
}


@pytest.mark.parametrize("drift", DRIFTS)
async def test_drift_in_the_rules_is_repaired(drift: str) -> None:
    with shaped_node("web") as node:
        await node.apply_state(node.both(ruled(node, "web", Level.L1, BOTH)))
        before = (await node.backend.observe()).specs
        leaf = await node.minor("web")
        chain = keys.chain_name(RulesKey(TX, leaf))
        node.nft(DRIFTS[drift].format(chain=chain, leaf=handles.text(handles.class_id(leaf))))
        assert not await node.backend.is_untouched()
        for _ in range(2):
            assert (await node.repair()).ok
        assert (await node.backend.observe()).specs == before
        assert not node.backend.plan(node.desired, await node.backend.observe())


async def test_a_change_of_one_pod_writes_only_its_chain() -> None:
    with shaped_node("web", "db") as node:
        web, db = (ruled(node, name, Level.L1, BOTH) for name in ("web", "db"))
        await node.apply_state(node.both(web, db))
        more = replace(web, rules=replace(BOTH, tx=(*BOTH.tx, Rule(matches=(ports(5009),), dscp=20))))
        plan = await node.apply_state(node.both(more, db))
        chain = keys.chain_name(RulesKey(TX, await node.minor("web")))
        assert [operation.subject for operation in plan.operations] == [f"chain {chain}"]


@pytest.mark.parametrize("drift", DRIFTS)
async def test_a_foreign_change_before_the_read_back_is_detected(drift: str) -> None:
    with shaped_node("web", "db") as node:
        web, db = (ruled(node, name, Level.L1, BOTH) for name in ("web", "db"))
        await node.apply_state(node.both(web, db))
        await node.backend.observe()
        more = replace(web, rules=replace(BOTH, tx=(*BOTH.tx, Rule(matches=(ports(5009),), dscp=20))))
        plan = node.backend.plan(node.both(more, db), await node.backend.observe())
        assert (await node.backend.apply(plan)).ok
        leaf = next(int(operation.subject[7:-2], 16) for operation in plan.operations)
        chain = keys.chain_name(RulesKey(TX, leaf))
        node.nft(DRIFTS[drift].format(chain=chain, leaf=handles.text(handles.class_id(leaf))))
        fresh = make_backend(node.rig.node)
        assert (await node.backend.observe()).specs == (await fresh.observe()).specs
        fresh.close_sync()
        assert node.backend.plan(node.both(more, db), await node.backend.observe())


async def test_everything_is_deleted_with_the_pod() -> None:
    with shaped_node("web", "db") as node:
        db = node.pod("db", Level.L2)
        await node.apply_state(node.both(db))
        before = (await node.backend.observe()).specs
        await node.apply_state(node.both(db, ruled(node, "web", Level.L1, BOTH)))
        assert any(isinstance(spec, RulesSpec) for spec in (await node.backend.observe()).specs.values())
        await node.apply_state(node.both(db))
        assert (await node.backend.observe()).specs == before


LONG = ports(5101, 5103, 5105, (5110, 5119), 5121, 5123)


def sets(node: ShapedNode) -> int:
    return len(re.findall(f"set {handles.SET_NAME}", node.rig.node.run(["nft", "list", "sets"]).stdout))


@pytest.mark.parametrize("direction", [TX, RX])
async def test_long_lists_become_shared_sets(direction: Direction) -> None:
    with shaped_node("web", "db") as node:
        near = str(ip_interface(f"{node.rig.wire.address}/24").network)
        here = IpMatch(networks=(near, "172.16.0.0/12", "192.168.0.0/16", "fd00::/8"))
        rules = on(
            direction, Rule(matches=(here, LONG), maximum_bps=7 * M), Rule(matches=(LONG,), maximum_bps=M)
        )
        before = (await node.backend.observe()).specs
        pods = [ruled(node, name, Level.L1, rules) for name in ("web", "db")]
        await node.apply_state(node.both(*pods))
        assert sets(node) == 3  # three networks, two protocols, the ports
        matching, others = (5101, 5115, 5123), (5102, 5120, 80)
        for remote in (*matching, *others):
            burst(node, "web", direction, remote=remote, count=10)
        counted = await sent(node, direction)
        assert (counted["web"], counted[f"web {direction.value} 0"]) == (30, 30)
        one_set = re.search(handles.SET_NAME, node.rig.node.run(["nft", "list", "sets"]).stdout)[0]
        with pytest.raises(CommandFailed):
            node.nft(f"flush set inet netqos {one_set}")
        restarted = make_backend(node.rig.node)
        assert not restarted.plan(node.desired, await restarted.observe())
        restarted.close_sync()
        await node.apply_state(node.both(pods[0], replace(pods[1], rules=on(direction))))
        assert sets(node) == 3
        await node.apply_state(node.both(*(replace(pod, rules=on(direction)) for pod in pods)))
        assert sets(node) == 0
        await node.apply_state(NOTHING)
        assert (await node.backend.observe()).specs == before


async def test_the_rule_lookup_exists_only_if_there_are_rules() -> None:
    def goto_count() -> int:
        return node.rig.node.run(["nft", "list", "table", "inet", "netqos"]).stdout.count("goto lead")

    with shaped_node("web") as node:
        for _ in range(2):
            await node.apply_state(node.both(node.pod("web", Level.L1)))
            assert goto_count() == 0
            await node.apply_state(node.both(ruled(node, "web", Level.L1, BOTH)))
            assert goto_count() == 3
            for direction in Direction:
                burst(node, "web", direction, remote=5001, count=20)
        assert not node.backend.plan(node.desired, await node.backend.observe())

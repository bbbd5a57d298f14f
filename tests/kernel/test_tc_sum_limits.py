"""With the tc backend, egress limits hold for the sum of two uplinks, and cost a pod that uses one of them nothing."""

import contextlib
import socket
from dataclasses import replace

import pytest

from netqos.model.desired import NOTHING, SharedLimit
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.rules import PortMatch, PortRange, Rule
from netqos.rig.buffered import BulkFlows
from netqos.rig.meter import Meter, Source, udp_framing
from netqos.rig.networks import OUTSIDE, SECOND_WIRE
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, UdpFlood
from netqos.testing import states
from netqos.testing.states import M
from netqos_tc.model import handles
from testbed.bpf.node import ifindex
from testbed.namespaces.eks_node import add_second_nic
from testbed.namespaces.tc_node import shaped_node
from testbed.rates import GSO_BYTES, about, assert_rates, at_least
from testbed.waiting import wait_until

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact", "tbf")

LIMIT_BPS = 8 * M
PORT = 5300
CAPPED = Rule(matches=(PortMatch(ranges=(PortRange(low=PORT, high=PORT),)),), maximum_bps=LIMIT_BPS)
SHARED = SharedLimit(namespace="ns", level=Level.L1, bps=PerDirection(tx=LIMIT_BPS, rx=None))
LIMITS = {
    "pod": {"limits_bps": PerDirection(tx=LIMIT_BPS, rx=None)},
    "rule": {"rules": PerDirection(tx=(CAPPED,), rx=())},
    "shared": {"shared_limit": SHARED},
}


@pytest.fixture
def node():
    with shaped_node("a", "b") as node:
        add_second_nic(node.rig)
        yield node


async def apply(node, **limits):
    await node.backend.probe()
    second = states.uplink("up1", index=ifindex(node.rig.node, "up1"), tx_bps=100 * M, rx_bps=None)
    state = node.node(*(replace(node.pod(name), **limits) for name in node.rig.pods))
    return await node.apply_state(replace(state, uplinks=(*state.uplinks, second)))


def peers(node):
    """Return an address behind each uplink."""
    return node.rig.wire.address, SECOND_WIRE.host(OUTSIDE, 4)


@contextlib.contextmanager
def flooding(node, name, address, receiver=None):
    with (receiver or node.rig.wire).entered():
        sink = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    flood = UdpFlood(node.rig.pod(name), (address, PORT), Datagrams(rate_bps=3 * LIMIT_BPS, segments=1))
    with sink:
        sink.bind((address, PORT))
        flood.start()
        try:
            yield
        finally:
            flood.stop()


def udp_from(node, name, **place):
    return Source(address=node.rig.pod(name).address, framing=udp_framing(UDP_PAYLOAD), **place)


@pytest.mark.serial
@pytest.mark.parametrize(("kind", "senders"), [("pod", "aa"), ("rule", "aa"), ("shared", "ab")])
async def test_floods_through_two_uplinks_share_one_limit(node, kind, senders):
    assert not (await apply(node, **LIMITS[kind])).findings
    first, second = peers(node)
    with (
        flooding(node, senders[0], first),
        flooding(node, senders[1], second),
        Meter(node.rig.wire, {name: udp_from(node, name) for name in "ab"}) as meter,
    ):
        assert_rates(meter, {("a", "b"): about(LIMIT_BPS)}, within_s=15)


@pytest.mark.serial
async def test_tcp_through_two_uplinks_gets_the_limit_once(node):
    await apply(node, **LIMITS["pod"])
    with BulkFlows() as flows:
        ports = tuple(
            flows.open(node.rig.pod("a"), node.rig.wire, address, streams=2) for address in peers(node)
        )
        flows.start()
        expected = about(LIMIT_BPS, burst_bytes=4 * GSO_BYTES)
        assert_rates(flows.received, {ports: expected}, settle_s=3, windows=1, window_s=5)


async def test_tcp_through_one_uplink_loses_no_packet_to_the_policer(node):
    await apply(node, **LIMITS["pod"])
    with BulkFlows() as flows:
        port = flows.open(node.rig.pod("a"), node.rig.wire, node.rig.wire.address, streams=2)
        flows.start()
        wait_until(lambda: flows.received()[port] > 3 * LIMIT_BPS / 8)
    table = node.rig.node.run(["nft", "list", "table", "inet", "netqos"]).stdout
    policers = [line for line in table.splitlines() if "update @sums" in line]
    assert len(policers) == 2
    assert all("counter packets 0 " in line for line in policers)


@pytest.mark.serial
async def test_traffic_within_the_node_stays_unlimited(node):
    await apply(node, **LIMITS["pod"])
    neighbour = node.rig.pod("b")
    with (
        flooding(node, "a", neighbour.address, neighbour),
        Meter(neighbour, {"local": udp_from(node, "a")}) as meter,
    ):
        assert_rates(meter, {"local": at_least(2 * LIMIT_BPS)}, settle_s=1.5)


@pytest.mark.serial
async def test_a_flood_above_a_rules_maximum_leaves_the_rest_of_the_limit_to_the_pod(node):
    low_maximum = PerDirection(tx=(replace(CAPPED, maximum_bps=M),), rx=())
    await apply(node, rules=low_maximum, **LIMITS["pod"])
    with flooding(node, "a", node.rig.wire.address), BulkFlows() as flows:
        port = flows.open(node.rig.pod("a"), node.rig.wire, node.rig.wire.address, streams=2)
        flows.start()
        assert_rates(flows.received, {port: at_least(0.9 * (LIMIT_BPS - M))}, settle_s=2, window_s=1)


@pytest.mark.serial
@pytest.mark.parametrize("has_trickle", [False, True], ids=["alone", "beside a trickle"])
async def test_a_flood_through_one_uplink_does_not_cut_off_a_pod_under_the_same_limit(node, has_trickle):
    await apply(node, **LIMITS["shared"])
    first, second = peers(node)
    with flooding(node, "a", first), BulkFlows() as flows, BulkFlows() as trickle:
        if has_trickle:
            trickle.open(node.rig.pod("b"), node.rig.wire, second, port=PORT)
            trickle.start_bursts(200, every_s=0.05)
        port = flows.open(node.rig.pod("b"), node.rig.wire, first, streams=2)
        flows.start()
        assert_rates(flows.received, {port: at_least(0.4 * LIMIT_BPS)}, settle_s=3, window_s=1)


@pytest.mark.serial
async def test_a_pods_own_limit_keeps_its_flood_from_using_up_a_shared_limit_on_two_uplinks(node):
    await apply(node, **LIMITS["shared"])
    flooder, other = node.desired.pods
    flooder = replace(flooder, limits_bps=PerDirection(tx=M, rx=None))
    await node.apply_state(replace(node.desired, pods=(flooder, other)))
    first, second = peers(node)
    with flooding(node, "a", first), BulkFlows() as flows:
        port = flows.open(node.rig.pod("b"), node.rig.wire, second, streams=2)
        flows.start()
        assert_rates(flows.received, {port: at_least(0.6 * LIMIT_BPS)}, settle_s=3, windows=1, window_s=4)


async def test_policers_report_their_drops_follow_the_uplinks_and_leave_nothing(node):
    async def drops():
        counters = (await node.backend.counters())[states.pod_uid("ns/a")]
        return sum(leaf.limit_hits for leaf in counters if leaf.direction is Direction.TX)

    await apply(node, **LIMITS["pod"])
    assert not await node.apply_state(node.desired)
    first, second = peers(node)
    with flooding(node, "a", first), flooding(node, "a", second):
        wait_until(lambda: node.classes()[handles.DROP].counters.drops)
    assert await drops()

    await node.apply_state(replace(node.desired, uplinks=node.desired.uplinks[:1]))
    assert "@sums" not in node.rig.node.run(["nft", "list", "ruleset"]).stdout
    await node.apply_state(NOTHING)
    assert not node.rig.node.run(["nft", "list", "ruleset"]).stdout

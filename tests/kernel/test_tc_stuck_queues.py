"""The tc backend never leaves a queue that holds packets and does not send, whatever the cause."""

import json
import socket
from dataclasses import replace

import pytest

from netqos.model.levels import Direction
from netqos.rig.devices import batch
from netqos.testing import states
from netqos.testing.clock import FakeClock
from netqos.testing.states import M
from netqos_tc.model import handles
from netqos_tc.stuck_queues import POLL_S, STUCK_S
from testbed.namespaces import tc_host
from testbed.namespaces.tc_node import WIRE_PORT, id_of, shaped_node
from testbed.waiting import wait_until

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact", "tbf")

TX, RX = Direction
JUMBO_PAYLOAD = 8900
JUMBO_MTU = 9000


@pytest.fixture
def clock(monkeypatch):
    """Give the backend a clock that only the test advances. The kernel's queues keep the real one."""
    clock, make_context = FakeClock(), tc_host.make_context
    monkeypatch.setattr(
        tc_host,
        "make_context",
        lambda *arguments: replace(make_context(*arguments), monotonic=clock.monotonic),
    )
    return clock


@pytest.fixture
def node(clock):
    with shaped_node("web") as node:
        set_mtu(node, JUMBO_MTU)
        yield node


def set_mtu(node, mtu):
    web = node.rig.pod("web")
    batch(node.rig.node, [f"link set {device} mtu {mtu}" for device in (node.rig.uplink, web.link)])
    batch(node.rig.wire, [f"link set wire0 mtu {mtu}"])
    batch(web, [f"link set eth0 mtu {mtu}"])


def limited(node, limit_bps, *, mtu=JUMBO_MTU, within_node=False, burst_bytes=None):
    pod = states.pod(
        "ns/web", addresses=node.rig.addresses("web"), tx_bps=limit_bps, rx_bps=limit_bps, cgroup=None
    )
    pod = replace(pod, burst_bytes=replace(pod.burst_bytes, tx=burst_bytes, rx=burst_bytes))
    state = node.both(pod)
    return replace(state, uplinks=(replace(state.uplinks[0], mtu=mtu),), limits_within_node=within_node)


def send_at_once(address, count, size):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.setblocking(False)
        for _ in range(count):
            sender.sendto(bytes(size), (address, WIRE_PORT))


class Queue:
    """One of the pod's queues, with the path of the packets that wait in it."""

    def __init__(self, node, minor, direction, *, is_limiter):
        rig, web = node.rig, node.rig.pod("web")
        self._node = node
        other_end = rig.node if is_limiter else rig.wire
        self._sender, self._receiver = (web, other_end) if direction is TX else (other_end, web)
        if is_limiter:
            with rig.node.entered():
                ifb = handles.limiter_ifb_name(socket.if_nametoindex(web.link))
            self.place = ["dev", ifb if direction is TX else web.link, "root"]
        elif direction is TX:
            self.place = ["dev", rig.uplink, "parent", id_of(minor)]
        else:
            self.place = ["dev", handles.IFB_NAME, "parent", handles.text(handles.KINDS.rx.class_id(minor))]

    @property
    def qdisc(self):
        return json.loads(self._node.tc("-json", "-statistics", "qdisc", "show", *self.place))[0]

    def send(self, count, size):
        self._sender.call(send_at_once, self._receiver.address, count, size)

    def assert_sends(self):
        wait_until(lambda: not self.qdisc["qlen"], timeout_s=20)
        sent_packets = self.qdisc["packets"]
        self.send(1, 100)
        wait_until(lambda: self.qdisc["packets"] > sent_packets)


async def poll_for(node, clock, duration_s):
    """Return whether a drift check asks for a plan within this time, as counted from the first poll."""
    for _ in range(int(duration_s / POLL_S) + 2):
        clock.advance(POLL_S)
        if not await node.backend.is_untouched():
            return True
    return False


async def settle(node, clock, desired):
    await node.backend.probe()
    await node.apply_state(desired)
    clock.advance(10)  # the pod's device is no longer new
    await node.apply_state(desired)
    await node.apply_state(desired)


each_direction = pytest.mark.parametrize("direction", Direction)
each_kind = pytest.mark.parametrize("is_limiter", [False, True], ids=["leaf", "limiter"])


@each_direction
@each_kind
async def test_a_queue_goes_on_when_the_mtu_falls_below_a_waiting_frame(node, clock, direction, is_limiter):
    await settle(node, clock, limited(node, 20_000, within_node=is_limiter))
    queue = Queue(node, await node.minor("web"), direction, is_limiter=is_limiter)
    queue.send(6, JUMBO_PAYLOAD)
    assert queue.qdisc["qlen"]

    set_mtu(node, 1500)
    await node.apply_state(limited(node, M, mtu=1500, within_node=is_limiter))

    queue.assert_sends()


@each_direction
async def test_a_limiter_goes_on_when_its_bucket_shrinks_below_a_waiting_gso_packet(node, clock, direction):
    def send_gso(address):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
            sender.setsockopt(socket.IPPROTO_UDP, 103, 1400)  # UDP_SEGMENT
            for _ in range(3):
                sender.sendto(bytes(56_000), (address, WIRE_PORT))

    await settle(node, clock, limited(node, 120_000, within_node=True, burst_bytes=60_000))
    queue = Queue(node, 0, direction, is_limiter=True)
    web = node.rig.pod("web")
    sender, receiver = (web, node.rig.node) if direction is TX else (node.rig.node, web)
    sender.call(send_gso, receiver.address)
    assert queue.qdisc["backlog"] > 56_000

    await node.apply_state(limited(node, 5 * M, within_node=True))

    queue.assert_sends()


@each_direction
@each_kind
async def test_a_stuck_queue_with_the_right_parameters_is_replaced(
    node, clock, monkeypatch, *, direction, is_limiter
):
    await settle(node, clock, limited(node, 20_000, within_node=is_limiter))
    queue = Queue(node, await node.minor("web"), direction, is_limiter=is_limiter)
    queue.send(6, JUMBO_PAYLOAD)
    set_mtu(node, 1500)
    with monkeypatch.context() as in_place:
        in_place.setattr("netqos_tc.kernel.tc.leaf_qdiscs._changes_in_place", lambda *_: True)
        in_place.setattr("netqos_tc.kernel.tc.limiters._needs_new_tbf", lambda *_: False)
        await settle(node, clock, limited(node, M, mtu=1500, within_node=is_limiter))
    assert queue.qdisc["qlen"]

    assert await poll_for(node, clock, STUCK_S + 5)
    (repair,) = node.backend.plan(node.desired, await node.backend.observe()).operations
    assert repair.is_repair
    assert repair.concerns == ("pod ns/web",)
    await node.repair()

    queue.assert_sends()
    assert not await node.apply_state(node.desired)


@each_direction
@each_kind
async def test_a_queue_that_waits_for_its_low_limit_is_left_alone(node, clock, direction, is_limiter):
    """A jumbo frame takes 36 s at this limit, which is longer than a tbf's bucket can be as a time."""
    await settle(node, clock, limited(node, 2000, within_node=is_limiter))
    queue = Queue(node, await node.minor("web"), direction, is_limiter=is_limiter)
    queue.send(6, JUMBO_PAYLOAD)
    assert queue.qdisc["qlen"]

    await poll_for(node, clock, 2 * STUCK_S)

    assert not await node.apply_state(node.desired)
    assert queue.qdisc["qlen"]


async def test_a_leaf_does_not_pay_off_the_debt_of_a_ceiling_that_another_process_set(node, clock):
    await settle(node, clock, limited(node, 10 * M))
    minor = await node.minor("web")
    queue = Queue(node, minor, TX, is_limiter=False)
    parent = id_of(handles.LEVELS[node.desired.pods[0].level])
    node.tc(
        *f"class change dev up0 parent {parent} classid {id_of(minor)} htb rate 1kbit burst 1 cburst 1".split()
    )
    queue.send(4, JUMBO_PAYLOAD)
    await node.repair()
    await node.apply_state(node.desired)
    assert queue.qdisc["qlen"]

    assert await poll_for(node, clock, STUCK_S + 1)
    await node.repair()

    queue.assert_sends()

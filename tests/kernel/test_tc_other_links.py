"""Packets that cross no uplink reach the pods without being charged to the total."""

import re
from collections import Counter
from contextlib import closing
from dataclasses import replace

import pytest

from netqos.linux import netlink
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.traffic import DEVICE_WINDOW_S, Unit
from netqos.rig.devices import batch
from netqos.rig.networks import NETWORKS
from netqos.testing.harness import expect_settled
from netqos.testing.states import M
from netqos_tc.kernel.other_nic_queues import OtherNicQueues
from netqos_tc.model import handles
from testbed.namespaces.eks_node import add_second_nic
from testbed.namespaces.ordinary_node import add_private_nic
from testbed.namespaces.tc_node import send, shaped_node
from testbed.waiting import pause, wait_until

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact")

COUNT = 10


def limited(node, name, limit_bps=10 * M):
    return replace(node.pod(name), limits_bps=PerDirection(tx=None, rx=limit_bps))


def assert_only_in(node, minor, sender, receiver):
    before = Counter(node.packets(Direction.RX))
    for address in (receiver.address, receiver.address6):
        sender.call(send, address, COUNT)

    def grown():
        return Counter(node.packets(Direction.RX)) - before

    wait_until(lambda: grown()[minor] + grown()[handles.TOTAL] >= 2 * COUNT)
    assert grown()[handles.TOTAL] == 0


async def test_the_limits_follow_a_nic_that_comes_and_goes():
    with shaped_node("web") as node:
        desired = node.both(limited(node, "web"))
        await node.apply_state(desired)
        await expect_settled(node.backend, desired)
        original = node.classes(Direction.RX).keys()
        add_private_nic(node.rig, ("web",))
        added = await node.apply_state(desired)
        assert_only_in(node, handles.OTHER_NICS, node.rig.wire, node.rig.pod("web"))
        assert not (await node.apply_state(desired)).operations
        batch(node.rig.node, ["link del up1"])
        removed = await node.apply_state(desired)
        assert node.classes(Direction.RX).keys() == original
        assert not any(operation.is_repair for operation in (*added.operations, *removed.operations))


@pytest.mark.parametrize(
    "host_ingress", [None, pytest.param(Level.L1, marks=pytest.mark.kernel("nft-egress"))]
)
async def test_a_queue_that_drains_for_another_nic_is_not_host_traffic(host_ingress):
    with shaped_node("web", "db") as node:
        add_private_nic(node.rig, ("web",))
        desired = replace(node.both(node.pod("db")), host_ingress=host_ingress)
        await node.apply_state(desired)
        wire, web = node.rig.wire, node.rig.pod("web")

        def queued_bytes():
            return node.classes(Direction.RX)[handles.OTHER_NIC_LEAVES[0]].counters.backlog_bytes

        with closing(node.backend.fast_path()) as path:

            def offered_bytes():
                pause(DEVICE_WINDOW_S)
                return path.sample([Unit(Direction.RX, handles.IFB_NAME)])[0].offered_bytes

            # The loop keeps its fast path when a pod starts.
            await node.apply_state(replace(desired, pods=(*desired.pods, limited(node, "web", M // 25))))
            while queued_bytes() < 3 * 1042:  # the queue can drain while a busy machine takes the reading
                wire.call(send, web.address, 40, size=1000)
                before = offered_bytes()
            wait_until(lambda: not queued_bytes())
            wire.call(send, node.rig.pod("db").address, 50, size=1000)
            assert offered_bytes() - before == pytest.approx(50 * 1042, abs=1042)


async def test_the_backlog_is_found_among_the_maximum_number_of_leaves():
    """The kernel has only the last of them, as when a plan is not yet applied."""
    with shaped_node("web") as node:
        add_private_nic(node.rig, ("web",))
        await node.apply_state(node.both(limited(node, "web", M // 25)))
        with node.rig.node.entered():
            sock = netlink.open_socket()
        with sock:
            queues = OtherNicQueues(sock, lambda: tuple(reversed(handles.OTHER_NIC_LEAVES)))

            def has_backlog():
                node.rig.wire.call(send, node.rig.pod("web").address, 40, size=1000)
                queues.read_backlog()
                return queues.backlog_bytes > 0

            wait_until(has_backlog)


def with_packet_rate(node, name):
    return replace(node.pod(name), packet_rates=PerDirection(tx=None, rx=1000))


async def test_a_packet_rate_allows_the_frames_that_the_nic_and_the_pod_can_carry():
    with shaped_node("plain", "jumbo") as node:
        add_private_nic(node.rig, ("plain",), jumbo_pods=("jumbo",))
        await node.apply_state(node.both(*(with_packet_rate(node, name) for name in node.rig.pods)))
        shown = node.rig.node.run(["tc", "class", "show", "dev", handles.IFB_NAME]).stdout
        ceilings_kbit = re.findall(r"parent 4e52:f .* ceil (\d+)Kbit", shown)
        assert sorted(map(int, ceilings_kbit)) == [8 * 1518, 8 * 9018]


@pytest.mark.kernel("macvlan")
async def test_an_incomplete_pod_list_lifts_no_limit():
    """The NIC is a macvlan device, because only a complete pod list shows that a veth is no pod's."""
    with shaped_node("web") as node:

        async def table_after(state):
            await node.apply_state(state)
            return node.rig.node.run(["nft", "--terse", "list", "table", "inet", handles.TABLE]).stdout

        listed = node.both(with_packet_rate(node, "web"))
        unlisted = replace(listed, pods=(), complete=False, is_policy_known=True)
        without_nic = await table_after(listed)
        batch(node.rig.wire, [f"link add nic link wire0 netns {node.rig.node.path} type macvlan"])
        batch(node.rig.node, ["link set nic up", "addr add 198.19.0.2/24 dev nic"])
        assert await table_after(unlisted) == without_nic
        with_nic = await table_after(listed)
        assert "keep d" in with_nic
        assert await table_after(unlisted) == with_nic


@pytest.mark.kernel("bridge", "vxlan")
async def test_an_overlay_on_another_nic_is_not_charged():
    with shaped_node("web", network=NETWORKS["vxlan"]) as node:
        add_second_nic(node.rig)
        desired = node.both(limited(node, "web"))
        index = int(node.rig.node.run(["ip", "-o", "link", "show", "up1"]).stdout.partition(":")[0])
        await node.apply_state(
            replace(desired, uplinks=(replace(desired.uplinks[0], name="up1", index=index),))
        )
        assert_only_in(node, handles.OTHER_NICS, node.rig.remote, node.rig.pod("web"))


@pytest.mark.kernel("bridge", "br-netfilter")
async def test_an_unmanaged_container_on_a_bridge_is_not_charged():
    with shaped_node("web", "container", network=NETWORKS["bridge-masquerade"]) as node:
        await node.apply_state(node.both(node.pod("web")))
        assert_only_in(node, handles.LOCAL, node.rig.pod("container"), node.rig.pod("web"))

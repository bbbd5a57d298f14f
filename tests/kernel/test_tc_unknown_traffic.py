"""Traffic of unknown or forged addresses goes to the unknown leaf of L1, never to L0 or to another pod."""

from __future__ import annotations

from collections import Counter

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.networks import NETWORKS
from netqos_tc.model import handles
from testbed.namespaces.tc_node import ShapedNode, send, shaped_node
from tests.kernel.forgery import COUNT, disable_rp_filter, forge, take_over

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact")

UNKNOWN, HOST, LOCAL = handles.UNKNOWN, handles.HOST, handles.LOCAL
RX = Direction.RX


def grown(node: ShapedNode, before: Counter[int], direction: Direction = Direction.TX) -> Counter[int]:
    packets = Counter(node.packets(direction)) - before
    return Counter({minor: count for minor, count in packets.items() if minor not in handles.INNER})


@pytest.mark.parametrize("network", ["routed", "routed-masquerade"])
async def test_a_forged_source_is_unknown(network: str) -> None:
    with shaped_node("web", "bulk", network=NETWORKS[network]) as node:
        disable_rp_filter(node)
        await node.apply_state(node.node(node.pod("web", Level.L0), node.pod("bulk", Level.L2)))
        victim, forger = node.rig.pod("web"), node.rig.pod("bulk")
        take_over(forger, "eth0", victim.address, victim.address6)
        web, before = await node.minor("web"), Counter(node.packets())
        forger.call(forge, victim.address, node.rig.wire.address)
        forger.call(forge, victim.address6, node.rig.wire.address6)
        packets = grown(node, before)
        assert packets[web] < 10  # ICMP errors for the forged packets
        assert packets[UNKNOWN] >= 2 * COUNT
        node.rig.pod("web").call(send, node.rig.wire.address, COUNT)
        assert grown(node, before)[web] >= COUNT


async def test_behind_one_bridge_a_forged_source_is_trusted_and_that_is_reported() -> None:
    with shaped_node("web", "bulk", network=NETWORKS["bridge"]) as node:
        disable_rp_filter(node)
        plan = await node.apply_state(node.node(node.pod("web", Level.L0), node.pod("bulk", Level.L2)))
        assert [(finding.code, finding.subject) for finding in plan.findings] == [
            ("source-not-verified", "cni0")
        ]
        web, before = await node.minor("web"), Counter(node.packets())
        take_over(node.rig.pod("bulk"), "eth0", node.rig.pod("web").address)
        node.rig.pod("bulk").call(forge, node.rig.pod("web").address, node.rig.wire.address)
        assert grown(node, before)[web] >= COUNT


async def test_an_external_packet_with_a_pods_source_stays_in_the_ingress_levels() -> None:
    with shaped_node("web", "bulk") as node:
        disable_rp_filter(node)
        await node.apply_state(node.both(node.pod("web", Level.L0), node.pod("bulk", Level.L2)))
        take_over(node.rig.wire, "lo", node.rig.pod("web").address)
        before = Counter(node.packets(RX))
        node.rig.wire.call(forge, node.rig.pod("web").address, node.rig.pod("bulk").address)
        packets = grown(node, before, RX)
        assert packets[await node.minor("bulk")] >= COUNT
        assert packets[LOCAL] < COUNT // 2


@pytest.mark.kernel("vxlan", "bridge")
async def test_an_unknown_pod_in_a_tunnel_is_not_the_host() -> None:
    """The outer packet has the node's own source address."""
    with shaped_node("web", "other", network=NETWORKS["vxlan"]) as node:
        await node.apply_state(node.node(node.pod("web", Level.L0)))
        remote = node.rig.remote
        assert remote is not None
        before = Counter(node.packets())
        node.rig.pod("other").call(send, remote.address, COUNT)
        node.rig.pod("web").call(send, remote.address, COUNT)
        packets = grown(node, before)
        assert packets[await node.minor("web")] >= COUNT
        assert packets[UNKNOWN] >= COUNT
        assert packets[HOST] < COUNT


@pytest.mark.parametrize("stolen", [0, handles.L0, handles.UNKNOWN, None])
async def test_an_ingress_classid_set_by_a_process_has_no_effect(
    stolen: int | None,
) -> None:
    """Tried on the host and in a pod. None stands for another pod's leaf."""
    with shaped_node("web", "bulk") as node:
        desired = node.both(node.pod("web", Level.L0), node.pod("bulk", Level.L2))
        await node.apply_state(desired)
        minor = await node.minor("web") if stolen is None else stolen
        priority = handles.KINDS.rx.class_id(minor)
        out, into = Counter(node.packets()), Counter(node.packets(RX))
        node.rig.node.call(send, node.rig.wire.address, COUNT, priority=priority)
        node.rig.node.call(send, node.rig.pod("bulk").address, COUNT, priority=priority)
        node.rig.pod("web").call(send, node.rig.pod("bulk").address6, COUNT, priority=priority)
        assert grown(node, out)[HOST] >= COUNT
        packets = grown(node, into, RX)
        assert packets.pop(LOCAL) >= 2 * COUNT
        assert sum(packets.values()) < 10
        shown = node.tc("qdisc", "show", "dev", handles.IFB_NAME, "root")
        assert "direct_packets_stat 0" in shown


async def test_an_element_without_its_class_uses_the_unknown_leaf() -> None:
    with shaped_node("web") as node:
        await node.apply_state(node.both(node.pod("web", Level.L0)))
        minor, web = await node.minor("web"), node.rig.pod("web")
        for device, major in (("up0", handles.MAJOR), (handles.IFB_NAME, handles.INGRESS_MAJOR)):
            node.tc("class", "del", "dev", device, "classid", f"{major:x}:{minor:x}")
        out, into = Counter(node.packets()), Counter(node.packets(RX))
        web.call(send, node.rig.wire.address, COUNT)
        assert grown(node, out)[UNKNOWN] >= COUNT
        node.rig.wire.call(send, web.address, COUNT)
        assert not grown(node, into, RX)[handles.L0]

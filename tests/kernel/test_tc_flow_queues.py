"""The default egress leaves on a kernel with fq_codel: how they are written, read back, repaired and counted."""

import json
import socket

import pytest

from netqos.linux.netlink import NetlinkSocket
from netqos.model.levels import Direction
from netqos.testing.harness import converge, expect_settled
from netqos_tc.kernel import token_debt
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey, QueueKey
from testbed.namespaces.tc_host import make_backend
from testbed.namespaces.tc_node import WIRE_PORT, id_of, send, shaped_node
from testbed.waiting import wait_until

pytestmark = pytest.mark.kernel(
    "veth", "htb", "tbf", "fq_codel", "u32", "nft-fib", "nft-socket", "ifb", "clsact"
)

M = 1_000_000


@pytest.fixture
async def node():
    with shaped_node("web") as shaped:
        await shaped.backend.probe()
        await shaped.apply_state(shaped.both(shaped.pod("web")))
        yield shaped


async def leaf_qdiscs(node):
    """Return the kinds and handles of the pod's egress qdisc and its child, as tc lists them."""
    listed = json.loads(node.tc("-json", "qdisc", "show", "dev", "up0"))
    by_parent = {qdisc.get("parent"): qdisc for qdisc in listed}
    leaf = by_parent[id_of(await node.minor("web"))]
    child = by_parent.get(f"{leaf['handle']}1")
    return {qdisc["kind"]: qdisc["handle"] for qdisc in (leaf, child) if qdisc}


async def assert_forwards(node):
    minor = await node.minor("web")
    before = node.packets().get(minor, 0)
    node.rig.pod("web").call(send, node.rig.wire.address, 10)
    wait_until(lambda: node.packets().get(minor, 0) >= before + 10)


async def test_fq_codel_is_below_the_tbf_only_where_packets_are_split(node):
    for limit_bps, total_bps, kinds in (
        (None, 1000 * M, ["fq_codel"]),
        (20 * M, 1000 * M, ["tbf", "fq_codel"]),
        (50 * M, 1000 * M, ["fq_codel"]),
        (None, 200 * M, ["tbf", "fq_codel"]),
    ):
        await node.apply_state(node.both(node.pod("web", tx_bps=limit_bps), total_bps=total_bps))
        await expect_settled(node.backend, node.desired)
        assert list(await leaf_qdiscs(node)) == kinds
        assert "fq_codel" not in node.tc("qdisc", "show", "dev", handles.IFB_NAME)
        await assert_forwards(node)


async def test_a_new_limit_keeps_both_qdiscs_and_so_their_packets(node):
    before = await leaf_qdiscs(node)
    await node.apply_state(node.both(node.pod("web", tx_bps=2 * M)))
    await expect_settled(node.backend, node.desired)
    assert await leaf_qdiscs(node) == before
    assert "fq_codel" in before


async def test_a_changed_or_deleted_child_is_repaired(node):
    for commands in (
        ["change {} fq_codel noecn"],
        ["del {}"],
        ["replace {} pfifo"],
        ["del {}", "add {} fq_codel"],
    ):
        place = f"dev up0 parent {(await leaf_qdiscs(node))['tbf']}1"
        for command in commands:
            node.tc("qdisc", *command.format(place).split())
        assert not await node.backend.is_untouched()
        assert (await node.repair()).applied == 1
        await expect_settled(node.backend, node.desired)
        await assert_forwards(node)


async def test_an_explicit_bfifo_removes_the_flow_queues(node):
    assert "fq_codel" in await leaf_qdiscs(node)
    backend = make_backend(node.rig.node, node.state, {"queue": "bfifo"})
    try:
        await backend.probe()
        await converge(backend, node.desired)
        await expect_settled(backend, node.desired)
    finally:
        await backend.close()
    assert "fq_codel" not in node.tc("qdisc", "show")
    await assert_forwards(node)


async def test_clearing_a_token_debt_restores_the_child(node, monkeypatch):
    monkeypatch.setattr(token_debt, "_TOLERATED_DEBT", -(2**40))  # every leaf is in debt
    minor = await node.minor("web")
    queue = (await node.backend.observe()).specs[QueueKey(node.ifindex, minor)]
    before = await leaf_qdiscs(node)
    with node.rig.node.entered():
        route = NetlinkSocket.route()
    try:
        assert not await token_debt.clear(route, {ClassKey(node.ifindex, minor): queue})
    finally:
        route.close()
    assert (await leaf_qdiscs(node))["fq_codel"] != before["fq_codel"]
    await expect_settled(node.backend, node.desired)


def flood(address, count):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for _ in range(count):
            sender.sendto(bytes(1400), (address, WIRE_PORT))


@pytest.mark.parametrize("limit_bps", [5 * M, 30 * M], ids=["split", "whole"])
async def test_every_packet_of_a_flood_is_counted_as_sent_or_dropped(node, limit_bps):
    async def egress():
        (leaves,) = (await node.backend.counters()).values()
        return next(leaf for leaf in leaves if leaf.direction is Direction.TX)

    await node.apply_state(node.both(node.pod("web", tx_bps=limit_bps), total_bps=1000 * M))
    await expect_settled(node.backend, node.desired)
    for _ in range(2):
        before = await egress()
        node.rig.pod("web").call(flood, node.rig.wire.address, 3000)
        wait_until(lambda: node.root().backlog_packets == 0)
        after = await egress()
        assert after.drops > before.drops
        assert after.sent_packets - before.sent_packets + after.drops - before.drops == 3000

"""Queues on a real kernel: the IFB's own, and fq_codel if the kernel has it."""

from __future__ import annotations

import pytest

from netqos.model.levels import Direction, Level
from netqos_tc.model import handles
from testbed.namespaces.tc_node import id_of, send, shaped_node

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact")


async def test_the_ifb_has_its_queue_length_before_its_tree_exists() -> None:
    """HTB copies the length of its direct queue from the device once, at creation (htb_init)."""
    with shaped_node("web") as node:
        await node.apply_state(node.both(node.pod("web", Level.L0)))
        shown = node.tc("qdisc", "show", "dev", handles.IFB_NAME, "root")
        assert "direct_qlen 1000" in shown
        assert "qlen 1000" in node.rig.node.run(["ip", "link", "show", handles.IFB_NAME]).stdout


async def test_a_kernel_without_fq_codel_uses_bfifo_with_a_finding() -> None:
    with shaped_node("web", options={"queue": "fq_codel"}) as node:
        await node.backend.probe()
        plan = await node.apply_state(node.both(node.pod("web", Level.L0)))
        has = "fq_codel" in node.tc("qdisc", "show", "dev", "up0")
        assert ("no-fq-codel" in {finding.code for finding in plan.findings}) is not has
        assert not await node.apply_state(node.desired)


@pytest.mark.kernel("fq_codel")
async def test_fq_codel_forwards_reads_back_and_is_repaired() -> None:
    with shaped_node("web", options={"queue": {"kind": "fq_codel", "target": "7ms"}}) as node:
        await node.backend.probe()
        await node.apply_state(node.both(node.pod("web", Level.L0)))
        assert not await node.apply_state(node.desired)
        minor, web = await node.minor("web"), node.rig.pod("web")
        shown = node.tc("qdisc", "show", "dev", "up0", "parent", f"4e51:{minor:x}")
        assert "flows 64" in shown
        assert "ecn" in shown
        web.call(send, node.rig.wire.address, 50)
        node.rig.wire.call(send, web.address, 60)
        assert node.packets()[minor] >= 50
        assert node.packets(Direction.RX)[minor] >= 60
        for drift in ("target 90ms", "noecn"):
            node.tc("qdisc", "change", "dev", "up0", "parent", f"4e51:{minor:x}", "fq_codel", *drift.split())
            assert (await node.repair()).applied == 1
            assert node.tc("qdisc", "show", "dev", "up0", "parent", f"4e51:{minor:x}") == shown
        node.tc("qdisc", "replace", "dev", "up0", "parent", f"4e51:{minor:x}", "bfifo", "limit", "9000")
        assert (await node.repair()).applied == 1
        assert not await node.apply_state(node.desired)


async def test_the_classes_of_a_leaf_qdisc_are_not_mistaken_for_htb_classes() -> None:
    """fq_codel lists each active flow as a class with a hashed minor. Here such a class is created by hand."""
    with shaped_node("web") as node:
        await node.apply_state(node.both(node.pod("web", Level.L0)))
        minor = await node.minor("web")
        node.tc(*f"qdisc replace dev up0 parent {id_of(minor)} handle 7: htb".split())
        node.tc(*f"class add dev up0 parent 7: classid 7:{minor:x} htb rate 1mbit".split())
        before = await node.backend.observe()
        node.tc(*f"class del dev up0 classid 7:{minor:x}".split())
        assert (await node.backend.observe()).ours == before.ours

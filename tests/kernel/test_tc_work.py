"""The tc backend's work follows change: its dumps, plans and reads are counted."""

import socket
from dataclasses import replace

import pytest

from netqos.linux import netlink
from netqos.linux.traffic_control import tc, tc_requests
from netqos.model.levels import Level, PerLevel
from netqos.testing import states
from netqos.testing.clock import FakeClock
from netqos.testing.harness import converge
from netqos.testing.states import M
from netqos_tc import backend as backend_module
from netqos_tc.kernel import queue_drops
from netqos_tc.kernel.query import Query
from netqos_tc.kernel.reader import Reader
from netqos_tc.kernel.tc import htb
from netqos_tc.model import handles
from testbed.namespaces import tc_host
from testbed.namespaces.tc_node import send, shaped_node
from tests.calls import Calls

pytestmark = pytest.mark.kernel("veth", "htb", "tbf", "u32", "ifb", "nft", "nft-fib", "nft-socket")


@pytest.fixture
def clock(monkeypatch):
    clock, make_context = FakeClock(), tc_host.make_context
    monkeypatch.setattr(
        tc_host,
        "make_context",
        lambda *arguments: replace(make_context(*arguments), monotonic=clock.monotonic),
    )
    return clock


@pytest.fixture
async def node(clock):
    with shaped_node("web", "batch") as node:
        await node.apply_state(node.both(node.pod("web")))
        clock.advance(3)  # its devices are no longer new
        await node.apply_state(node.desired)
        yield node


@pytest.fixture
def work(node, monkeypatch):
    counts = Calls()
    counts.watch(monkeypatch, Reader, "inventory", "dumps")
    counts.watch(monkeypatch, backend_module, "make_plan", "plans")
    counts.watch(monkeypatch, queue_drops, "read", "queues", amount=lambda _route, parents: len(parents))
    return counts


async def reconcile(node, desired):
    """Plan, apply and plan again, as the agent does, and return the last plan."""
    await converge(node.backend, desired)
    return node.backend.plan(desired, await node.backend.observe())


async def assert_like_a_fresh_start(node, desired, plan):
    fresh = tc_host.make_backend(node.rig.node, node.state)
    try:
        cached, observed = await node.backend.observe(), await fresh.observe()
        assert (cached.specs, cached.hooks, cached.roots) == (observed.specs, observed.hooks, observed.roots)
        assert plan == node.backend.plan(desired, cached)
    finally:
        fresh.close_sync()


async def test_one_pods_change_takes_one_plan_and_no_dump(node, clock, work):
    web = node.pod("web")
    link = node.rig.add_pod("new").link
    clock.advance(3)
    steps = [
        ((web, node.pod("new")), None),
        ((web, node.pod("new", tx_bps=5 * M)), None),
        ((web, node.pod("new", Level.L2)), ["ip", "link", "set", link, "alias", "changed"]),
        ((web, node.pod("batch")), None),
        ((web,), ["ip", "link", "del", link]),
    ]
    for pods, command in steps:
        work.clear()
        if command:
            node.rig.node.run(command)
        desired = node.both(*pods)
        plan = await reconcile(node, desired)
        assert (work["plans"], work["dumps"], plan.operations) == (1, 0, ()), pods
        await assert_like_a_fresh_start(node, desired, plan)


async def test_what_happens_during_a_write_is_planned_for(node):
    desired = node.both(node.pod("web"), node.pod("batch"))
    await converge(node.backend, desired)
    filtering = f"filter add dev {node.rig.pod('batch').link} egress pref 5 protocol all u32 match u32 0 0"
    node.tc(*filtering.split())
    plan = node.backend.plan(desired, await node.backend.observe())
    assert "shared-hook" in {finding.code for finding in plan.findings}


async def test_the_finding_of_a_repair_ends_with_it(node):
    node.tc("class", "add", "dev", "up0", "parent", "4e51:1", "classid", "4e51:99", "htb", "rate", "1mbit")
    assert "foreign-in-our-tree" in {
        finding.code for finding in (await converge(node.backend, node.desired)).findings
    }
    plan = node.backend.plan(node.desired, await node.backend.observe())
    assert "foreign-in-our-tree" not in {finding.code for finding in plan.findings}


async def test_a_calm_node_is_dumped_once_a_minute(node, clock, work):
    for _ in range(400):
        clock.advance(0.3)
        assert await node.backend.is_untouched()
    assert work == {"dumps": 2}


async def test_a_foreign_read_is_no_change_but_a_write_after_it_is(node, work):
    leaf, pod_link = await node.minor("web"), node.rig.pod("web").link
    path = node.backend.fast_path()
    assert await node.backend.is_untouched()
    path.adjust(path.units[0], PerLevel(70 * M, 0, 0))
    path.close()
    with node.rig.node.entered():
        sock, pod_index = netlink.open_socket(), socket.if_nametoindex(pod_link)
    requests = [
        htb.get_root(node.ifindex),
        htb.get_class(node.ifindex, leaf),
        htb.get_class(node.ifindex, handles.L0),
        tc_requests.get_qdisc_at(node.ifindex, handles.class_id(leaf)),
        tc_requests.get_qdisc_at(pod_index, tc.CLSACT),
    ]
    with sock:
        assert len(Query(sock, requests).run()) == len(requests)
    assert await node.backend.is_untouched()
    assert not work
    node.tc("qdisc", "replace", "dev", "up0", "parent", f"4e51:{leaf:x}", "bfifo", "limit", "999")
    assert not await node.backend.is_untouched()


async def test_only_a_queue_that_may_have_filled_is_read(node, work):
    uid, wire = states.pod_uid("ns/web"), node.rig.wire.address
    await node.backend.counters()
    work.clear()
    node.rig.pod("web").call(send, wire, 10)
    light = (await node.backend.counters())[uid]
    assert sum(leaf.sent_packets for leaf in light) >= 10
    assert work["queues"] == 0
    node.rig.pod("web").call(send, wire, 100, size=1400)
    await node.backend.counters()
    assert 1 <= work["queues"] <= 2

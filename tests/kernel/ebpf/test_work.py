"""The ebpf backend's work follows change, and what it keeps between readings hides none."""

from contextlib import closing
from dataclasses import replace

import pytest

from netqos.linux import netlink
from netqos.linux.ebpf import tcx
from netqos.linux.traffic_control import tc, tc_requests
from netqos.testing.harness import converge
from netqos_ebpf import backend as backend_module
from netqos_ebpf import reader
from netqos_ebpf.kernel.pins import Pins
from tests.calls import Calls
from tests.kernel.ebpf.host import NODE, UPLINK, Host

pytestmark = pytest.mark.kernel("veth", "bpf")


@pytest.fixture
async def node():
    with closing(Host()) as host:
        host.tc("qdisc add dev wire0 root pfifo limit 10")
        backend = host.backend()
        await backend.probe()
        await converge(backend, NODE)
        await backend.observe()
        yield host, backend


@pytest.fixture
def work(node, monkeypatch):
    counts = Calls()
    counts.watch(monkeypatch, reader, "read")
    counts.watch(monkeypatch, Pins, "open")
    counts.watch(monkeypatch, backend_module, "make_layout")
    return counts


async def test_a_foreign_read_is_no_change(node, work):
    _host, backend = node
    with netlink.open_socket() as sock:
        sock.send(tc_requests.get_qdisc_at(UPLINK.index, tc.ROOT).frame(1))
        assert sock.recv(8192)
    assert await backend.is_untouched()
    assert not work


async def test_a_change_is_read_once_and_opens_no_known_pin(node, work):
    host, backend = node
    host.tc("qdisc change dev wire0 root pfifo limit 20")
    assert not await backend.is_untouched()
    observed = await backend.observe()
    assert work == {"read": 1}
    assert observed.specs == (await host.backend().observe()).specs


@pytest.mark.kernel("tcx")
async def test_a_link_that_was_detached_behind_its_pin_is_noticed(node):
    host, backend = node
    before = (await backend.observe()).specs
    links = list(Pins(host.root).managed("links"))
    with closing(Pins(host.root).open(links[0][0])) as link:
        tcx.detach(link)
    assert len(before.keys() - (await backend.observe()).specs.keys()) == 1


async def test_one_pods_change_takes_one_layout(node, work):
    host, backend = node
    # The last pod has lost its device, as between its sandbox's end and its deletion. Its route leads to the uplink.
    host.namespace.run(["ip", "route", "add", "10.99.0.0/16", "dev", "up0"])
    ending = (replace(NODE.pods[0], addresses=("10.99.0.1",)), *NODE.pods[1:])
    for pods in (NODE.pods[1:], NODE.pods, ending):
        desired = replace(NODE, pods=pods)
        work.clear()
        assert (await converge(backend, desired)).operations
        plan = backend.plan(desired, await backend.observe())
        assert (work["make_layout"], plan.operations) == (1, ())
        fresh = host.backend()
        await fresh.probe()
        assert plan == fresh.plan(desired, await fresh.observe())


async def test_what_happens_during_a_write_is_planned_for(node):
    host, backend = node
    desired = replace(NODE, pods=NODE.pods[1:])
    await converge(backend, desired)
    host.namespace.run(["ip", "route", "replace", "10.88.0.11", "dev", "pod10"])
    assert backend.plan(desired, await backend.observe()).operations


@pytest.mark.kernel("tcx")
@pytest.mark.parametrize("is_complete", [True, False])
@pytest.mark.parametrize("is_restarted", [False, True])
async def test_a_deleted_device_leaves_no_pin_even_if_nothing_else_changes(node, is_restarted, is_complete):
    """`cilium_net` has a program, but no entry in a map."""
    host, backend = node
    desired, before = replace(NODE, complete=is_complete), set(host.root.rglob("*"))
    host.namespace.run(["ip", "link", "add", "cilium_net", "type", "veth", "peer", "name", "other"])
    await converge(backend, desired)
    assert set(host.root.rglob("*")) > before
    host.namespace.run(["ip", "link", "delete", "cilium_net"])
    if is_restarted:
        backend = host.backend()
        await backend.probe()
    plan = await converge(backend, desired)
    assert set(host.root.rglob("*")) == before
    assert not any(operation.is_repair for operation in plan.operations)

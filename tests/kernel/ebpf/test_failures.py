"""Each failure of the ebpf backend gives a finding, and traffic keeps flowing."""

from __future__ import annotations

import contextlib
import functools
import os
import struct
from dataclasses import replace

import pytest

from netqos.model.desired import NOTHING
from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import private_bpffs
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.rig.probes import start_echo
from netqos.rig.processes import run_tool
from netqos.testing import states
from netqos.testing.harness import converge, expect_settled
from netqos_ebpf.backend import EbpfBackend
from netqos_ebpf.kernel.datapath import OBJECT_FILE, Datapath, verify
from netqos_ebpf.kernel.errors import MapFull, PinsUnreachable
from netqos_ebpf.kernel.hooks import has_tcx
from netqos_ebpf.kernel.values import UNKNOWN_SLOT, Program
from netqos_ebpf.plan.objects import HookKey
from netqos_ebpf.plan.slots import CAPACITY
from testbed.faults.bpf import ForeignProgram
from testbed.namespaces.tc_host import make_context

pytestmark = pytest.mark.kernel("veth", "bpf")


class Node:
    """A rig with the pod `web`, whose node the calling thread has entered."""

    def __init__(self, stack, network="routed"):
        self._stack = stack
        self.root = stack.enter_context(private_bpffs()) / "netqos"
        self.rig = stack.enter_context(Rig(pods=("web",), network=NETWORKS[network]))
        stack.enter_context(self.rig.node.entered())
        self.web = states.pod("prod/web", Level.L2, addresses=self.rig.addresses("web"), tx_bps=10**7)
        self.uplink = int(self.rig.node.run(["ip", "-o", "link", "show", "up0"]).stdout.split(":")[0])
        self.desired = states.node([self.web], uplinks=[states.uplink(index=self.uplink)])
        self._context = replace(make_context(), name="ebpf")

    async def start(self, **options):
        """Return a probed backend and its findings by code."""
        backend = EbpfBackend(replace(self._context, options={"pinPath": str(self.root), **options}))
        self._stack.callback(backend.close_sync)
        return backend, {finding.code: finding for finding in (await backend.probe()).findings}

    def flows(self):
        return start_echo(self.rig.pod("web"), self.rig.wire.address, count=3).result().lost == 0

    async def is_counted_once(self, backend):
        async def packets():
            return {
                counter.direction: counter.sent_packets
                for counter in (await backend.counters())[self.web.uid]
            }

        before = await packets()
        assert self.flows()
        return await packets() == {direction: before[direction] + 3 for direction in Direction}

    def filters(self):
        return self.rig.node.run(["tc", "filter", "show", "dev", "up0", "egress"]).stdout


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def node(stack):
    return Node(stack)


def codes(plan):
    return {(finding.code, finding.subject) for finding in plan.findings}


@pytest.mark.parametrize("network", ["routed-masquerade", "bridge", "vxlan-masquerade"])
async def test_a_pod_is_found_and_counted_once(stack, network):
    node = Node(stack, network)
    backend, _ = await node.start()
    await converge(backend, node.desired)
    assert await node.is_counted_once(backend)


async def test_without_bpffs_the_programs_run_unpinned_and_a_new_process_removes_them(node, tmp_path):
    for _restart in range(2):
        backend, findings = await node.start(pinPath=str(tmp_path / "netqos"))
        assert list(findings) == ["ebpf-no-bpffs"]
        await converge(backend, node.desired)
        await expect_settled(backend, node.desired)
        assert await node.is_counted_once(backend)
        await backend.close()
        assert node.filters().count("netqos_to_wire:") <= 1 <= node.filters().count("netqos_to_wire")
    await converge((await node.start(pinPath=str(tmp_path / "netqos")))[0], NOTHING)
    assert "clsact" not in node.rig.node.run(["tc", "qdisc", "show"]).stdout
    assert node.flows()


@pytest.mark.parametrize("folder", ["a.b", "a.b/netqos", "netqos/.a"])
async def test_a_dot_in_a_name_on_bpffs_is_reported_and_the_programs_run_unpinned(node, folder):
    backend, findings = await node.start(pinPath=str(node.root.parent / folder))
    assert list(findings) == ["ebpf-no-bpffs"]
    assert "dot in the name" in findings["ebpf-no-bpffs"].message
    assert "pinPath" in findings["ebpf-no-bpffs"].hint
    await converge(backend, node.desired)
    assert await node.is_counted_once(backend)
    await converge(backend, NOTHING)
    assert not node.filters()


async def test_a_dot_in_the_mount_point_of_bpffs_is_allowed(node, stack, tmp_path):
    mount_point = tmp_path / "a.b"
    mount_point.mkdir()
    run_tool(["mount", "-t", "bpf", "netqos", str(mount_point)])
    stack.callback(run_tool, ["umount", "--lazy", str(mount_point)])
    backend, findings = await node.start(pinPath=str(mount_point / "netqos"))
    await converge(backend, node.desired)
    assert (findings, (mount_point / "netqos").exists()) == ({}, True)


async def test_a_pin_path_that_gains_a_dot_leaves_the_programs_pinned(node):
    await converge((await node.start())[0], node.desired)
    backend, _ = await node.start(pinPath=f"{node.root}.new")
    assert ("ebpf-pin-path-kept", "backend ebpf") in codes(await converge(backend, node.desired))


async def test_a_changed_pin_path_waits_until_the_programs_are_removed(node):
    await converge((await node.start())[0], node.desired)
    other = node.root.with_name("other")
    backend, _ = await node.start(pinPath=str(other))
    plan = await converge(backend, node.desired)
    assert (plan.operations, other.exists()) == ((), False)
    assert ("ebpf-pin-path-kept", "backend ebpf") in codes(plan)
    assert await node.is_counted_once(backend)
    await converge(backend, NOTHING)
    await converge(backend, node.desired)
    assert (node.root.exists(), other.exists()) == (False, True)


async def test_attached_programs_whose_pins_are_hidden_are_reported(node):
    backend, _ = await node.start()
    await converge(backend, node.desired)
    await backend.close()
    run_tool(["mount", "-t", "tmpfs", "hidden", str(node.root.parent)])
    try:
        backend, findings = await node.start()
        if has_tcx():
            assert list(findings) == ["ebpf-pins-unreachable"]
            with pytest.raises(PinsUnreachable):
                await backend.observe()
        else:  # clsact filters can be removed without their pins
            assert list(findings) == ["ebpf-no-bpffs"]
    finally:
        run_tool(["umount", str(node.root.parent)])
    assert (await backend.probe()).available
    await expect_settled(backend, node.desired)


async def test_a_missing_folder_of_pod_namespaces_is_reported(node, tmp_path):
    backend, _ = await node.start(podNamespaces=str(tmp_path / "typo"))
    assert ("ebpf-no-pod-namespaces", "backend ebpf") in codes(await converge(backend, node.desired))
    assert await node.is_counted_once(backend)


async def test_a_verifier_refusal_makes_the_backend_unavailable(node, tmp_path, monkeypatch):
    # The first `exit` becomes `r0 = 0`, so a function runs off its end. Later matches can be in the object's metadata.
    broken = tmp_path / "broken.o"
    broken.write_bytes(OBJECT_FILE.read_bytes().replace(struct.pack("<Q", 0x95), struct.pack("<Q", 0xB7), 1))
    monkeypatch.setattr("netqos_ebpf.kernel.datapath.verify", functools.partial(verify, object_file=broken))
    _, findings = await node.start()
    assert list(findings) == ["ebpf-verifier-refused"]
    assert node.flows()


async def test_a_foreign_object_at_a_pin_path_is_reported_and_kept(node):
    foreign = node.root / "v1/maps/nq_slots"
    foreign.parent.mkdir(parents=True)
    with Datapath.open(None) as other:
        other.descriptors["nq_devices"].pin(foreign)
    backend, findings = await node.start()
    assert str(foreign) in findings["ebpf-foreign-pin"].message
    assert foreign.exists()
    assert node.flows()
    foreign.unlink()
    assert (await backend.probe()).available


async def test_a_full_map_fails_only_the_new_pod(node):
    backend, _ = await node.start()
    await converge(backend, node.desired)
    observed = await backend.observe()
    with Datapath.existing(node.root) as datapath, contextlib.suppress(MapFull):
        for number in range(2**16):
            datapath.addresses.set(f"172.16.{number >> 8}.{number & 255}", UNKNOWN_SLOT)
    more = states.with_pods(node.desired, states.pod("dev/new", addresses=("10.99.0.1",)))
    (failure,) = (await backend.apply(backend.plan(more, observed))).failures
    assert (failure.code, failure.operation.denied) == ("MapFull", (("not-enforced", "pod dev/new"),))
    assert await node.is_counted_once(backend)


async def test_more_pods_than_slots_leave_the_existing_ones_enforced(node):
    backend, _ = await node.start()
    await converge(backend, node.desired)
    crowd = [states.pod(f"a/p{n}", addresses=(f"10.99.{n >> 8}.{n & 255}",)) for n in range(CAPACITY)]
    plan = await converge(backend, states.with_pods(node.desired, *crowd))
    assert len([finding for finding in plan.findings if finding.code == "not-enforced-no-slot"]) == 1
    assert await node.is_counted_once(backend)


@pytest.mark.parametrize("attach", ["auto", "clsact"])
async def test_an_older_layout_enforces_until_the_sources_have_delivered(node, attach):
    old, _ = await node.start(attach=attach)
    await converge(old, node.desired)
    await old.close()
    (node.root / "v1").rename(node.root / "v0")
    backend, _ = await node.start(attach=attach)
    plan = await converge(backend, states.incomplete(node.desired))
    assert ("ebpf-other-layout", "backend ebpf") in codes(plan)
    assert not any(isinstance(operation.payload.key, HookKey) for operation in plan.operations)
    assert node.flows()
    await converge(backend, node.desired)
    await expect_settled(backend, node.desired)
    assert os.listdir(node.root) == ["v1"]  # noqa: PTH208
    assert await node.is_counted_once(backend)


async def test_deleted_pins_are_noticed_and_restored(node):
    backend, _ = await node.start()
    await converge(backend, node.desired)
    await backend.observe()
    node.rig.node.run(["rm", "-r", str(node.root)])
    assert not await backend.is_untouched()
    await converge(backend, node.desired)
    await expect_settled(backend, node.desired)
    assert await node.is_counted_once(backend)


async def test_programs_inside_pods_are_removed_with_their_option(node):
    backend, _ = await node.start(podNamespaces="/run/netns")
    plan = await converge(backend, node.desired)
    assert Program.IN_POD in {
        operation.payload.key.program
        for operation in plan.operations
        if isinstance(operation.payload.key, HookKey)
    }
    await expect_settled(backend, node.desired)
    assert await node.is_counted_once(backend)
    backend, _ = await node.start()
    await converge(backend, node.desired)
    assert await node.is_counted_once(backend)


@pytest.mark.kernel("tcx")
async def test_a_foreign_program_that_runs_first_is_reported(node):
    with ForeignProgram("tcx", "ingress", node.uplink):
        backend, _ = await node.start(attach="clsact")
        await converge(backend, node.desired)
        reported = codes(backend.plan(node.desired, await backend.observe()))
        assert ("not-enforced", "rx") in reported
        backend, _ = await node.start()
        await converge(backend, node.desired)
        assert ("not-enforced", "rx") not in codes(backend.plan(node.desired, await backend.observe()))

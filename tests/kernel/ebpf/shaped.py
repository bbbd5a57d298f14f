"""Run the ebpf backend in the calling thread on a rig's node, and read what its programs counted."""

import asyncio
import contextlib
import copy
from dataclasses import replace
from types import SimpleNamespace

from netqos.model.levels import Direction
from netqos.rig.bpffs import private_bpffs
from netqos.rig.networks import REMOTE_POD, REMOTE_PODS
from netqos.testing import states
from netqos.testing.filehosts import MemoryState
from netqos.testing.harness import converge, expect_settled
from netqos_ebpf.backend import EbpfBackend
from netqos_ebpf.kernel.datapath import Datapath
from testbed.bpf.node import ifindex
from testbed.namespaces.tc_host import make_context

REMOTE = REMOTE_PODS.host(REMOTE_POD, 4)
"""The address of a pod on another node, which the rig's wire stands for."""


def towards_remote_pod(rig):
    """Return a stand-in for the rig, whose `wire` has the remote pod's address."""
    remote = copy.copy(rig.wire)
    remote.address = REMOTE
    return SimpleNamespace(wire=remote, place=rig.place, pod=rig.pod)


def pod(rig, name, level, **limits):
    """Build a workload that only its addresses identify."""
    return states.pod(name, level, addresses=rig.addresses(name), cgroup=None, **limits)


def node(rig, pods, **more):
    return states.node(pods, uplinks=(states.uplink(index=ifindex(rig.node, rig.uplink)),), **more)


class Shaped:
    """`plan` is the backend's last plan."""

    def __init__(self, datapath, plan):
        self.datapath, self.plan = datapath, plan
        self._slots = {slot.owner: number for number, slot in datapath.slots().items()}

    def codes(self):
        """Return the findings, except the one that depends on whether this kernel has fq."""
        reported = {(finding.code, finding.subject) for finding in self.plan.findings}
        return reported - {("not-enforced-guarantees", direction.value) for direction in Direction}

    def passed_bytes(self, name, direction):
        counters = self.datapath.counters().get((self._slots[states.pod_uid(name)], direction))
        return counters.bytes if counters else 0

    def level_bytes(self, direction):
        return [counters.bytes for counters in self.datapath.level_counters(0, direction)]


@contextlib.contextmanager
def shaped(rig, desired, **options):
    async def enforce(backend):
        await backend.probe()
        for _ in range(2):  # an uplink's foreign programs are noticed once it is in the maps
            plan = await converge(backend, desired)
        await expect_settled(backend, desired)
        return plan

    with private_bpffs() as bpffs:
        context = make_context(MemoryState(), {"pinPath": str(bpffs / "netqos"), **options})
        with rig.node.entered():
            backend = EbpfBackend(replace(context, name="ebpf"))
            try:
                plan = asyncio.run(enforce(backend))
            finally:
                backend.close_sync()
        with Datapath.existing(bpffs / "netqos") as datapath:
            yield Shaped(datapath, plan)

"""A stand-in for AWS's network policy agent, which EKS runs beside the VPC CNI. Its policy denies `DENIED_PORT`.

It attaches and replaces its filters as pkg/ebpf/bpf_client.go of aws/aws-network-policy-agent does, through
pkg/tc/tc.go of aws/aws-ebpf-sdk-go. The agent recognises its filters by the handle 1 alone.
"""

import contextlib
import json
from pathlib import Path

from netqos.rig.bpffs import private_bpffs
from testbed.bpf.programs import compiled
from testbed.bpf.stand_ins import Programs

DENIED_PORT = 666

_PROGRAMS = {"egress": "handle_ingress", "ingress": "handle_egress"}
"""The program on each hook of a pod's host-side device. Its name says the direction as the pod sees it."""


class PolicyAgent:
    def __init__(self, rig, programs):
        self._rig = rig
        self._programs = programs

    def attach(self, pod):
        """Give a pod both filters, with the preference 1 and the handle 1."""
        for hook, program in _PROGRAMS.items():
            self._programs.attach(self._rig.node, program, (self._rig.pod(pod).link, hook), "clsact")

    def upgrade(self, pod):
        """Delete each hook's first filter with the handle 1, and attach again if the last such filter was its own."""
        device = self._rig.pod(pod).link
        for hook, program in _PROGRAMS.items():
            filters = filters_with_handle_1(self._rig.node, device, hook)
            deletion = f"tc filter delete dev {device} {hook} pref {filters[0]['pref']} handle 1 bpf"
            self._rig.node.run(deletion.split())
            if filters[-1]["options"]["prog"]["name"] == program:
                self._programs.attach(self._rig.node, program, (device, hook), "clsact")


def filters_with_handle_1(namespace, device, hook):
    """List them in the order in which they run, as `tc -json` does."""
    listed = json.loads(namespace.run(["tc", "-json", "filter", "show", "dev", device, hook]).stdout)
    return [entry for entry in listed if entry.get("options", {}).get("handle") == "0x1"]


@contextlib.contextmanager
def running(rig):
    """Yield an agent that has not attached to any pod yet."""
    object_file = compiled(Path(__file__).with_name("aws_policy.bpf.c"), rig.folder)
    with private_bpffs() as bpffs, contextlib.closing(Programs(object_file, bpffs)) as programs:
        yield PolicyAgent(rig, programs)

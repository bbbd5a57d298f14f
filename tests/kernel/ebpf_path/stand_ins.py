"""Attach the programs of stand_ins.bpf.c as an eBPF CNI does: last with tcx, or at priority 1 and handle 1."""

import struct

from netqos_ebpf.kernel import libbpf, syscall
from tests.kernel.ebpf_path.node import ifindex

_LINK_CREATE, _BEFORE = 28, 8


class StandIns:
    def __init__(self, object_file, bpffs):
        self.descriptors = libbpf.load(object_file.read_bytes(), {})
        self._map = syscall.Map(self.descriptors["cni"])
        self._bpffs = bpffs
        self._links = []

    def close(self):
        for descriptor in (*self._links, *self.descriptors.values()):
            descriptor.close()

    def redirect_between(self, rig, pod):
        self._map.set(
            bytes(4), struct.pack("=II", *(ifindex(rig.node, one) for one in (rig.uplink, pod.link)))
        )

    @property
    def packets(self):
        return struct.unpack("=8xQ", self._map.get(bytes(4)))[0]

    def attach(self, rig, program, place, kind, *, first=False):
        """Attach a program to `place`, a device's name and a hook."""
        device, hook = place
        if kind == "tcx":
            fields = (
                self.descriptors[program].fd,
                ifindex(rig.node, device),
                46 + (hook == "egress"),
                first * _BEFORE,
            )
            with rig.node.entered():
                self._links.append(syscall.Descriptor(syscall.call(_LINK_CREATE, "IIII", *fields)))
            return
        pin = self._bpffs / program
        if not pin.exists():
            self.descriptors[program].pin(pin)
        rig.node.run(["tc", "qdisc", "add", "dev", device, "clsact"], check=False)
        rig.node.run(f"tc filter add dev {device} {hook} prio 1 handle 1 bpf da object-pinned {pin}".split())

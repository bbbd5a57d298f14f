"""Attach foreign programs as an eBPF CNI does: last with tcx, or at priority 1 and handle 1."""

import struct

from netqos.linux.ebpf import libbpf, syscall
from testbed.bpf.node import ifindex

_LINK_CREATE = 28
_BEFORE = 8
_ATTACH_TYPES = {("tcx", "ingress"): 46, ("tcx", "egress"): 47, ("netkit", "ingress"): 55}
"""enum bpf_attach_type. What a netkit device's peer sends is the host side's ingress."""


class Programs:
    """The programs and maps of an object file."""

    def __init__(self, object_file, bpffs):
        self.descriptors = libbpf.load(object_file.read_bytes(), {})
        self._bpffs = bpffs
        self._links = []

    def close(self):
        for descriptor in (*self._links, *self.descriptors.values()):
            descriptor.close()

    def attach(self, namespace, program, place, kind, *, first=False, preference=1):
        """Attach a program to `place`, a device's name and a hook, and return its link unless it is a filter.

        With `preference` 0 the kernel chooses one.
        """
        device, hook = place
        if kind != "clsact":
            attach_type = _ATTACH_TYPES[kind, hook]
            fields = (self.descriptors[program].fd, ifindex(namespace, device), attach_type, first * _BEFORE)
            with namespace.entered():
                self._links.append(syscall.Descriptor(syscall.call(_LINK_CREATE, "IIII", *fields)))
            return self._links[-1]
        pin = self._bpffs / program
        if not pin.exists():
            self.descriptors[program].pin(pin)
        namespace.run(["tc", "qdisc", "add", "dev", device, "clsact"], check=False)
        namespace.run(
            f"tc filter replace dev {device} {hook} prio {preference} handle 1 bpf da object-pinned {pin}".split()
        )
        return None


class StandIns(Programs):
    """The programs of stand_ins.bpf.c."""

    def redirect_between(self, rig, pod):
        indexes = (ifindex(rig.node, device) for device in (rig.uplink, pod.link))
        syscall.Map(self.descriptors["cni"]).set(bytes(4), struct.pack("=II", *indexes))

    @property
    def packets(self):
        return struct.unpack("=8xQ", syscall.Map(self.descriptors["cni"]).get(bytes(4)))[0]

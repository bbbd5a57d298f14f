"""cls_bpf filters on clsact qdiscs, for kernels without tcx: `tc filter add dev X ingress prio 1 bpf da`.

A filter's name marks it as managed, and records whether netqos added the qdisc. So the next daemon learns from the
kernel alone what to remove. Attribute numbers are from include/uapi/linux/pkt_cls.h.
"""

from __future__ import annotations

import errno
import itertools
import socket
import struct
from dataclasses import dataclass
from typing import Final

from pyroute2.netlink import rtnl

from netqos.linux import netlink, tc
from netqos.linux.links import u32
from netqos_ebpf.kernel.errors import HookUnavailable
from netqos_ebpf.kernel.syscall import Descriptor
from netqos_ebpf.kernel.values import Program

_TCMSG: Final = struct.Struct("=B3xiIII")
_TCA_KIND, _TCA_OPTIONS, _TCA_CHAIN = 1, 2, 11
_TCA_BPF_FD, _TCA_BPF_NAME, _TCA_BPF_FLAGS, _TCA_BPF_ID = 6, 7, 8, 11
_DIRECT_ACTION: Final = 1
_ALL_PROTOCOLS: Final = socket.htons(3)
_FIRST_HANDLE: Final = 0x4E51  # other agents assume that handle 1 is theirs
_PROGRAMS: Final = {program.value: program for program in Program}
_TIMEOUT_S: Final = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter:
    """A filter on a hook. `program` is None unless the filter is this backend's; tc's may have `added_qdisc` too."""

    priority: int
    protocol: int
    kind: str
    handle: int
    chain: int
    program: Program | None
    program_id: int
    added_qdisc: bool


class Clsact:
    """Reads and changes filters in the network namespace in which it was created. Methods raise OSError."""

    def __init__(self) -> None:
        """Open a blocking rtnetlink socket."""
        self._socket = netlink.open_socket()
        self._socket.settimeout(_TIMEOUT_S)
        self._sequence = itertools.count(1)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def qdiscs(self) -> dict[int, str]:
        """Return `clsact` or `ingress` for each ifindex that has such a qdisc."""
        bodies = self._exchange(rtnl.RTM_GETQDISC, netlink.DUMP, _TCMSG.pack(0, 0, 0, 0, 0))
        found = (tc.decode_qdisc(body) for body in bodies if _TCMSG.unpack_from(body)[3] == tc.CLSACT)
        return {qdisc.device: qdisc.kind for qdisc in found}

    def filters(self, ifindex: int, hook: str) -> list[Filter]:
        """Return a hook's filters in the order in which they run. An `ingress` qdisc lists its own for both hooks."""
        bodies = self._exchange(
            rtnl.RTM_GETTFILTER, netlink.DUMP, _TCMSG.pack(0, ifindex, 0, tc.HOOKS[hook], 0)
        )
        return sorted((one for one in map(_decode, bodies) if one.handle), key=lambda one: one.chain)

    def attach(self, ifindex: int, program: Program, descriptor: Descriptor) -> None:
        """Make the program run as early as possible, without a moment in which no managed program runs."""
        added_qdisc = self._ensure_qdisc(ifindex, program)
        filters = [one for one in self.filters(ifindex, program.hook) if one.chain == 0]
        own = [one for one in filters if one.program is program]
        # Filters of one priority must have the same kind and protocol. Among them, the newest runs first.
        taken = {one.priority for one in filters if (one.kind, one.protocol) != ("bpf", _ALL_PROTOCOLS)}
        priority = next(one for one in itertools.count(1) if one not in taken)
        leader = next((one for one in filters if one.priority == priority), None)
        if leader is not None and leader.program is program:
            own.remove(leader)
            flags, handle = netlink.REPLACE, leader.handle
        else:
            handles = {one.handle for one in filters}
            flags = netlink.CREATE | netlink.EXCLUSIVE
            handle = next(one for one in itertools.count(_FIRST_HANDLE) if one not in handles)
        if leader is None or leader.program_id != descriptor.id:
            name = program.value + (tc.MANAGED_CLSACT_SUFFIX if added_qdisc else "")
            options = (
                _attribute(_TCA_BPF_FD, struct.pack("=I", descriptor.fd))
                + _attribute(_TCA_BPF_NAME, f"{name}\0".encode())
                + _attribute(_TCA_BPF_FLAGS, struct.pack("=I", _DIRECT_ACTION))
            )
            body = _filter_message(ifindex, program, priority, handle) + _attribute(_TCA_OPTIONS, options)
            self._exchange(rtnl.RTM_NEWTFILTER, flags | netlink.ACK, body)
        self._delete(ifindex, program, own)

    def detach(self, ifindex: int, program: Program) -> None:
        """Delete the program's filters, and the qdisc if netqos added it and no other filter uses it."""
        own = [one for one in self.filters(ifindex, program.hook) if one.program is program]
        self._delete(ifindex, program, own)
        if any(one.added_qdisc for one in own) and not self._all_filters(ifindex):
            self._exchange(rtnl.RTM_DELQDISC, netlink.ACK, _TCMSG.pack(0, ifindex, 0, tc.CLSACT, 0))

    def _all_filters(self, ifindex: int) -> list[Filter]:
        return [one for hook in tc.HOOKS for one in self.filters(ifindex, hook)]

    def _delete(self, ifindex: int, program: Program, filters: list[Filter]) -> None:
        for one in filters:
            body = _filter_message(ifindex, program, one.priority, one.handle)
            self._exchange(rtnl.RTM_DELTFILTER, netlink.ACK, body)

    def _ensure_qdisc(self, ifindex: int, program: Program) -> bool:
        """Add a clsact qdisc unless there is one. Return whether netqos added it, now or earlier."""
        body = _TCMSG.pack(0, ifindex, tc.CLSACT & 0xFFFF0000, tc.CLSACT, 0) + _attribute(
            _TCA_KIND, b"clsact\0"
        )
        try:
            self._exchange(rtnl.RTM_NEWQDISC, netlink.CREATE | netlink.EXCLUSIVE | netlink.ACK, body)
        except FileExistsError:
            if program.hook == "egress" and self.qdiscs().get(ifindex) == "ingress":
                raise HookUnavailable(
                    "the device has an ingress qdisc, so it cannot get the clsact qdisc for an egress program",
                    subject=f"ifindex {ifindex}",
                    hint="remove the CNI bandwidth plugin, or use Linux 6.6 or later, which has tcx",
                ) from None
            return any(one.added_qdisc for one in self._all_filters(ifindex))
        return True

    def _exchange(self, kind: int, flags: int, body: bytes) -> list[bytes]:
        sequence, bodies = next(self._sequence), list[bytes]()
        self._socket.send(netlink.Request(kind, flags, body).frame(sequence))
        while True:
            for message in netlink.messages(self._socket.recv(65536)):
                if message.sequence != sequence:
                    continue
                if message.type not in {netlink.ERROR, netlink.DONE}:
                    bodies.append(message.body)
                    continue
                code, text = netlink.error_of(message)
                if code:
                    raise OSError(code, text or errno.errorcode.get(code, ""))
                return bodies


def _decode(body: bytes) -> Filter:
    _family, _ifindex, handle, _parent, info = _TCMSG.unpack_from(body)
    attributes = netlink.attributes(body, _TCMSG.size)
    kind, chain = netlink.text(attributes.get(_TCA_KIND, b"")), u32(attributes.get(_TCA_CHAIN))
    options = netlink.attributes(attributes.get(_TCA_OPTIONS, b"")) if kind == "bpf" and not chain else {}
    name = netlink.text(options.get(_TCA_BPF_NAME, b""))
    program = _PROGRAMS.get(name.removesuffix(tc.MANAGED_CLSACT_SUFFIX))
    return Filter(
        priority=info >> 16,
        protocol=info & 0xFFFF,
        kind=kind,
        handle=handle,
        chain=chain,
        program=program,
        program_id=u32(options.get(_TCA_BPF_ID)),
        added_qdisc=tc.marks_managed_clsact(body),
    )


def _filter_message(ifindex: int, program: Program, priority: int, handle: int) -> bytes:
    header = _TCMSG.pack(0, ifindex, handle, tc.HOOKS[program.hook], priority << 16 | _ALL_PROTOCOLS)
    return header + _attribute(_TCA_KIND, b"bpf\0")


def _attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("=HH", len(value) + 4, kind) + value + bytes(-len(value) % 4)

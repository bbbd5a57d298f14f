"""Run the programs of bpf/windows.bpf.c, and keep their maps, which bpf/windows/maps.h defines.

The programs follow the handshakes on their devices, but lower windows only under a lease that the daemon renews.
"""

from __future__ import annotations

import contextlib
import ipaddress
import struct
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Final, NamedTuple

from netqos.backend import InnerDevice
from netqos.errors import Unsupported
from netqos.host.evidence.origins import Origin
from netqos.host.pod_hooks import Device, Program
from netqos.host.pod_programs import U32, PodPrograms
from netqos.linux.ebpf import libbpf
from netqos.linux.ebpf.syscall import Descriptor
from netqos.linux.traffic_control import tc
from netqos.model.weights import fixed_point
from netqos.model.windows import COUNTED, Group, GroupRates, Treatment

LEASE_S: Final = 4.0

CONNECTIONS: Final = 32768
MAX_POD_CONNECTIONS: Final = 4096
"""A pod may fill an equal part of the table, up to this many entries. Its further connections are left alone."""

HANDSHAKE_S: Final = 10.0
IDLE_S: Final = 3600.0
"""An entry expires after this long without an answer to its SYN, or without a packet from the pod."""

_QUEUE_BYTES: Final = 100_000
_MIN_QUEUE_S: Final = 0.0005
_MAX_QUEUE_S: Final = 0.002
"""The windows allow for a queue of about one and a half GSO packets, within these times."""

_SETTINGS: Final = struct.Struct("=QIIIIII?")
_MEMBERSHIP: Final = struct.Struct("=II??")
_CONNECTION: Final = struct.Struct("=4xIQ")
_ESTABLISHED: Final = 3  # enum stage
_POD: Final = struct.Struct(f"=8xQ{len(COUNTED)}Q")
_ENTRIES: Final = struct.Struct("=q")  # follows `_POD`
_ADDRESS_BYTES: Final = 16
_U64: Final = struct.Struct("=Q")
_US_PER_S: Final = 1_000_000
_BPS_PER_BYTE_PER_MS: Final = 8000


class PodState(NamedTuple):
    """How often a pod has taken all that was due to it, and the bytes that it has received from the uplinks."""

    held_cycles: int
    treated_bytes: Mapping[Treatment, int]


class Membership(NamedTuple):
    """A receiver's group, its weight (`netqos.model.weights`), and whether its windows last through long pauses.

    If the receiver `has_pulls`, its connections to `netqos.model.host_ingress.PULL_PORTS` never get such windows.
    """

    group: Group
    weight: float = 1
    covers_pauses: bool = False
    has_pulls: bool = False


class InnerHook(NamedTuple):
    """A pod's own device, on which the backend shapes its ingress, and the addresses that it receives on."""

    device: InnerDevice
    addresses: Collection[str]


class WindowPrograms(PodPrograms):
    """The programs on the devices of the pods that are receivers."""

    PURPOSE = "window"
    OBJECT_FILE = Path(__file__).with_name("windows.bpf.o")
    ADOPTING_OBJECT_FILE = Path(__file__).with_name("adopting_windows.bpf.o")
    PROGRAMS = (
        Program("netqos_window_rx", "egress", follows_backend=True),
        Program("netqos_window_tx", "ingress"),
    )
    INNER_PROGRAM = Program("netqos_window_in", "ingress", follows_backend=True)
    FILTER_HANDLE = tc.WINDOWS_HANDLE

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the current network namespace."""
        super().__init__(monotonic)
        self.can_adopt = False
        """Whether the loaded programs can read the sockets of running connections."""
        self._inner_hooks: Mapping[int, InnerHook] = {}
        self._memberships: Mapping[int, Membership] = {}
        self._leased: set[Group] = set()
        self._quota = MAX_POD_CONNECTIONS
        self._expired = Counter[int]()
        """The entries of each device that `expire` has deleted. The programs still count them."""

    async def set_inner_hooks(self, inner_hooks: Mapping[int, InnerHook]) -> None:
        """Let the next `watch` also attach a program inside the pods behind these host-side devices."""
        await self.detach(
            [index for index in self.attached if inner_hooks.get(index) != self._inner_hooks.get(index)]
        )
        self._inner_hooks = inner_hooks

    async def watch(self, devices: AbstractSet[int], origins: Mapping[int, Origin]) -> None:
        """Attach the programs to exactly these devices, and divide the table among them."""
        quota = min(MAX_POD_CONNECTIONS, CONNECTIONS // max(1, len(devices)))
        if quota != self._quota:
            self._quota = quota
            for index in self.attached:
                self._write_quota(index)
        await super().watch(devices, origins)

    def set_groups(self, memberships: Mapping[int, Membership]) -> None:
        """Put the receivers into these groups, by their keys in `nq_pods`. Call it before a receiver is added.

        A receiver that changes its group keeps its connections.
        """
        changed = memberships.items() - self._memberships.items()
        self._memberships = dict(memberships)
        for key in self.attached.intersection(dict(changed)):
            self._write_membership(key)

    def lower(
        self, *, total_bps: int, rates: Mapping[Group, GroupRates], split_groups: Collection[Group] = ()
    ) -> None:
        """Lower the windows of these groups for the next `LEASE_S`.

        The leases of other groups run out by themselves. If they ended here, a receiver that is about to leave such a
        group would offer its socket's whole window, which cannot be taken back.

        The backend serves the `split_groups` in turns of one frame.
        """
        queue_s = min(max(8 * _QUEUE_BYTES / total_bps, _MIN_QUEUE_S), _MAX_QUEUE_S)
        self._write_settings(
            {
                group: _SETTINGS.pack(
                    round((time.monotonic() + LEASE_S) * _US_PER_S),
                    total_bps // _BPS_PER_BYTE_PER_MS,
                    own.level_bps // _BPS_PER_BYTE_PER_MS,
                    own.link_bps // _BPS_PER_BYTE_PER_MS,
                    own.sure_bps // _BPS_PER_BYTE_PER_MS,
                    round(own.queue_part * total_bps) // _BPS_PER_BYTE_PER_MS,
                    round(queue_s * _US_PER_S),
                    group in split_groups,
                )
                for group, own in rates.items()
            }
        )

    def release(self) -> None:
        """Let the sockets' own windows pass."""
        self._write_settings(dict.fromkeys(self._leased, b""))
        self._leased.clear()

    def read(self, index: int) -> PodState:
        """Read the state of an attached device."""
        held_cycles, *counts = _POD.unpack_from(self._map("nq_pods").get(U32.pack(index)) or bytes(_POD.size))
        return PodState(held_cycles, dict(zip(COUNTED, counts, strict=True)))

    def expire(self, now_s: float) -> None:
        """Delete the entries of connections that have ended without a FIN or RST. `now_s` is monotonic."""
        if self.attached:
            self._delete_connections(
                lambda _key, stage, seen_s: (
                    now_s - seen_s > (IDLE_S if stage == _ESTABLISHED else HANDSHAKE_S)
                )
            )

    def _delete_connections(self, is_chosen: Callable[[int, int, float], bool]) -> None:
        """Delete entries, chosen by their receiver's key, their stage and the monotonic time of their last packet."""
        connections = self._map("nq_connections")
        for key, value in connections.items():
            stage, seen_us = _CONNECTION.unpack_from(value)
            if is_chosen(_device_of(key), stage, seen_us / _US_PER_S) and connections.delete(key):
                self._expired[_device_of(key)] += 1
        for index in self.attached & self._expired.keys():
            self._write_quota(index)

    def _count_entries(self, index: int) -> int:
        """Return how many entries a receiver has in the table."""
        (added,) = _ENTRIES.unpack_from(self._map("nq_pods").get(U32.pack(index)) or b"", _POD.size)
        return int(added) - self._expired[index]

    def _load_objects(self) -> dict[str, Descriptor]:
        """Load the programs that adopt connections, or else those that need neither CAP_PERFMON nor BTF."""
        self.can_adopt = False
        with contextlib.suppress(Unsupported):
            objects = libbpf.load(self.ADOPTING_OBJECT_FILE.read_bytes(), {})
            self.can_adopt = True
            return objects
        return super()._load_objects()

    def _hooks(self, index: int) -> list[tuple[Program, Device]]:
        hooks = super()._hooks(index)
        if inner := self._inner_hooks.get(index):
            hooks.append((self.INNER_PROGRAM, Device(inner.device.ifindex, Path(inner.device.netns))))
        return hooks

    def _add_entries(self, index: int) -> None:
        for address in self._inner_hooks[index].addresses if index in self._inner_hooks else ():
            key = ipaddress.ip_address(address).packed.rjust(_ADDRESS_BYTES, b"\0")
            self._map("nq_devices").set(key, U32.pack(index))
        self._write_quota(index)
        self._write_membership(index)
        self._map("nq_pods").set(U32.pack(index), U32.pack(index in self._beside_ingress_qdisc))

    def _delete_entries(self, devices: AbstractSet[int]) -> None:
        for index in devices:
            self._map("nq_pods").delete(U32.pack(index))
            self._map("nq_groups").delete(U32.pack(index))
            self._map("nq_max_entries").delete(U32.pack(index))
            del self._expired[index]
        addresses = self._map("nq_devices")
        for address, device in addresses.items():
            if _device_of(device) in devices:
                addresses.delete(address)
        connections = self._map("nq_connections")
        for key, _value in connections.items():  # noqa: PERF102 - `keys` needs a system call for each
            if _device_of(key) in devices:
                connections.delete(key)

    def _write_membership(self, index: int) -> None:
        group, weight, covers_pauses, has_pulls = self._memberships[index]
        self._map("nq_groups").set(
            U32.pack(index), _MEMBERSHIP.pack(group, fixed_point(weight), covers_pauses, has_pulls)
        )

    def _write_quota(self, index: int) -> None:
        self._map("nq_max_entries").set(U32.pack(index), _U64.pack(self._quota + self._expired[index]))

    def _write_settings(self, settings: Mapping[Group, bytes]) -> None:
        self._leased |= settings.keys()
        for group, value in settings.items() if self._objects else ():
            self._map("nq_settings").set(U32.pack(group), value)


def _device_of(entry: bytes) -> int:
    """Read the ifindex with which a connection's key or an address's value begins."""
    return int(U32.unpack_from(entry)[0])

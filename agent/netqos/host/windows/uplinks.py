"""Run the window programs for the host's own connections too, and keep the maps of bpf/windows/host.h.

`PodPrograms` knows only devices, each with its programs and its entries. Here an uplink is a device without a receiver,
and a receiver of the host is a device without programs, under a key that is no ifindex.
"""

from __future__ import annotations

import itertools
import struct
from collections.abc import Callable, Mapping
from collections.abc import Set as AbstractSet
from typing import Final

from netqos.host.evidence.origins import Origin, origins
from netqos.host.network.pod_traffic import DeviceReading
from netqos.host.pod_hooks import Device, Program
from netqos.host.pod_programs import U32
from netqos.host.windows.programs import WindowPrograms
from netqos.linux.network.link_kinds import FOLLOWED_TUNNELS
from netqos.model.host_receivers import Owners
from netqos.model.ids import PodUid

CROWDED_IDLE_S: Final = 1.0
"""A connection that has been idle for this long gives up its entry if its receiver is short of them."""

_FIRST_KEY: Final = 1 << 31
_NO_RECEIVER: Final = 0
_OWNER: Final = struct.Struct("=QQ")
_ETHERNET_HEADER_BYTES: Final = 14
_ETHERNET_ADDRESS: Final = len("00:00:00:00:00:00")


def link_headers(reading: DeviceReading) -> dict[int, int]:
    """Return the devices on which the host's connections leave the node, each with the size of its link header.

    These are the uplinks, and the tunnels over them, whose inner headers the programs cannot read on an uplink.
    """
    origin_of = origins(reading)
    return {
        index: _ETHERNET_HEADER_BYTES if len(link.mac) == _ETHERNET_ADDRESS else 0
        for index, link in reading.links.items()
        if (index in reading.uplinks and link.kind != "ipoib")  # its header differs between the hooks
        or (link.kind in FOLLOWED_TUNNELS and link.is_up and origin_of.get(index) is Origin.UPLINK)
    }


class NodeWindowPrograms(WindowPrograms):
    """The programs on the pods' devices, and those on the uplinks."""

    UPLINK_PROGRAMS = (
        Program("netqos_host_rx", "ingress", follows_backend=True, adds_clsact=True),
        Program("netqos_host_tx", "egress", adds_clsact=True),
    )

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the current network namespace."""
        super().__init__(monotonic)
        self._unused_keys = itertools.count(_FIRST_KEY)
        self._keys: Mapping[PodUid, int] = {}
        self._link_headers: Mapping[int, int] = {}
        self._owners: Mapping[bytes, int] = {}
        self._written_owners: dict[bytes, int] = {}
        """The contents of the map `nq_owners`."""
        self._uplinks: set[int] = set()
        """The keys of the map `nq_link_headers`."""

    @property
    def is_on_a_device(self) -> bool:
        """Whether the programs run anywhere. The host's receivers are in `attached` even if no uplink is."""
        return any(index < _FIRST_KEY for index in self.attached)

    def set_host(self, owners: Owners, headers: Mapping[int, int]) -> dict[int, PodUid]:
        """Let the next `watch` follow the host's connections on the devices of `link_headers`.

        Return the receivers by their keys. The caller passes these on like the devices of pods.
        """
        receivers = {uid for uid in owners.values() if uid is not None}
        self._keys = {uid: self._keys.get(uid) or next(self._unused_keys) for uid in receivers}
        self._link_headers = headers if receivers else {}
        self._owners = {
            _OWNER.pack(*owner): _NO_RECEIVER if uid is None else self._keys[uid]
            for owner, uid in owners.items()
        }
        return {key: uid for uid, key in self._keys.items()}

    async def watch(self, devices: AbstractSet[int], origins: Mapping[int, Origin]) -> None:
        """Attach the programs to exactly these devices, and to the uplinks if the host has a receiver."""
        await super().watch(devices | self._link_headers.keys(), origins)
        if self._objects:
            self._write_owners()

    async def unload(self) -> None:
        """Remove the programs and their maps from the kernel."""
        await super().unload()
        self._written_owners = {}

    def make_room(self, now_s: float) -> None:
        """Delete the idle entries of each receiver of the host that has used three quarters of its part of the table.

        The host has many owners, so one's idle connections must not cost another's download its bound. The programs
        add an entry again with the connection's next ACK. `now_s` is monotonic.
        """
        receivers = self.attached.intersection(self._keys.values())
        if crowded := {key for key in receivers if 4 * self._count_entries(key) >= 3 * self._quota}:
            self._delete_connections(
                lambda key, _stage, seen_s: key in crowded and now_s - seen_s > CROWDED_IDLE_S
            )

    def _hooks(self, index: int) -> list[tuple[Program, Device]]:
        if index in self._link_headers:
            return [(program, Device(index)) for program in self.UPLINK_PROGRAMS]
        return [] if index >= _FIRST_KEY else super()._hooks(index)

    def _add_entries(self, index: int) -> None:
        if index not in self._link_headers:
            super()._add_entries(index)

    async def _attach(self, index: int) -> None:
        """Attach a device's programs, and only then add an uplink to `nq_link_headers`, which starts both at once.

        An uplink that fails to get them is thus never listed, and `_delete_entries` keeps the host's connections.
        """
        await super()._attach(index)
        if index in self._link_headers:
            self._uplinks.add(index)
            self._map("nq_link_headers").set(U32.pack(index), U32.pack(self._link_headers[index]))

    def _delete_entries(self, devices: AbstractSet[int]) -> None:
        super()._delete_entries(devices)
        if self._uplinks.isdisjoint(devices):
            return
        for index in self._uplinks & devices:
            self._map("nq_link_headers").delete(U32.pack(index))
        self._uplinks -= devices
        # The programs will miss packets of any connection, and an entry that is behind would take back an offer.
        starts = self._map("nq_host_starts")
        for key, _value in starts.items():  # noqa: PERF102 - `keys` needs a system call for each
            starts.delete(key)
        self._delete_connections(lambda key, _stage, _seen_s: key >= _FIRST_KEY)

    def _write_owners(self) -> None:
        """Write the exceptions before the rule for all cgroups, so that no critical service is ever a receiver's."""
        owners = self._map("nq_owners")
        changed = self._owners.items() - self._written_owners.items()
        for owner, key in sorted(changed, key=lambda entry: _OWNER.unpack(entry[0]), reverse=True):
            owners.set(owner, U32.pack(key))
            self._written_owners[owner] = key
        for owner in sorted(self._written_owners.keys() - self._owners.keys(), key=_OWNER.unpack):
            owners.delete(owner)
            del self._written_owners[owner]

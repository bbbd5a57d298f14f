"""Keep BPF programs that belong to no backend on some of the pods' devices, and on uplinks.

Such programs count packets or lower windows, and never drop or redirect. `pod_hooks` attaches a single one.

When the rest of netqos lists a device's programs and filters, these are left out (`bpf.UNLISTED`,
`tc.without_counting`). Otherwise netqos would mistake them for another tool's programs. It would also keep a clsact
qdisc of its own that it no longer needs, because it deletes one only if no filter is left on it.
"""

from __future__ import annotations

import asyncio
import struct
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import ClassVar, Final

from netqos.errors import NetqosError
from netqos.host import open_files, pod_hooks
from netqos.host.evidence.origins import Origin
from netqos.host.pod_hooks import Attachment, Device, Program
from netqos.linux import bpf
from netqos.linux.ebpf import libbpf, tcx
from netqos.linux.ebpf.syscall import Descriptor, Map
from netqos.linux.netlink import NetlinkSocket
from netqos.linux.traffic_control.clsact import Clsact

RETRY_S: Final = 30.0
"""How often the devices with a problem are tried again."""

BUDGET_S: Final = 2.0
"""The longest that one call attaches programs. Each tcx link waits for an RCU grace period."""

RESERVED_FILES: Final = 256
"""The programs leave this many file descriptors to shaping and to the servers, which matter more."""

U32: Final = struct.Struct("=I")


class PodPrograms(ABC):
    """Loads the programs when a device first needs them. Devices are given by ifindex."""

    PURPOSE: ClassVar[str]
    OBJECT_FILE: ClassVar[Path]
    PROGRAMS: ClassVar[tuple[Program, ...]]
    FILTER_HANDLE: ClassVar[int]

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the current network namespace."""
        self.attached: set[int] = set()
        """The devices that have their programs."""
        self.problems: dict[int, str] = {}
        """Why a device has no programs."""
        self._monotonic = monotonic
        self._route = NetlinkSocket.route()
        self._has_tcx = tcx.is_supported()
        self._objects: dict[str, Descriptor] = {}
        """The programs and maps by name. Empty while they are not loaded."""
        self._origins: dict[int, Origin] = {}
        """The contents of the map `nq_origins`."""
        self._attachments: dict[int, list[Attachment]] = {}
        """What is attached for each device on which attaching has begun. `detach` must clean up these devices."""
        self._beside_ingress_qdisc: set[int] = set()
        """The devices that had an `ingress` qdisc when attaching began."""
        self._next_retry_s = 0.0

    async def remove_leftovers(self) -> None:
        """Remove the filters of a daemon that was killed."""
        await self.remove_filters(self._route, await self.devices_with_filters(self._route))

    async def watch(self, devices: AbstractSet[int], origins: Mapping[int, Origin]) -> None:
        """Attach the programs to these devices, and detach them from all others.

        `origins` gives the origin of the packets that enter the node through each of its devices.
        """
        await self.detach(self._attachments.keys() - (devices & self.attached))
        self.problems = {index: text for index, text in self.problems.items() if index in devices}

        to_attach = self._due_for_attaching(devices)
        try:
            if to_attach and not self._objects:
                await self._load()
            if self._objects and origins != self._origins:
                self._write_origins(origins)
        except NetqosError as problem:
            self.problems |= dict.fromkeys(to_attach, problem.message)
        else:
            await self._attach_all(to_attach)

    async def detach(self, devices: Iterable[int]) -> None:
        """Detach the programs from those of the devices that have them."""
        leaving = self._attachments.keys() & devices
        if not leaving:
            return
        # The programs ignore a device without entries. So this takes effect at once, whereas each link takes its time.
        self.attached -= leaving
        self._beside_ingress_qdisc -= leaving
        self._delete_entries(leaving)
        for index in leaving:
            # If this fails or is cancelled, the device stays listed. Detaching a program twice does no harm.
            for attachment in self._attachments[index]:
                await pod_hooks.detach(self._route, attachment)
            del self._attachments[index]

    async def detach_misplaced(self) -> None:
        """Give up the devices whose programs have gone or been overtaken, so that `watch` attaches them again."""
        if not self.attached:
            return
        qdiscs = await Clsact(self._route).qdiscs()
        for index in sorted(self.attached):
            has_other_qdisc = (qdiscs.get(index) == "ingress") != (index in self._beside_ingress_qdisc)
            moved = [
                await pod_hooks.has_moved(self._route, attachment) for attachment in self._attachments[index]
            ]
            if has_other_qdisc or any(moved):
                await self.detach([index])

    async def unload(self) -> None:
        """Remove the programs and their maps from the kernel."""
        await self.detach(self._attachments)
        for descriptor in self._objects.values():
            if descriptor.kind == "prog":
                bpf.UNLISTED.discard(descriptor.id)
            descriptor.close()
        self._objects = {}
        self._origins = {}
        self.problems = {}

    def close(self) -> None:
        """Close the socket. Call `unload` first."""
        self._route.close()

    @classmethod
    async def devices_with_filters(cls, route: NetlinkSocket) -> list[int]:
        """Return the devices on which one of the programs is a filter."""
        devices = await Clsact(route).qdiscs()
        return [
            index
            for index in sorted(devices)
            if await pod_hooks.find_filters(route, index, cls.FILTER_HANDLE)
        ]

    @classmethod
    async def remove_filters(cls, route: NetlinkSocket, devices: Iterable[int]) -> None:
        """Delete the filters. Failures are ignored, because a filter may have gone with its qdisc or device."""
        for index in devices:
            await pod_hooks.remove_filters(route, index, cls.FILTER_HANDLE)

    @abstractmethod
    def _add_entries(self, index: int) -> None:
        """Add a device to the maps."""

    @abstractmethod
    def _delete_entries(self, devices: AbstractSet[int]) -> None:
        """Delete what the maps hold of these devices, if anything."""

    def _map(self, name: str) -> Map:
        return Map(self._objects[name])

    def _due_for_attaching(self, devices: AbstractSet[int]) -> list[int]:
        """Return the devices that lack the programs. Those with a problem are included once in `RETRY_S`."""
        is_retry_due = self._monotonic() >= self._next_retry_s
        if is_retry_due:
            self._next_retry_s = self._monotonic() + RETRY_S
        return [index for index in devices - self.attached if is_retry_due or index not in self.problems]

    async def _load(self) -> None:
        """Load the programs and their maps, and hide the programs from the rest of netqos."""
        self._objects = await asyncio.to_thread(self._load_objects)
        bpf.UNLISTED.update(loaded.id for loaded in self._objects.values() if loaded.kind == "prog")

    def _load_objects(self) -> dict[str, Descriptor]:
        return libbpf.load(self.OBJECT_FILE.read_bytes(), {}, needs_perfmon=False)

    def _hooks(self, index: int) -> list[tuple[Program, Device]]:
        """Return the programs for a pod's host-side device, each with the device on which it runs."""
        return [(program, Device(index)) for program in self.PROGRAMS]

    def _write_origins(self, origins: Mapping[int, Origin]) -> None:
        """Write only the entries that differ from the last ones."""
        origins_map = self._map("nq_origins")
        for index in self._origins.keys() - origins.keys():
            origins_map.delete(U32.pack(index))
        for index, origin in origins.items() - self._origins.items():
            origins_map.set(U32.pack(index), U32.pack(origin))
        self._origins = dict(origins)

    async def _attach_all(self, devices: list[int]) -> None:
        """Attach until `BUDGET_S` is spent. The next `watch` takes the remaining devices, unless they await a retry."""
        if not devices:
            return
        qdiscs = await Clsact(self._route).qdiscs()
        deadline_s = self._monotonic() + BUDGET_S
        spare_files = open_files.unused() - RESERVED_FILES
        for index in devices:
            programs = [program for program, _device in self._hooks(index)]
            gets_clsact = index not in qdiscs and all(program.adds_clsact for program in programs)
            has_hooks = self._has_tcx or qdiscs.get(index) == "clsact" or gets_clsact
            link_count = len(programs) if self._has_tcx else 0  # a filter keeps no file open
            if not has_hooks:
                self.problems[index] = "its device has no clsact qdisc, and the kernel no tcx (Linux 6.6)"
            elif link_count > max(0, spare_files):
                self.problems[index] = (
                    f"netqosd may open only {open_files.limit()} files, which is too few for the {self.PURPOSE} "
                    "programs of all pods; raise its hard limit (LimitNOFILE of netqosd or of the container runtime)"
                )
            elif self._monotonic() < deadline_s:
                if qdiscs.get(index) == "ingress":
                    self._beside_ingress_qdisc.add(index)
                try:
                    await self._attach(index)
                except (OSError, NetqosError) as problem:
                    self.problems[index] = f"cannot attach a {self.PURPOSE} program: {problem}"
                    await self.detach([index])  # the first program may be attached
                else:
                    spare_files -= link_count

    async def _attach(self, index: int) -> None:
        attachments = self._attachments.setdefault(index, [])
        self._add_entries(index)
        for program, device in self._hooks(index):
            attachment = Attachment(
                program=program,
                loaded=self._objects[program.name],
                device=device,
                filter_handle=self.FILTER_HANDLE,
            )
            attachments.append(attachment)
            await pod_hooks.attach(self._route, attachment, has_tcx=self._has_tcx)
        self.attached.add(index)
        self.problems.pop(index, None)

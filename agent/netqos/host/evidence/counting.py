"""Run the programs of bpf/counting.bpf.c on some of the pods' devices, and read their counters.

A tcx link is not pinned, so it ends with the process. Without tcx, a program is a filter on a clsact qdisc that exists
anyway: a new qdisc would keep a CNI from adding its `ingress` qdisc. The rest of netqos sees neither kind
(`bpf.UNLISTED`, `tc.without_counting`), so the programs pass for no foreign ones and keep no qdisc alive.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Final, NamedTuple

from pyroute2.netlink import rtnl

from netqos.errors import NetqosError
from netqos.host.evidence.origins import Origin
from netqos.linux import bpf, netlink
from netqos.linux.ebpf import libbpf, tcx
from netqos.linux.ebpf.syscall import Descriptor, Map
from netqos.linux.netlink import NetlinkSocket, Request
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.clsact import Clsact, direct_action
from netqos.model.levels import Direction

OBJECT_FILE: Final = Path(__file__).with_name("counting.bpf.o")
RETRY_S: Final = 30.0
BUDGET_S: Final = 2.0
"""The longest that one call attaches programs. Each tcx link waits for an RCU grace period."""

_PROGRAMS: Final = {"egress": "netqos_count_rx", "ingress": "netqos_count_tx"}
_U32: Final = struct.Struct("=I").pack
_FIELDS: Final = 16


class Counts(NamedTuple):
    """One direction of `struct counts`."""

    unknown_bytes: int
    unknown_packets: int
    uplink_bytes: int
    uplink_packets: int
    other_nic_bytes: int
    other_nic_packets: int
    pod_bytes: int
    pod_packets: int


class CountingPrograms:
    """Loads the programs when a device first needs them. `problems` says why a device has none."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the current network namespace."""
        self.problems: dict[int, str] = {}
        self._monotonic = monotonic
        self._route = NetlinkSocket.route()
        self._has_tcx = tcx.is_supported()
        self._objects: dict[str, Descriptor] = {}
        self._origins: dict[int, Origin] = {}
        self._links: dict[int, list[Descriptor]] = {}
        self._last: dict[int, list[int]] = {}
        self._retry_s = 0.0

    @property
    def attached(self) -> AbstractSet[int]:
        """The devices that have both programs."""
        return self._last.keys()

    async def remove_leftovers(self) -> None:
        """Remove the filters of a daemon that was killed."""
        if not self._has_tcx:
            await remove_filters(self._route, await devices_with_filters(self._route))

    async def watch(self, devices: AbstractSet[int], origins: Mapping[int, Origin]) -> None:
        """Attach the programs to these devices, and detach them from all others."""
        await self.detach(self._links.keys() - devices)
        is_retry = self._monotonic() >= self._retry_s
        if is_retry:
            self._retry_s = self._monotonic() + RETRY_S
        self.problems = {index: text for index, text in self.problems.items() if index in devices}
        missing = [index for index in devices - self.attached if is_retry or index not in self.problems]
        try:
            if missing and not self._objects:
                self._objects = libbpf.load(OBJECT_FILE.read_bytes(), {}, needs_perfmon=False)
                bpf.UNLISTED.update(self._objects[name].id for name in _PROGRAMS.values())
            if self._objects and origins != self._origins:
                self._write_origins(origins)
        except NetqosError as problem:
            self.problems |= dict.fromkeys(missing, problem.message)
        else:
            await self._attach_all(missing)

    def take(self, devices: Iterable[int]) -> dict[Direction, Counts]:
        """Return what attached devices have carried since the last call."""
        counts, moved = Map(self._objects["nq_counts"]), [0] * _FIELDS
        for index in devices:
            by_cpu = memoryview(counts.get(_U32(index)) or b"").cast("Q")
            now = [sum(by_cpu[field::_FIELDS]) for field in range(_FIELDS)]
            moved = [total + new - old for total, new, old in zip(moved, now, self._last[index], strict=True)]
            self._last[index] = now
        return {Direction.TX: Counts(*moved[:8]), Direction.RX: Counts(*moved[8:])}

    async def detach(self, devices: Iterable[int]) -> None:
        """Detach the programs from those of the devices that have them."""
        for index in self._links.keys() & devices:
            if not self._has_tcx:
                await remove_filters(self._route, [index])
            self._last.pop(index, None)
            for link in self._links.pop(index):
                await asyncio.to_thread(link.close)
            Map(self._objects["nq_counts"]).delete(_U32(index))

    async def unload(self) -> None:
        """Remove the programs and their maps from the kernel."""
        await self.detach(self._links)
        for descriptor in self._objects.values():
            descriptor.close()
        self._objects, self._origins, self.problems = {}, {}, {}

    def close(self) -> None:
        """Close the socket. Call `unload` first."""
        self._route.close()

    def _write_origins(self, origins: Mapping[int, Origin]) -> None:
        table = Map(self._objects["nq_origins"])
        for index in self._origins.keys() - origins.keys():
            table.delete(_U32(index))
        for index, origin in origins.items() - self._origins.items():
            table.set(_U32(index), _U32(origin))
        self._origins = dict(origins)

    async def _attach_all(self, devices: list[int]) -> None:
        qdiscs = await Clsact(self._route).qdiscs() if devices and not self._has_tcx else {}
        end_s = self._monotonic() + BUDGET_S
        for index in devices:
            if not self._has_tcx and qdiscs.get(index) != "clsact":
                self.problems[index] = "its device has no clsact qdisc, and the kernel no tcx (Linux 6.6)"
            elif self._monotonic() < end_s:
                try:
                    await self._attach(index)
                except (OSError, NetqosError) as problem:
                    self.problems[index] = f"cannot attach a counting program: {problem}"
                    await self.detach([index])

    async def _attach(self, index: int) -> None:
        links = self._links[index] = []
        Map(self._objects["nq_counts"]).set(_U32(index), b"")
        for hook, name in _PROGRAMS.items():
            program = self._objects[name]
            if self._has_tcx:
                links.append(await asyncio.to_thread(tcx.attach, program, index, hook))
                continue
            options = direct_action(program.fd, tc.COUNTING_NAME)
            (failure,) = await self._route.write([_filter_request(index, hook, options)])
            if failure is not None:
                raise OSError(failure.code, failure.message)
        self._last[index] = [0] * _FIELDS
        self.problems.pop(index, None)


async def devices_with_filters(route: NetlinkSocket) -> list[int]:
    """Return the devices on which a counting program is a filter."""
    found = {
        index
        for index in await Clsact(route).qdiscs()
        for parent in tc.HOOKS.values()
        for message in await route.dump(tc_requests.dump_filters(index, parent))
        if tc.decode_filter(message.body).program == tc.COUNTING_NAME
    }
    return sorted(found)


async def remove_filters(route: NetlinkSocket, devices: Iterable[int]) -> None:
    """Delete the counting filters. Failures are ignored, because a filter may have gone with its qdisc or device."""
    await route.write([_filter_request(index, hook) for index in devices for hook in _PROGRAMS])


def _filter_request(index: int, hook: str, options: bytes = b"") -> Request:
    """Add the filter, or without `options` delete it. Among the filters of preference 1, the newest runs first."""
    return tc_requests.request(
        rtnl.RTM_NEWTFILTER if options else rtnl.RTM_DELTFILTER,
        netlink.CREATE if options else 0,
        index,
        handle=tc.COUNTING_HANDLE,
        parent=tc.HOOKS[hook],
        info=tc_requests.filter_info(1, tc.ALL_PROTOCOLS),
        kind="bpf",
        options=options,
    )

"""Run the programs of bpf/counting.bpf.c on some of the pods' devices, and read their counters.

A pod's host-side device may count more traffic than the pod's classes. Either that traffic bypasses shaping, or it
stays within the node. Two BPF programs, one for each direction, tell these apart without knowing the CNI. They change
no packet, and count each by its *origin*: the kind of device at its other end, such as an uplink or another pod's.

Example: the caller passes ifindex 12 to `watch`, and then calls `take` at each reading. The kernel keeps running
totals for each CPU. If two CPUs have counted 3,000 and 1,500 bytes from the uplink to the pod, and the sum was 1,000 at
the last call, `take` returns 3,500 as `uplink_bytes` of the direction RX.

A program is attached in one of two ways:

- By a tcx link (Linux 6.6). The link is not pinned, so it ends with the process.
- Without tcx, as a filter on a clsact qdisc that exists anyway: a new qdisc would keep a CNI from adding its `ingress`
  qdisc. A filter outlives a killed daemon, so the next start or `netqosctl cleanup` removes it.

When the rest of netqos lists a device's programs and filters, these are left out (`bpf.UNLISTED`,
`tc.without_counting`). Otherwise netqos would mistake them for another tool's programs. It would also keep a clsact
qdisc of its own that it no longer needs, because it deletes one only if no filter is left on it.
"""

from __future__ import annotations

import asyncio
import itertools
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
"""How often the devices with a problem are tried again."""

BUDGET_S: Final = 2.0
"""The longest that one call attaches programs. Each tcx link waits for an RCU grace period."""

_PROGRAMS: Final = {"egress": "netqos_count_rx", "ingress": "netqos_count_tx"}
"""The program for each hook. What leaves the host-side device is what the pod receives."""

_U32: Final = struct.Struct("=I").pack
_FIELDS_PER_DIRECTION: Final = 8
_FIELDS: Final = 2 * _FIELDS_PER_DIRECTION
"""The 64-bit counters of `struct counts`: the `Counts` of TX, then those of RX."""


class Counts(NamedTuple):
    """One direction of `struct counts`: the traffic by its origin."""

    unknown_bytes: int
    unknown_packets: int
    uplink_bytes: int
    uplink_packets: int
    other_nic_bytes: int
    other_nic_packets: int
    pod_bytes: int
    pod_packets: int


class CountingPrograms:
    """Loads the programs when a device first needs them. Devices are given by ifindex."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the current network namespace."""
        self.problems: dict[int, str] = {}
        """Why a device has no programs."""
        self._monotonic = monotonic
        self._route = NetlinkSocket.route()
        self._has_tcx = tcx.is_supported()
        self._objects: dict[str, Descriptor] = {}
        """The programs and maps by name. Empty while they are not loaded."""
        self._origins: dict[int, Origin] = {}
        """The contents of the map `nq_origins`."""
        self._links: dict[int, list[Descriptor]] = {}
        """The tcx links, if any, of each device on which attaching has begun. `detach` must clean up these devices."""
        self._last_totals: dict[int, list[int]] = {}
        """The counters at the last `take`, of each device on which attaching has succeeded."""
        self._next_retry_s = 0.0

    @property
    def attached(self) -> AbstractSet[int]:
        """The devices that have both programs."""
        return self._last_totals.keys()

    async def remove_leftovers(self) -> None:
        """Remove the filters of a daemon that was killed."""
        if not self._has_tcx:
            await remove_filters(self._route, await devices_with_filters(self._route))

    async def watch(self, devices: AbstractSet[int], origins: Mapping[int, Origin]) -> None:
        """Attach the programs to these devices, and detach them from all others.

        `origins` gives the origin of the packets that enter the node through each of its devices.
        """
        await self.detach(self._links.keys() - devices)
        self.problems = {index: text for index, text in self.problems.items() if index in devices}

        to_attach = self._due_for_attaching(devices)
        try:
            if to_attach and not self._objects:
                self._load()
            if self._objects and origins != self._origins:
                self._write_origins(origins)
        except NetqosError as problem:
            self.problems |= dict.fromkeys(to_attach, problem.message)
        else:
            await self._attach_all(to_attach)

    def take(self, devices: Iterable[int]) -> dict[Direction, Counts]:
        """Return what these attached devices have carried together since the last call."""
        counts_map = Map(self._objects["nq_counts"])
        carried = [0] * _FIELDS
        for index in devices:
            totals = _read_totals(counts_map, index)
            last_totals = self._last_totals[index]
            for field in range(_FIELDS):
                carried[field] += totals[field] - last_totals[field]
            self._last_totals[index] = totals
        return {
            Direction.TX: Counts(*carried[:_FIELDS_PER_DIRECTION]),
            Direction.RX: Counts(*carried[_FIELDS_PER_DIRECTION:]),
        }

    async def detach(self, devices: Iterable[int]) -> None:
        """Detach the programs from those of the devices that have them."""
        for index in self._links.keys() & devices:
            if not self._has_tcx:
                await remove_filters(self._route, [index])
            self._last_totals.pop(index, None)
            for link in self._links.pop(index):
                await asyncio.to_thread(link.close)
            Map(self._objects["nq_counts"]).delete(_U32(index))

    async def unload(self) -> None:
        """Remove the programs and their maps from the kernel."""
        await self.detach(self._links)
        for descriptor in self._objects.values():
            descriptor.close()
        self._objects = {}
        self._origins = {}
        self.problems = {}

    def close(self) -> None:
        """Close the socket. Call `unload` first."""
        self._route.close()

    def _due_for_attaching(self, devices: AbstractSet[int]) -> list[int]:
        """Return the devices that lack the programs. Those with a problem are included once in `RETRY_S`."""
        is_retry_due = self._monotonic() >= self._next_retry_s
        if is_retry_due:
            self._next_retry_s = self._monotonic() + RETRY_S
        return [index for index in devices - self.attached if is_retry_due or index not in self.problems]

    def _load(self) -> None:
        """Load the programs and their maps, and hide the programs from the rest of netqos."""
        self._objects = libbpf.load(OBJECT_FILE.read_bytes(), {}, needs_perfmon=False)
        bpf.UNLISTED.update(self._objects[name].id for name in _PROGRAMS.values())

    def _write_origins(self, origins: Mapping[int, Origin]) -> None:
        """Write only the entries that differ from the last ones."""
        origins_map = Map(self._objects["nq_origins"])
        for index in self._origins.keys() - origins.keys():
            origins_map.delete(_U32(index))
        for index, origin in origins.items() - self._origins.items():
            origins_map.set(_U32(index), _U32(origin))
        self._origins = dict(origins)

    async def _attach_all(self, devices: list[int]) -> None:
        """Attach until `BUDGET_S` is spent. The next `watch` takes the remaining devices, unless they await a retry."""
        qdiscs = await Clsact(self._route).qdiscs() if devices and not self._has_tcx else {}
        deadline_s = self._monotonic() + BUDGET_S
        for index in devices:
            has_hooks = self._has_tcx or qdiscs.get(index) == "clsact"
            if not has_hooks:
                self.problems[index] = "its device has no clsact qdisc, and the kernel no tcx (Linux 6.6)"
            elif self._monotonic() < deadline_s:
                try:
                    await self._attach(index)
                except (OSError, NetqosError) as problem:
                    self.problems[index] = f"cannot attach a counting program: {problem}"
                    await self.detach([index])  # the first program may be attached

    async def _attach(self, index: int) -> None:
        links: list[Descriptor] = []
        self._links[index] = links
        # The programs count only on a device that has an entry. An empty value is filled with zeros.
        Map(self._objects["nq_counts"]).set(_U32(index), b"")

        for hook, name in _PROGRAMS.items():
            program = self._objects[name]
            if self._has_tcx:
                links.append(await asyncio.to_thread(tcx.attach, program, index, hook))
            else:
                await self._add_filter(program, index, hook)

        self._last_totals[index] = [0] * _FIELDS
        self.problems.pop(index, None)

    async def _add_filter(self, program: Descriptor, index: int, hook: str) -> None:
        options = direct_action(program.fd, tc.COUNTING_NAME)
        (failure,) = await self._route.write([_filter_request(index, hook, options)])
        if failure is not None:
            raise OSError(failure.code, failure.message)


def _read_totals(counts_map: Map, index: int) -> list[int]:
    """Return a device's counters, summed over all CPUs. The map's value is one `struct counts` after another."""
    of_all_cpus = memoryview(counts_map.get(_U32(index)) or b"").cast("Q")
    return [sum(of_all_cpus[field::_FIELDS]) for field in range(_FIELDS)]


async def devices_with_filters(route: NetlinkSocket) -> list[int]:
    """Return the devices on which a counting program is a filter."""
    devices: set[int] = set()
    for index in await Clsact(route).qdiscs():
        for parent in tc.HOOKS.values():
            messages = await route.dump(tc_requests.dump_filters(index, parent))
            programs = [tc.decode_filter(message.body).program for message in messages]
            if tc.COUNTING_NAME in programs:
                devices.add(index)
    return sorted(devices)


async def remove_filters(route: NetlinkSocket, devices: Iterable[int]) -> None:
    """Delete the counting filters. Failures are ignored, because a filter may have gone with its qdisc or device."""
    await route.write([_filter_request(index, hook) for index, hook in itertools.product(devices, _PROGRAMS)])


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

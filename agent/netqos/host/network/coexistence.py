"""Scan the node for other software's qdiscs, filters, BPF programs and flowtables. None of them is modified.

`cni_limits` and `bypass` interpret the result. If a CNI limits any pod, the scan also maps addresses to pod devices.

Listing the filters of a pod's device takes two dumps, too many for hundreds of pods in every scan. A pod's device is
stable once two consecutive scans found it unchanged and without a limiter. While its link and qdiscs stay the same, its
filters are listed in one of `SCANS_PER_CYCLE` scans, so a program added later is found within a minute. The first
foreign filter on a pod's egress hook cannot wait that long, because it decides the backend. Its notification starts a
scan.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from pyroute2.netlink import rtnl

from netqos.host.blocking import run_blocking
from netqos.linux import bpf
from netqos.linux.bpf import Program
from netqos.linux.monitor import Subscription, is_type
from netqos.linux.network.link_kinds import POD_KINDS
from netqos.linux.network.links import Link
from netqos.linux.network.peer_addresses import PeerAddresses
from netqos.linux.network.pod_devices import bind_addresses, pod_pairs
from netqos.linux.reader import READ_ERRORS, NetworkReader
from netqos.linux.traffic_control import tc
from netqos.linux.traffic_control.tc import Filter, Flowtable, Qdisc

RECHECK_S = 10.0
"""The interval between scans."""

SCANS_PER_CYCLE = 6
"""The number of scans over which the stable pod devices are spread."""

MANAGED_MAJORS = frozenset({0x4E51, 0x4E52, 0x4E54})
"""The qdisc majors of the HTB trees and limiters that netqos manages."""

CALICO_IFB_PREFIX = "bwcali"

_RTNLGRP_TC = 4
_NO_NEW_FILTER = ((replace(is_type(rtnl.RTM_NEWTFILTER), is_equal=False),),)

_PLUGIN_HTB_HANDLE = 0x10000
_PLUGIN_SHAPED_CLASS = 0x10030


@dataclass(frozen=True, slots=True, kw_only=True)
class AttachedFilter:
    """A filter or program on a device's `ingress` or `egress` hook. `by` is `clsact` or `tcx`."""

    hook: str
    by: str
    filter: Filter


@dataclass(frozen=True, slots=True, kw_only=True)
class Device:
    """A link with its qdiscs and filters. `xdp` is the id of its XDP program, or 0."""

    index: int
    name: str
    kind: str = ""
    qdiscs: tuple[Qdisc, ...] = ()
    hooked: tuple[AttachedFilter, ...] = ()
    xdp: int = 0

    @property
    def is_bare(self) -> bool:
        """Whether the device has no qdisc, filter or program."""
        return not (self.qdiscs or self.hooked or self.xdp)

    @property
    def root(self) -> Qdisc | None:
        """The root qdisc, if the kernel lists one."""
        return next((qdisc for qdisc in self.qdiscs if qdisc.parent == tc.ROOT), None)

    @property
    def limiter(self) -> Qdisc | None:
        """The root qdisc, if it is a foreign rate limiter such as a CNI's tbf."""
        root = self.root
        return (
            root if root is not None and root.rate_bps and root.handle >> 16 not in MANAGED_MAJORS else None
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class ScanResult:
    """The result of a scan.

    `devices` omits bare devices. `behind` maps an ifindex to the addresses reached through it, and is empty unless some
    device has a limiter. `egress_filter` describes the first foreign filter that was seen to be able to end the egress
    hook of a pod's device. It stays set, so that a moment without such pods does not switch the backend.
    """

    devices: Mapping[int, Device] = field(default_factory=dict)
    flowtables: tuple[Flowtable, ...] = ()
    programs: Mapping[int, Program] = field(default_factory=dict)
    behind: Mapping[int, frozenset[str]] = field(default_factory=dict)
    egress_filter: str = ""


EMPTY_SCAN = ScanResult()


@dataclass(frozen=True, slots=True, kw_only=True)
class _CachedDevice:
    link: Link
    qdiscs: list[Qdisc]
    device: Device
    is_stable: bool


class CoexistenceScanner:
    """Runs the scans. Create and use it in the namespace to observe; bpf(2) uses the caller's. Not thread-safe."""

    def __init__(self) -> None:
        """Open the netlink sockets. Raises OSError on failure."""
        with contextlib.ExitStack() as on_error:
            self._reader = on_error.enter_context(contextlib.closing(NetworkReader()))
            self._new_filters = Subscription([_RTNLGRP_TC], ignore=_NO_NEW_FILTER)
            on_error.pop_all()
        self._scanned_s = float("-inf")
        self._result = EMPTY_SCAN
        self._cache: dict[int, _CachedDevice] = {}
        self._scans = 0
        self._peers = PeerAddresses(lambda: self._scanned_s)

    async def poll(self, *, now_s: float, uplinks: Collection[int] = ()) -> ScanResult:
        """Return a scan that is at most `RECHECK_S` old, or the previous one on failure. `now_s` is monotonic.

        The ifindexes in `uplinks` are never treated as pod devices.
        """
        has_new_filter = not self._result.egress_filter and self._forget_devices_with_new_filters()
        if has_new_filter or now_s - self._scanned_s >= RECHECK_S:
            self._scanned_s = now_s
            with contextlib.suppress(*READ_ERRORS):
                self._result = await self._scan(uplinks)
        return self._result

    def read(self, *, now_s: float, uplinks: Collection[int] = ()) -> ScanResult:
        """Run `poll` synchronously."""
        return run_blocking(self.poll(now_s=now_s, uplinks=uplinks))

    def close(self) -> None:
        """Close the sockets."""
        self._reader.close()
        self._new_filters.close()
        self._peers.close()

    def _forget_devices_with_new_filters(self) -> bool:
        """Return whether another process has added a filter that may end an egress hook, since the last call."""
        devices = {
            tc.TCMSG.unpack_from(body)[1]
            for kind, body in self._new_filters.drain()
            if kind == rtnl.RTM_NEWTFILTER
            and tc.TCMSG.unpack_from(body)[3] == tc.HOOKS["egress"]
            and _hides_later_filters(tc.decode_filter(body))
        }
        for index in devices:
            self._cache.pop(index, None)
        return bool(devices)

    async def _addresses_by_device(self, uplinks: Collection[int]) -> dict[int, frozenset[str]]:
        links = {index: cached.link for index, cached in self._cache.items()}
        routes = await self._reader.main_routes()
        pairs = pod_pairs(links, uplinks)
        routed = {index for _address, index in routes.hosts()}
        behind = await self._peers.read({index: pairs[index] for index in pairs.keys() - routed})
        device_addresses: dict[int, frozenset[str]] = {}
        for address, index in bind_addresses(
            pairs, routes=routes, earlier={}, behind=behind, devices=links
        ).items():
            device_addresses[index] = device_addresses.get(index, frozenset()) | {address}
        return device_addresses

    async def _scan(self, uplinks: Collection[int]) -> ScanResult:
        qdiscs: dict[int, list[Qdisc]] = {}
        for qdisc in await self._reader.qdiscs(skip_leaves_of=MANAGED_MAJORS):
            qdiscs.setdefault(qdisc.device, []).append(qdisc)
        self._scans += 1
        self._cache = {
            index: await self._refresh(link, qdiscs.get(index, []), is_uplink=index in uplinks)
            for index, link in (await self._reader.links()).items()
        }
        devices = {index: cached.device for index, cached in self._cache.items() if not cached.device.is_bare}
        program_ids = {
            hooked.filter.program_id for device in devices.values() for hooked in device.hooked
        } - {0}
        return ScanResult(
            devices=devices,
            flowtables=tuple(await self._reader.flowtables()),
            programs={program_id: bpf.program(program_id) for program_id in program_ids},
            behind=await self._addresses_by_device(uplinks) if _has_limiter(devices.values()) else {},
            egress_filter=self._result.egress_filter or _foreign_egress_filter(devices.values(), uplinks),
        )

    async def _refresh(self, link: Link, qdiscs: list[Qdisc], *, is_uplink: bool) -> _CachedDevice:
        cached = self._cache.get(link.index)
        is_due = is_uplink or (link.index + self._scans) % SCANS_PER_CYCLE == 0
        if (
            cached is not None
            and cached.is_stable
            and (cached.link, cached.qdiscs) == (link, qdiscs)
            and not is_due
        ):
            return cached
        device = Device(
            index=link.index,
            name=link.name,
            kind=link.kind,
            qdiscs=tuple([await self._with_plugin_rate(qdisc, link) for qdisc in qdiscs]),
            hooked=(*await self._clsact_filters(link.index, qdiscs), *_tcx_programs(link.index)),
            xdp=link.xdp,
        )
        is_redirected = any(hooked.hook == "ingress" and hooked.filter.target for hooked in device.hooked)
        is_unlimited_pod = device.kind in POD_KINDS and device.limiter is None and not is_redirected
        is_stable = is_unlimited_pod and cached is not None and cached.device == device
        return _CachedDevice(link=link, qdiscs=qdiscs, device=device, is_stable=is_stable)

    async def _with_plugin_rate(self, qdisc: Qdisc, link: Link) -> Qdisc:
        """Fill in the rate of the HTB qdisc that the CNI bandwidth plugin creates since its version 1.6."""
        is_plugin_htb = (qdisc.kind, qdisc.handle, qdisc.parent) == ("htb", _PLUGIN_HTB_HANDLE, tc.ROOT)
        if not is_plugin_htb or (link.kind not in POD_KINDS and link.kind != "ifb"):
            return qdisc
        rates = await self._reader.class_rates(link.index)
        rate_bps, burst_s = rates.get(_PLUGIN_SHAPED_CLASS, (0, 0))
        return replace(qdisc, rate_bps=rate_bps, burst_s=burst_s)

    async def _clsact_filters(self, device: int, qdiscs: Iterable[Qdisc]) -> list[AttachedFilter]:
        kinds = {qdisc.kind for qdisc in qdiscs}
        hooks = tuple(tc.HOOKS) if "clsact" in kinds else ("ingress",) if "ingress" in kinds else ()
        return [
            AttachedFilter(hook=hook, by="clsact", filter=tc_filter)
            for hook in hooks
            for tc_filter in await self._reader.filters(device, hook)
        ]


def _foreign_egress_filter(devices: Iterable[Device], uplinks: Collection[int]) -> str:
    """Describe a foreign filter that may end the egress hook of a pod's device, or return "" if there is none.

    tcx programs do not count. Without CAP_SYS_ADMIN, their names cannot be read to tell them from those of netqos.
    """
    for device in devices:
        for hooked in device.hooked if device.kind in POD_KINDS and device.index not in uplinks else ():
            if (hooked.hook, hooked.by) == ("egress", "clsact") and _hides_later_filters(hooked.filter):
                return f"{hooked.filter.program or hooked.filter.kind} on {device.name}"
    return ""


def _hides_later_filters(tc_filter: Filter) -> bool:
    return tc_filter.sees_packets and tc_filter.may_end_hook_for_all and not tc_filter.is_managed


def _has_limiter(devices: Iterable[Device]) -> bool:
    """Check for a CNI's limiter, or the IFB of one that Calico could not complete."""
    return any(device.limiter is not None or device.name.startswith(CALICO_IFB_PREFIX) for device in devices)


def _tcx_programs(device: int) -> list[AttachedFilter]:
    return [
        AttachedFilter(
            hook=hook, by="tcx", filter=Filter(kind="bpf", program="a program", program_id=program_id)
        )
        for hook in tc.HOOKS
        for program_id in bpf.attached(device, hook)
    ]

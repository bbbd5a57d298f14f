"""Track the uplinks, policy routing and local addresses of this network namespace.

Netlink notifications only mark the report as stale; the data always comes from a fresh query. Everything is read again
after lost notifications, after a configuration change, and every `RECHECK_S`. `uplinks` selects the devices.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path

import psutil
from pyroute2.netlink import NLMSG_OVERRUN, rtnl

from netqos.host.blocking import run_blocking
from netqos.host.network import device_kinds, felix, tunnels
from netqos.host.network.device_kinds import is_external
from netqos.host.network.policy_routing import PolicyRoutes
from netqos.host.network.stacking import carriers, lower_device, shaping_points, switch_nics
from netqos.host.network.uplinks import Candidate, Selection, bond_members, is_nic, select, unshaped_nics
from netqos.linux.monitor import Rule, Subscription, byte_is, byte_is_not, is_type
from netqos.linux.network.ethtool import read_tx_queues
from netqos.linux.network.link_kinds import BOND_KINDS, MASTER_KINDS, OVS
from netqos.linux.network.links import Link, decode_link, link_index
from netqos.linux.reader import READ_ERRORS, NetworkReader
from netqos.model.health import Finding, error
from netqos.model.inputs import Tunnel, UplinkFacts
from netqos.model.pod_networks import CALICO_EBPF
from netqos.model.routing import RoutedRule
from netqos.settings.values import ConfiguredUplink

RECHECK_S = 30.0
"""The interval of full reads. No notification reports a tcx program, nor every change of a link's speed."""

Configured = tuple[ConfiguredUplink, ...] | None

_MAX_STACK_DEPTH = 4
_LINK_EVENTS = frozenset({rtnl.RTM_NEWLINK, rtnl.RTM_DELLINK})
_ADDRESS_EVENTS = frozenset({rtnl.RTM_NEWADDR, rtnl.RTM_DELADDR})

_GROUPS = (1, 5, 7, 8, 9, 11, 19, 32)
"""RTNLGRP_LINK, the address, route and rule groups of IPv4 and IPv6, and RTNLGRP_NEXTHOP."""

_FAMILY_OFFSET, _PREFIX_LENGTH_OFFSET, _SCOPE_OFFSET = 0, 1, 3  # in struct rtmsg and struct ifaddrmsg
_RT_SCOPE_LINK = 253
_IGNORED_EVENTS: tuple[Rule, ...] = (
    *(
        (is_type(kind), byte_is_not(_PREFIX_LENGTH_OFFSET, 0), byte_is_not(_PREFIX_LENGTH_OFFSET, 1))
        for kind in (rtnl.RTM_NEWROUTE, rtnl.RTM_DELROUTE)
    ),
    *(
        (is_type(kind), byte_is(_FAMILY_OFFSET, socket.AF_INET6), byte_is(_SCOPE_OFFSET, _RT_SCOPE_LINK))
        for kind in _ADDRESS_EVENTS
    ),
)
"""Routes longer than /1 and IPv6 link-local addresses, both of which change with every pod."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkReport:
    """The uplinks in order of preference, the node's addresses, findings, the routing rules and the tunnels.

    `pod_network` stays set once it has been seen, so that a restart of the CNI does not switch the backend.
    """

    uplinks: tuple[UplinkFacts, ...] = ()
    addresses: frozenset[str] = frozenset()
    findings: tuple[Finding, ...] = ()
    routing: tuple[RoutedRule, ...] = ()
    tunnels: tuple[Tunnel, ...] = ()
    pod_network: str = ""


@dataclass(slots=True)
class _Stale:
    uplinks: bool = True
    addresses: bool = True


class LinkTracker:
    """Keeps a `LinkReport` current. Create and use it in the namespace to observe. Not thread-safe."""

    def __init__(self, *, sys_root: Path = Path("/sys")) -> None:
        """Open the netlink sockets. Raises OSError on failure."""
        self._sys_root = sys_root
        with contextlib.ExitStack() as on_error:
            self._reader = on_error.enter_context(contextlib.closing(NetworkReader()))
            self._events = Subscription(_GROUPS, ignore=_IGNORED_EVENTS)
            on_error.pop_all()
        self._stale = _Stale()
        self._watched: frozenset[int] = frozenset()
        self._is_uplink_missing = True
        self._configured: Configured = None
        self._full_read_s = float("-inf")
        self._speeds_mbit: Mapping[str, int] = {}
        self._report = LinkReport()

    def fileno(self) -> int:
        """Return a descriptor that becomes readable after a change. `has_news` drains it."""
        return self._events.fileno()

    def has_news(self) -> bool:
        """Drain pending notifications and check whether the report is stale. Only a link's last state counts."""
        changed: dict[int, bytes] = {}
        for kind, body in self._events.drain():
            if kind in _LINK_EVENTS:
                changed[link_index(body)] = body
            else:
                self._stale.addresses |= kind in _ADDRESS_EVENTS or kind == NLMSG_OVERRUN
                self._stale.uplinks |= kind not in _ADDRESS_EVENTS
        self._stale.uplinks = self._stale.uplinks or any(map(self._affects_uplinks, changed.values()))
        return self._stale.uplinks or self._stale.addresses

    async def poll(self, configured: Configured, *, now_s: float) -> LinkReport:
        """Return the current report. Without `configured` uplinks, follow the default routes. `now_s` is monotonic.

        If the kernel cannot be read, return the previous report with a `links-unreadable` finding.
        """
        try:
            self.has_news()
            if configured != self._configured or now_s - self._full_read_s >= RECHECK_S:
                self._stale = _Stale()
            self._configured = configured
            await self._refresh(now_s)
        except READ_ERRORS as problem:
            self._stale = _Stale()
            return replace(self._report, findings=(*self._report.findings, _unreadable(problem)))
        return self._report

    def read(self, configured: Configured, *, now_s: float) -> LinkReport:
        """Run `poll` synchronously."""
        return run_blocking(self.poll(configured, now_s=now_s))

    def local_addresses(self) -> frozenset[str]:
        """Return the node's addresses as of the last read. No workload may be classified by one of them."""
        return self._report.addresses

    def close(self) -> None:
        """Close the sockets."""
        self._events.close()
        self._reader.close()

    async def _refresh(self, now_s: float) -> None:
        # `has_news` may run between the queries, so reset the flags first. Any link event then counts, because the
        # set of watched devices is about to change.
        stale = self._stale
        self._stale = _Stale(uplinks=False, addresses=False)
        self._is_uplink_missing |= stale.uplinks
        try:
            report = await self._read_uplinks() if stale.uplinks else self._report
            addresses = await self._reader.addresses() if stale.addresses else self._report.addresses
        except BaseException:
            self._stale = _Stale()
            raise
        self._report = replace(report, addresses=addresses)
        if stale.uplinks and stale.addresses:
            self._full_read_s = now_s

    def _affects_uplinks(self, body: bytes) -> bool:
        if self._is_uplink_missing or link_index(body) in self._watched:
            return True
        link = decode_link(body)
        is_new_network = not self._report.pod_network and device_kinds.pod_network(link)
        if is_new_network or tunnels.makes_new_packets(link):
            return True
        is_named = any(fnmatchcase(link.name, uplink.name) for uplink in self._configured or ())
        is_free_nic = is_nic(link) and (not link.master or link.slave_kind == OVS)
        return link.master in self._watched or is_free_nic or (is_named and is_external(link))

    async def _read_uplinks(self) -> LinkReport:
        routes = PolicyRoutes.of(await self._reader.rules(), await self._reader.default_routes())
        named = [(uplink, await self._reader.link(uplink.name)) for uplink in self._configured or ()]
        links = await self._reader.links()
        # psutil queries every device and fails as a whole, which must not make a known speed unknown.
        with contextlib.suppress(OSError, UnicodeError):
            self._speeds_mbit = link_speeds_mbit()

        active, standby = (_existing(indexes, links) for indexes in routes.main_devices())
        by_rule = [link for link in _existing(routes.rule_devices(), links) if is_external(link)]
        on_routes = _with_related((*active, *standby, *by_rule), links)
        if self._configured is None:
            known = on_routes
            points = shaping_points(active, standby, known, by_rule=by_rule)
            candidates = [
                replace(self._candidate(point.link, known), serves=point.serves) for point in points
            ]
            selection = select(candidates, [])
            self._is_uplink_missing = not points
        else:
            selection, known = self._select_configured(named, links)
            self._is_uplink_missing = not known or not all(uplink.present for uplink in selection.uplinks)
        self._watched = frozenset((*known, *on_routes))
        return LinkReport(
            pod_network=self._report.pod_network or await self._find_pod_network(links, known),
            uplinks=selection.uplinks,
            findings=(*selection.findings, *unshaped_nics(links.values(), known)),
            routing=routes.routed_rules({**on_routes, **known}, selection.uplinks),
            tunnels=tunnels.find(links.values(), selection.uplinks),
        )

    async def _find_pod_network(self, links: Mapping[int, Link], uplinks: Mapping[int, Link]) -> str:
        """Name the pod network by its devices, or else by its programs. `uplinks` include their related links."""
        networks = (device_kinds.pod_network(link) for link in links.values() if link.index not in uplinks)
        if network := next(filter(None, networks), ""):
            return network
        for link in uplinks.values():
            if await felix.is_attached(link, self._reader):
                return CALICO_EBPF
        return ""

    def _select_configured(
        self, named: list[tuple[ConfiguredUplink, Link | None]], links: Mapping[int, Link]
    ) -> tuple[Selection, dict[int, Link]]:
        """Select by name, then by pattern; also return the selected links with their related links.

        A pattern without a match counts as missing only when no entry has one, so that one list serves unlike nodes.
        """
        present = [(uplink, link) for uplink, link in named if link is not None]
        absent = [uplink for uplink, link in named if link is None]
        patterns = [uplink for uplink in absent if device_kinds.is_pattern(uplink.name)]
        for uplink in patterns:
            taken = {link.index for _, link in present}
            matches = device_kinds.expand(uplink.name, list(links.values()))
            present += [(uplink, link) for link in matches if link.index not in taken]
        missing = [
            (uplink.name, uplink.bandwidth) for uplink in absent if uplink not in patterns or not present
        ]
        known = _with_related((link for _, link in present), links)
        candidates = [
            replace(self._candidate(link, known), configured=uplink.bandwidth) for uplink, link in present
        ]
        return select(candidates, missing), known

    def _candidate(self, link: Link, known: Mapping[int, Link]) -> Candidate:
        below = carriers(link, known)
        return Candidate(
            link=link,
            speed_mbit=self._speeds_mbit.get(link.name),
            is_paravirtual=device_kinds.is_paravirtual(link, known, partial(_driver, self._sys_root)),
            driver=_driver(self._sys_root, link.name),
            is_multiqueue=device_kinds.is_multiqueue(link, known, read_tx_queues),
            carriers=below,
            bond_members=bond_members(_existing(below, known), self._speeds_mbit),
            members=tuple(other for other in known.values() if other.master == link.index),
            sysfs=_sysfs_identity(self._sys_root, link.name),
        )


def link_speeds_mbit() -> dict[str, int]:
    """Return the speed in Mbit/s of each device whose driver reports one, in this process's network namespace."""
    return {name: stats.speed for name, stats in psutil.net_if_stats().items() if stats.speed}


def _existing(indexes: Iterable[int], links: Mapping[int, Link]) -> list[Link]:
    return [links[index] for index in indexes if index in links]


def _with_related(start: Iterable[Link], links: Mapping[int, Link]) -> dict[int, Link]:
    """Add the links' lower devices, the bonds that they belong to, and the members of bonds and bridges."""
    known = {link.index: link for link in start}
    frontier = list(known.values())
    for _ in range(_MAX_STACK_DEPTH):
        related = [lower_device(link) for link in frontier]
        related += [link.master for link in frontier if link.slave_kind in BOND_KINDS]
        masters = {link.index for link in frontier if link.kind in MASTER_KINDS}
        related += [link.index for link in links.values() if link.master in masters]
        related += [nic.index for link in frontier for nic in switch_nics(link, links)]
        frontier = [link for link in _existing(related, links) if link.index not in known]
        known |= {link.index: link for link in frontier}
    return known


def _driver(sys_root: Path, name: str) -> str:
    """Return the name of a device's driver, or an empty string if /sys shows none."""
    try:
        return (sys_root / "class/net" / name / "device/driver").readlink().name
    except OSError:
        return ""


def _sysfs_identity(sys_root: Path, name: str) -> tuple[int, str] | None:
    """Return a device's ifindex and MAC according to /sys, or None if /sys does not list it."""
    folder = sys_root / "class/net" / name
    try:
        index = int((folder / "ifindex").read_text(encoding="ascii"))
        return index, (folder / "address").read_text(encoding="ascii").strip()
    except (OSError, ValueError):
        return None


def _unreadable(problem: Exception) -> Finding:
    return error(
        "links-unreadable",
        "netlink",
        f"cannot read links and routes: {problem}; using the previous uplinks and addresses",
        hint="netqos keeps retrying; if this persists, check that it may use netlink sockets",
    )

"""Count packets that have no class by address, in temporary nft tables, and report the pods they belong to.

Egress: the managed table sees only packets that pass the IP stack. Any other packet, and one whose priority was
overwritten, lands in the uplink's leaf for unknown traffic. A chain at the netdev egress hook (Linux 5.16), which runs
before the qdisc, counts these packets and keeps their sources for a minute. A classified packet costs one comparison.
Packets that tc or eBPF redirects to the uplink skip this hook (`nf_skip_egress`), and show only as a surplus in that
leaf. After masquerading, the source is the node's and identifies no pod.

Ingress: a packet without a classid of the ingress tree is never redirected to the IFB, so no class counts it. A chain
at the end of `postrouting` does. Every forwarded packet passes that chain, so it exists only part of the time.

The tables enforce nothing. They have `flags owner` (Linux 5.12): no other process can change them, `flush ruleset`
skips them, and they vanish with the daemon, so they need neither repair nor cleanup.
"""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from netqos.backend import NftRunner
from netqos.engine.debounce import Debounce, Streak
from netqos.errors import NetqosError
from netqos.linux.netlink import Message, NetlinkSocket, RequestFailed, attributes
from netqos.model.health import Finding, warning
from netqos.model.levels import Direction
from netqos_tc.classifier import unnamed
from netqos_tc.kernel.nftables import nft
from netqos_tc.model import handles
from netqos_tc.model.describe import at_least
from netqos_tc.model.keys import ADDRESS_MAPS, ElementKey
from netqos_tc.model.specs import ElementSpec

# The reasons why a packet is unclassified. The values are part of the nft set names.
NO_CLASS: Final = "past"
"""Egress: the packet has no managed classid. It passed no managed rule, or its priority was overwritten."""
WRONG_DIRECTION: Final = "outside"
"""Egress: the packet was classified as incoming, because its source is forged or fails the reverse-path check."""
NOT_REDIRECTED: Final = "beside"
"""Ingress: the packet has no classid of the ingress tree, so it skips the IFB."""
UNKNOWN: Final = "unknown"
"""Ingress: the packet is in the leaf for unknown traffic."""

SUSPECT_PACKETS: Final = 10
"""Per pod and poll. A pod that has just started or stopped causes a few unclassified packets."""
RAISE_AFTER_POLLS: Final = 2
SHOWN_S: Final = 30.0
_DEBOUNCE: Final = Debounce(raise_hits=RAISE_AFTER_POLLS, clear_s=SHOWN_S)

_EGRESS_CONDITIONS: Final = {
    NO_CLASS: f"meta priority & 0x{handles.RESERVED_MAJORS_MASK:08x} != 0x{handles.RESERVED_MAJORS:08x}",
    WRONG_DIRECTION: f"meta priority & 0xffff0000 == 0x{handles.KINDS.rx.root:08x}",
}
_INBOUND_CONDITIONS: Final = {
    NOT_REDIRECTED: f"meta priority & 0xffff0000 != 0x{handles.KINDS.rx.root:08x}",
    UNKNOWN: f"meta priority {handles.text(handles.KINDS.rx.class_id(handles.UNKNOWN))}",
}
_IS_CLASSIFIED: Final = f"meta priority & 0xffff0000 == 0x{handles.KINDS.tx.root:08x}"
_PROTOCOLS: Final = {4: "ip", 6: "ip6"}
_SET_OPTIONS: Final = "size 4096; flags dynamic,timeout; timeout 60s; counter;"
_LAST_PRIORITY: Final = 350

_CAUSES: Final = {
    NOT_REDIRECTED: "a later rule overwrote their priority, so they skipped the ingress tree",
    UNKNOWN: "the pod's nft element was missing, so they used the unknown leaf of L1",
    NO_CLASS: "they passed no netqos rule, or a later rule overwrote their priority",
    WRONG_DIRECTION: "they came from another device than the pod's own, or the pod's nft element was missing",
}
_HINTS: Final = {
    NOT_REDIRECTED: "look for a later rule that sets the priority (`class-set-by-others` lists the visible ones)",
    UNKNOWN: "find the process that changes the table `inet netqos`, with `nft monitor`",
    NO_CLASS: "look for a later rule that sets the priority (`class-set-by-others` lists the visible ones), a "
    "flowtable (`nft list flowtables`), or a process that sends raw frames (`ss -0 -p`)",
    WRONG_DIRECTION: "check whether another pod forges this address (CAP_NET_RAW), or whether the pod has a second "
    "interface that the node has no route for",
}


@dataclass(frozen=True, slots=True)
class UnclassifiedCount:
    """The unclassified packets of one source or destination address since the last poll."""

    reason: str
    address: str
    packets: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchPoint:
    """Where packets are counted. `chains` takes the table's name and the devices, and returns nft commands."""

    family_name: str
    family: int
    reasons: tuple[str, ...]
    chains: Callable[[str, Mapping[int, str]], list[str]]

    def setup_text(self, table: str, devices: Mapping[int, str]) -> str:
        """Return one transaction that watches exactly these devices."""
        sets = [
            f"add set {self.family_name} {table} {reason}{version} {{ typeof {protocol} saddr; {_SET_OPTIONS} }}"
            for reason in self.reasons
            for version, protocol in _PROTOCOLS.items()
        ]
        return self.removal_text(table) + "\n".join(
            [self._add(table), *sets, *self.chains(table, devices), ""]
        )

    def removal_text(self, table: str) -> str:
        """Return commands that delete the table, and succeed if it does not exist."""
        return f"{self._add(table)}\ndelete table {self.family_name} {table}\n"

    def _add(self, table: str) -> str:
        return f"add table {self.family_name} {table} {{ flags owner; }}"


def _egress_chains(table: str, devices: Mapping[int, str]) -> list[str]:
    """Build one chain per device, skipping a device whose name cannot be quoted safely."""
    lines = []
    for ifindex, device in sorted(devices.items()):
        if not handles.NFT_DEVICE_NAME.fullmatch(device):
            continue
        chain = f"d{ifindex}"
        hook = f'type filter hook egress device "{device}" priority 0; policy accept;'
        lines += [
            f"add chain netdev {table} {chain} {{ {hook} }}",
            f"add counter netdev {table} {chain}",
            f"add rule netdev {table} {chain} {_IS_CLASSIFIED} accept",
            f"add rule netdev {table} {chain} counter name {chain}",
            *(f"add rule netdev {table} {chain} {rule}" for rule in _updates(_EGRESS_CONDITIONS, "saddr")),
        ]
    return lines


def _inbound_chains(table: str, devices: Mapping[int, str]) -> list[str]:
    """Build the chain for packets that arrive on these devices and leave by another."""
    uplinks = ", ".join(map(unnamed.device_value, sorted(devices)))
    arrives = f"{unnamed.device_field('iif')} == {{ {uplinks} }}"
    leaves_elsewhere = f"{unnamed.device_field('oif')} != {{ {uplinks} }}"
    prefix = f"add rule inet {table} late {arrives} {leaves_elsewhere}"
    return [
        f"add chain inet {table} late {{ type filter hook postrouting priority {_LAST_PRIORITY}; policy accept; }}",
        *(f"{prefix} {rule}" for rule in _updates(_INBOUND_CONDITIONS, "daddr")),
    ]


def _updates(conditions: Mapping[str, str], field: str) -> Iterator[str]:
    for reason, condition in conditions.items():
        for version, protocol in _PROTOCOLS.items():
            yield f"{condition} update @{reason}{version} {{ {protocol} {field} }}"


EGRESS: Final = WatchPoint(
    family_name="netdev", family=nft.NFPROTO_NETDEV, reasons=tuple(_EGRESS_CONDITIONS), chains=_egress_chains
)
INBOUND: Final = WatchPoint(
    family_name="inet", family=nft.NFPROTO_INET, reasons=tuple(_INBOUND_CONDITIONS), chains=_inbound_chains
)


class Watch:
    """One diagnostic table. `problem` is the error if the kernel rejected it."""

    def __init__(
        self, netfilter: NetlinkSocket, runner: Callable[[], NftRunner], point: WatchPoint = EGRESS
    ) -> None:
        """The table is named after the socket's port, so that two backends in one namespace do not collide."""
        self._point = point
        self._netfilter = netfilter
        self._runner = runner
        self._table = nft.Table(point.family, f"netqos_watch_{netfilter.port}")
        self._devices: Mapping[int, str] = {}
        self._requested: Mapping[int, str] = {}
        self._counts: Counter[tuple[str, str]] = Counter()
        self.problem: NetqosError | None = None

    def watch(self, devices: Mapping[int, str]) -> None:
        """Watch exactly these devices from now on."""
        if devices == self._requested:
            return
        self._requested = dict(devices)
        self._counts.clear()
        name = self._table.name
        try:
            self._runner().run(
                self._point.setup_text(name, devices) if devices else self._point.removal_text(name)
            )
        except NetqosError as problem:
            self.problem = problem
            self._devices = {}
        else:
            self.problem = None
            self._devices = self._requested

    async def poll(self) -> list[UnclassifiedCount]:
        """Return the addresses that had unclassified packets since the last poll."""
        if not self._devices:
            return []
        now = Counter[tuple[str, str]]()
        for reason in self._point.reasons:
            for version in _PROTOCOLS:
                now.update(
                    {
                        (reason, address): count
                        for address, count in await self._read_set(f"{reason}{version}")
                    }
                )
        before = self._counts
        self._counts = now
        # A lower count means that the element expired and was added again.
        return [
            UnclassifiedCount(*key, count - before[key] if count >= before[key] else count)
            for key, count in now.items()
            if count != before[key]
        ]

    async def unclassified(self, ifindex: int) -> tuple[int, int] | None:
        """Return the unclassified bytes and packets at a device's egress hook, or None if it is not watched."""
        if ifindex not in self._devices:
            return None
        try:
            reply = await self._netfilter.get(nft.get_counter(f"d{ifindex}", self._table))
        except RequestFailed:
            return None
        return nft.read_counter(reply)

    def stop(self) -> None:
        """Delete the table."""
        self.watch({})

    async def _read_set(self, name: str) -> list[tuple[str, int]]:
        try:
            messages = await self._netfilter.dump(nft.dump_elements(name, self._table))
        except RequestFailed:  # the last device vanished with its chain, or the table is being recreated
            return []
        return [count for message in messages for count in _packets_by_address(message)]


def _packets_by_address(message: Message) -> Iterator[tuple[str, int]]:
    for element in nft.each_element(message):
        address = ipaddress.ip_address(attributes(element[nft.ELEMENT_KEY])[nft.DATA_VALUE])
        yield str(address), nft.read_element_packets(element)


class UnclassifiedPods:
    """Decides when a pod's unclassified packets become a finding, and when that finding ends."""

    def __init__(self) -> None:
        """Start without suspects."""
        self._suspects: dict[tuple[str, str], Streak] = {}

    def update(self, counts: Iterable[tuple[str, UnclassifiedCount]], now_s: float) -> None:
        """Record one poll. Each count comes with the name of the pod that owns its address."""
        packets = Counter[tuple[str, str]]()
        for pod, count in counts:
            packets[pod, count.reason] += count.packets
        hits = {key: total for key, total in packets.items() if total >= SUSPECT_PACKETS}
        self._suspects = _DEBOUNCE.step(self._suspects, hits, now_s)

    def findings(self) -> tuple[Finding, ...]:
        """Return one finding per pod and reason."""
        return tuple(
            _finding(*key, streak.total) for key, streak in sorted(self._suspects.items()) if streak.is_raised
        )


def pods_by_address(
    elements: Mapping[ElementKey, ElementSpec], names: Mapping[str, str], direction: Direction = Direction.TX
) -> dict[str, str]:
    """Map each address in one direction's maps to its pod's name. `names` maps owners to pod names."""
    maps = (ADDRESS_MAPS[direction, 4], ADDRESS_MAPS[direction, 6])
    return {
        str(key.value): names[spec.owner]
        for key, spec in elements.items()
        if key.map in maps and spec.owner in names
    }


def _finding(pod: str, reason: str, packets: int) -> Finding:
    is_egress = reason in _EGRESS_CONDITIONS
    event = (
        "from the pod's address left unclassified"
        if is_egress
        else "to the pod's address arrived unclassified"
    )
    return warning(
        "claimed-unclassed" if is_egress else "claimed-unclassed-ingress",
        f"pod {pod}",
        f"{at_least(packets)} packets {event}: {_CAUSES[reason]}; the pod's level and limit do not apply to them",
        hint=_HINTS[reason],
    )

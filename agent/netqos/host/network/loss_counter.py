"""Count TCP segments that report packet loss, per workload address, with a temporary nftables table.

A receiver that sees a gap adds the SACK option (RFC 2018) to each ACK until the gap is filled. ACKs for a workload's
egress arrive on the uplink, and ACKs for its ingress leave through it. The forward hook sees them after DNAT and before
SNAT, so they carry the workload's own address. On an overlay they pass that hook by the tunnel's device instead.

The table has `flags owner` (Linux 5.12), so it disappears with the process. It exists only while the counter is armed.
It does not count traffic that skips the forward hook: bridges without br_netfilter, flowtables, eBPF routing, Open
vSwitch and the node's own traffic.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from netqos.backend import NftRunner
from netqos.errors import NetqosError
from netqos.linux.network.link_kinds import KERNEL_TUNNELS
from netqos.linux.nftables import Nftables
from netqos.model.ids import IfName
from netqos.model.levels import Direction

TABLE: Final = "netqos_losses"
MAX_ADDRESSES: Final = 8192
_SETS: Final = {Direction.TX: ("tx4", "tx6"), Direction.RX: ("rx4", "rx6")}

SackCounts = Mapping[Direction, Mapping[str, int]]
"""The number of segments with a SACK option since arming, by direction and workload address."""

NO_SACKS: Final[SackCounts] = {direction: {} for direction in Direction}


class LossCounter:
    """Counts SACKs while it is armed. Not thread-safe."""

    def __init__(self, nft: NftRunner) -> None:
        """Start disarmed. The table will belong to the runner's netlink socket."""
        self._nft = nft
        self._uplinks: tuple[IfName, ...] = ()
        self.problem: NetqosError | None = None

    @property
    def is_armed(self) -> bool:
        """Whether the table is installed."""
        return bool(self._uplinks)

    def arm(self, uplinks: Iterable[IfName]) -> bool:
        """Start counting on these uplinks. On failure, return False and set `problem`."""
        requested = tuple(sorted(uplinks))
        if requested == self._uplinks:
            return self.is_armed
        self.disarm()
        try:
            self._nft.run(_ruleset(requested))
        except NetqosError as problem:
            self.problem = problem
            return False
        self._uplinks = requested
        self.problem = None
        return True

    def disarm(self) -> None:
        """Stop counting. A failure only sets `problem`."""
        if self._uplinks:
            self._uplinks = ()
            try:
                self._nft.run(f"delete table inet {TABLE}")
            except NetqosError as problem:
                self.problem = problem

    def read(self) -> SackCounts:
        """Return the counts since arming, or no counts if the counter is disarmed or its table is gone."""
        if not self._uplinks:
            return NO_SACKS
        try:
            return {
                direction: {address: count for name in names for address, count in self._elements(name)}
                for direction, names in _SETS.items()
            }
        except NetqosError as problem:
            self._uplinks = ()
            self.problem = problem
            return NO_SACKS

    def _elements(self, name: str) -> Iterable[tuple[str, int]]:
        reply = self._nft.query(f"list set inet {TABLE} {name}")
        objects = reply.get("nftables")
        for entry in objects if isinstance(objects, list) else []:
            for element in entry.get("set", {}).get("elem", []):
                counted = element["elem"]
                yield str(counted["val"]), int(counted["counter"]["packets"])


def _ruleset(uplinks: tuple[IfName, ...]) -> str:
    devices, tunnels = (
        ", ".join(f'"{name}"' for name in names) for names in (uplinks, sorted(KERNEL_TUNNELS))
    )
    families = (("4", "ipv4", "ip"), ("6", "ipv6", "ip6"))
    sets = [
        f"  set {direction}{suffix} {{ typeof {header} saddr; flags dynamic; counter; size {MAX_ADDRESSES}; }}"
        for suffix, _, header in families
        for direction in ("tx", "rx")
    ]
    rules = [
        f"    meta {side}{match} meta nfproto {protocol} tcp option sack exists "
        f"add @{direction}{suffix} {{ {header} {address_field} }}"
        for suffix, protocol, header in families
        for side, direction, address_field in (("iif", "tx", "daddr"), ("oif", "rx", "saddr"))
        for match in (f"name {{ {devices} }}", f"name != {{ {devices} }} meta {side}kind {{ {tunnels} }}")
    ]
    lines = [f"table inet {TABLE} {{", "  flags owner", *sets]
    lines += ["  chain forward {", "    type filter hook forward priority -310", *rules, "  }", "}"]
    return "\n".join(lines) + "\n"


def loss_counter() -> LossCounter | None:
    """Create a counter in the calling thread's network namespace, or return None if nftables is unavailable."""
    try:
        return LossCounter(Nftables())
    except NetqosError:
        return None

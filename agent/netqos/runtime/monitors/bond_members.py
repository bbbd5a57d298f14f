"""Warn of a bond member that is full while the uplink's total is not reached.

A bond puts each flow on one member, by a hash. With two members of 10G the total is 19.6G, but a job whose flows have
one hash fills its member at 10G. Packets then queue on that member or in the switch, where levels have no effect.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from netqos.engine.debounce import Debounce, Streak
from netqos.engine.node.totals import NIC_PERCENT
from netqos.linux.network.links import LinkTraffic
from netqos.model.desired import DesiredState, DesiredUplink
from netqos.model.health import Finding, warning
from netqos.model.inputs import BondMember, NodeFacts
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth
from netqos.runtime.monitors.base import Monitor, Sources

INTERVAL_S = 10.0

FULL = 0.9
"""From this fraction on, a member's speed or an uplink's total counts as reached."""

FRAMING_BYTES = 24
"""Ethernet's preamble, checksum and inter-frame gap, which a device's byte counters leave out."""

_DEBOUNCE = Debounce(raise_hits=2, clear_s=30.0)

_SPREAD_HINTS = {
    Direction.TX: "set the bond's xmit_hash_policy to layer3+4",
    Direction.RX: "let the switch hash by port numbers too",
}


class _Watched(NamedTuple):
    """One direction of a member that carries less than its uplink's total."""

    member: BondMember
    direction: Direction


class BondMemberMonitor(Monitor):
    """Reads nothing unless a total exceeds the speed of a member."""

    def reset(self) -> None:
        """Forget the counters."""
        self.findings = ()
        self._traffic: Mapping[int, LinkTraffic] = {}
        self._read_s = 0.0
        self._streaks: Mapping[_Watched, Streak] = {}

    async def check(self, sources: Sources) -> float:
        """Compare the rates since the last check with the members' speeds and the totals."""
        composition = sources.reconciler.composition
        node = sources.reconciler.inputs.node.value
        uplinks = dict(_find_slower_members(composition.desired, node)) if composition else {}
        if not uplinks:
            self.reset()
            return INTERVAL_S
        indexes = {watched.member.index for watched in uplinks} | {
            uplink.index for uplink in uplinks.values()
        }
        traffic = await sources.counters.links(indexes)

        now_s = sources.clock.monotonic()
        interval = _Interval(before=self._traffic, after=traffic, span_s=now_s - self._read_s)
        self._traffic = traffic
        self._read_s = now_s
        full = {
            watched: 1 for watched, uplink in uplinks.items() if _is_bottleneck(watched, uplink, interval)
        }
        self._streaks = _DEBOUNCE.step(self._streaks, full, now_s)
        self.findings = tuple(
            _finding(watched, uplinks[watched])
            for watched, streak in self._streaks.items()
            if streak.is_raised and watched in uplinks
        )
        return INTERVAL_S


class _Interval(NamedTuple):
    before: Mapping[int, LinkTraffic]
    after: Mapping[int, LinkTraffic]
    span_s: float

    def rate_bps(self, index: int, direction: Direction, *, framing_bytes: int = 0) -> float:
        """Return a link's mean rate, or 0 unless it was read both times."""
        if index not in self.before or index not in self.after:
            return 0.0
        side = 1 if direction is Direction.TX else 0
        bytes_before, packets_before = self.before[index][side]
        bytes_after, packets_after = self.after[index][side]
        moved_bytes = bytes_after - bytes_before + framing_bytes * (packets_after - packets_before)
        return 8 * moved_bytes / self.span_s


def _find_slower_members(desired: DesiredState, node: NodeFacts) -> Iterator[tuple[_Watched, DesiredUplink]]:
    members = {facts.name: facts.bond_members for facts in node.uplinks}
    directions = [direction for direction in Direction if desired.directions[direction].levels is not None]
    for uplink in desired.uplinks:
        for member in members.get(uplink.name, ()):
            for direction in directions:
                if member.speed_bps < (uplink.total_bps[direction] or 0):
                    yield _Watched(member, direction), uplink


def _is_bottleneck(watched: _Watched, uplink: DesiredUplink, interval: _Interval) -> bool:
    member, direction = watched
    member_bps = interval.rate_bps(member.index, direction, framing_bytes=FRAMING_BYTES)
    uplink_bps = interval.rate_bps(uplink.index, direction)
    return member_bps >= FULL * member.speed_bps and uplink_bps < FULL * (uplink.total_bps[direction] or 0)


def _finding(watched: _Watched, uplink: DesiredUplink) -> Finding:
    member, direction = watched
    safe_total = format_bandwidth(member.speed_bps * NIC_PERCENT // 100)
    return warning(
        "bond-member-full",
        f"{member.name} {direction.pod_word}",
        f"the bond member is full at {format_bandwidth(member.speed_bps)}, while {uplink.name} stays below its "
        "total; levels have no effect on the flows that use this member",
        hint=f"to spread the flows, {_SPREAD_HINTS[direction]}; to keep the guarantees with any hash, "
        f"set the total to {safe_total}",
    ).only_in(direction)

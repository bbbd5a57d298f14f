"""What the path of each unit may be limited to, and the desired state under the limits that were proven. Pure.

Under a limit the node is what it would be with that total: every level's guarantee and ceiling shrink in the same
proportion, for no order of levels says who should lose most of what nobody can have. Pods' limits in percent stay those
of the configured total. Bits per second.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, replace

from netqos.engine.capacity.signals import PathPolicy
from netqos.engine.capacity.state import Applied
from netqos.engine.control.allocate import L0_FLOOR_BPS
from netqos.engine.control.state import bands_at, loop_policy
from netqos.engine.node.hints import follows
from netqos.model.composed import Composition
from netqos.model.desired import Band, DesiredDirection, DesiredState, DesiredUplink
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.traffic import Unit
from netqos.settings.values import Settings

TRIM_PERCENT = 93
"""How far down a total is moved that is not `auto`: what other ways of counting, and the margin under it, explain."""

AUTO_PERCENT = 50

MEASURED = "measured"
"""The source of a total that is limited."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PathLimit:
    """A limit in the form in which it is remembered."""

    device: IfName
    direction: Direction
    limit_bps: int


Limits = Mapping[Unit, Applied]
"""What is to be in force in the place of a unit's total."""


def remembered(limits: Limits) -> tuple[PathLimit, ...]:
    """Limits to keep over a restart, in an order of their own."""
    found = [
        PathLimit(device=unit.device, direction=unit.direction, limit_bps=one.total_bps)
        for unit, one in limits.items()
    ]
    return tuple(sorted(found, key=lambda one: (one.device, one.direction.value)))


def recalled(kept: tuple[PathLimit, ...]) -> Limits:
    """What `remembered` gave."""
    return {Unit(one.direction, one.device): Applied(one.limit_bps) for one in kept}


def path_policy(whole: DesiredState, unit: Unit, settings: Settings) -> PathPolicy | None:
    """How far down the total of a unit may go; None where nothing may be judged by it.

    That is without levels, for an uplink that is none any more, and for those that share one total: each part of it is
    moved anyway.
    """
    if unit.direction is Direction.TX and all(one.name != unit.device for one in whole.uplinks):
        return None
    policy = loop_policy(whole, unit, settings.loop, lends=True)
    if policy is None or policy.is_shared:
        return None
    total_bps, bands = policy.total_bps, policy.bands
    return PathPolicy(
        total_bps=total_bps,
        floor_bps=floor_bps(total_bps, bands, is_auto=follows(unit, settings)),
        guarantees_bps=bands.map(lambda band: band.guarantee_bps),
        arrives=unit.direction is Direction.RX,
    )


def floor_bps(total_bps: int, bands: PerLevel[Band], *, is_auto: bool) -> int:
    """How far down a total may go: a share of it, but never under what L1 and L2 are guaranteed and L0's floor."""
    promised_bps = bands.l1.guarantee_bps + bands.l2.guarantee_bps + min(bands.l0.guarantee_bps, L0_FLOOR_BPS)
    return max(total_bps * (AUTO_PERCENT if is_auto else TRIM_PERCENT) // 100, promised_bps)


def limited(composed: Composition, limits: Limits, settings: Settings) -> Composition:
    """The composition under the limits that the configuration allows."""
    desired = within_limits(composed.desired, limits, settings)
    if desired is composed.desired:
        return composed

    def source(way: Direction) -> str:
        return MEASURED if desired.directions[way].is_narrowed else composed.total_sources[way]

    sources = PerDirection(tx=source(Direction.TX), rx=source(Direction.RX))
    return replace(composed, desired=desired, total_sources=sources)


def within_limits(whole: DesiredState, limits: Limits, settings: Settings) -> DesiredState:
    """The desired state under those limits that the configuration allows; itself where there are none."""
    allowed = {unit: one for unit, one in limits.items() if _is_allowed(whole, unit, one, settings)}
    if not allowed:
        return whole
    uplinks = tuple(_uplink(one, whole, allowed) for one in whole.uplinks)
    directions = {way: _direction(whole, uplinks, way, allowed) for way in Direction}
    return replace(
        whole,
        uplinks=uplinks,
        directions=PerDirection(tx=directions[Direction.TX], rx=directions[Direction.RX]),
    )


def _is_allowed(whole: DesiredState, unit: Unit, limit: Applied, settings: Settings) -> bool:
    policy = path_policy(whole, unit, settings)
    if policy is None or limit == Applied(policy.total_bps):
        return False
    return policy.floor_bps <= limit.total_bps <= policy.total_bps


def _uplink(uplink: DesiredUplink, whole: DesiredState, limits: Limits) -> DesiredUplink:
    """An uplink's own total is limited by its own unit; a single one's by that of the node's, too."""
    total = {way: uplink.total_bps[way] for way in Direction}
    for unit, limit in limits.items():
        is_its_own = unit.device == uplink.name
        if is_its_own or (len(whole.uplinks) == 1 and unit.direction is Direction.RX):
            total[unit.direction] = limit.total_bps
    return replace(uplink, total_bps=PerDirection(tx=total[Direction.TX], rx=total[Direction.RX]))


def _direction(
    whole: DesiredState, uplinks: tuple[DesiredUplink, ...], way: Direction, limits: Limits
) -> DesiredDirection:
    """The node's direction: less by what its uplinks are, or what stands for all of them is."""
    found = whole.directions[way]
    names = {one.name for one in whole.uplinks}
    of_way = {unit.device: limit for unit, limit in limits.items() if unit.direction is way}
    of_all = [limit for device, limit in of_way.items() if device not in names or len(names) == 1]
    lost_bps = sum(
        (before.total_bps[way] or 0) - (after.total_bps[way] or 0)
        for before, after in zip(whole.uplinks, uplinks, strict=True)
    )
    if found.total_bps is None or not (of_all or lost_bps):
        return found
    total_bps = min([*(one.total_bps for one in of_all), found.total_bps - lost_bps])
    bands, reserved = bands_at(found, total_bps), {level for one in of_all for level in one.reserved}
    return DesiredDirection(
        total_bps=total_bps,
        levels=bands and reserving(bands, reserved, total_bps=total_bps),
        is_narrowed=total_bps < found.total_bps,
    )


def reserving(bands: PerLevel[Band], reserved: Set[Level], *, total_bps: int) -> PerLevel[Band]:
    """The bands in which no level can borrow of the guarantees of those that are `reserved`."""

    def of(level: Level) -> Band:
        left_bps = total_bps - sum(bands[other].guarantee_bps for other in reserved - {level})
        return replace(bands[level], ceiling_bps=min(bands[level].ceiling_bps, max(left_bps, L0_FLOOR_BPS)))

    return PerLevel(*map(of, Level))

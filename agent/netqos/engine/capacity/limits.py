"""Apply estimated path limits to the desired state, within the range that the configuration allows.

A limit acts like a lower configured total: all guarantees and ceilings shrink by the same factor. Pod limits given
in percent still refer to the configured total. Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, replace

from netqos.engine.capacity.signals import PathPolicy
from netqos.engine.capacity.state import AppliedTotal
from netqos.engine.control.allocate import L0_FLOOR_BPS
from netqos.engine.control.state import loop_policy, scale_bands
from netqos.engine.node.baseline import can_burst
from netqos.engine.node.hints import is_auto_total
from netqos.model.composed import Composition
from netqos.model.desired import Band, DesiredDirection, DesiredState, DesiredUplink
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.traffic import Unit
from netqos.settings.values import Settings

TRIM_PERCENT = 93
"""The lowest limit for a total that is not `auto`. It covers differences in overhead accounting, plus the margin."""

AUTO_PERCENT = 50
"""The lowest limit for a total that is `auto`."""

ALL_UPLINKS = IfName("*")
"""The device of a limit on all uplinks together, as a baseline is."""

MEASURED = "measured"
"""The source that status shows for a lowered total."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PathLimit:
    """A limit as it is stored in the state directory."""

    device: IfName
    direction: Direction
    limit_bps: int


Limits = Mapping[Unit, AppliedTotal]
"""The totals to apply in place of the configured ones."""


def to_stored(limits: Limits) -> tuple[PathLimit, ...]:
    """Convert limits to their stored form, sorted by device and direction."""
    stored = [
        PathLimit(device=unit.device, direction=unit.direction, limit_bps=limit.total_bps)
        for unit, limit in limits.items()
    ]
    return tuple(sorted(stored, key=lambda limit: (limit.device, limit.direction.value)))


def from_stored(stored: tuple[PathLimit, ...]) -> Limits:
    """Convert stored limits back; the inverse of `to_stored`."""
    return {Unit(entry.direction, entry.device): AppliedTotal(entry.limit_bps) for entry in stored}


def path_policy(configured_state: DesiredState, unit: Unit, settings: Settings) -> PathPolicy | None:
    """Return the estimator's policy for a unit, or None if its path is not estimated.

    That is the case without levels, on a device that is no longer an uplink, and on uplinks that share a total,
    whose shares change all the time.
    """
    if unit.direction is Direction.TX and all(
        uplink.name != unit.device for uplink in configured_state.uplinks
    ):
        return None
    policy = loop_policy(configured_state, unit, settings.loop, lends=True)
    if policy is None or policy.is_shared:
        return None
    total_bps, bands = policy.total_bps, policy.bands
    return PathPolicy(
        total_bps=total_bps,
        floor_bps=floor_bps(total_bps, bands, is_auto=is_auto_total(unit, settings)),
        guarantees_bps=bands.map(lambda band: band.guarantee_bps),
        is_ingress=unit.direction is Direction.RX,
    )


def baseline_policy(composed: Composition, direction: Direction) -> PathPolicy | None:
    """Return the policy of all uplinks together, with the baseline as its floor; None if no baseline applies."""
    desired, baseline_bps = composed.desired.directions[direction], composed.baseline_bps
    if not (baseline_bps and desired.total_bps and desired.levels and can_burst(desired, baseline_bps)):
        return None
    guarantees_bps = desired.levels.map(lambda band: band.guarantee_bps)
    return PathPolicy(
        total_bps=desired.total_bps,
        floor_bps=baseline_bps,
        guarantees_bps=guarantees_bps,
        is_ingress=direction is Direction.RX,
    )


def floor_bps(total_bps: int, bands: PerLevel[Band], *, is_auto: bool) -> int:
    """Return the lowest allowed limit: a percentage of the total, but at least L1's and L2's guarantees plus L0's
    floor.
    """
    guaranteed_bps = (
        bands.l1.guarantee_bps + bands.l2.guarantee_bps + min(bands.l0.guarantee_bps, L0_FLOOR_BPS)
    )
    return max(total_bps * (AUTO_PERCENT if is_auto else TRIM_PERCENT) // 100, guaranteed_bps)


def limit_composition(composed: Composition, limits: Limits, settings: Settings) -> Composition:
    """Apply the allowed limits to a composition, and mark the lowered totals as measured."""
    by_device = {unit: limit for unit, limit in limits.items() if unit.device != ALL_UPLINKS}
    desired = limit_desired_state(composed.desired, by_device, settings)
    for unit in limits.keys() - by_device.keys():
        policy = baseline_policy(composed, unit.direction)
        if policy is not None and limits[unit].total_bps <= policy.floor_bps:
            desired = _limit_all_uplinks(desired, unit.direction, limits[unit])
    if desired is composed.desired:
        return composed

    def source(direction: Direction) -> str:
        return MEASURED if desired.directions[direction].is_narrowed else composed.total_sources[direction]

    sources = PerDirection(tx=source(Direction.TX), rx=source(Direction.RX))
    return replace(composed, desired=desired, total_sources=sources)


def limit_desired_state(configured_state: DesiredState, limits: Limits, settings: Settings) -> DesiredState:
    """Apply the allowed limits to the desired state. Returns the same object if none applies."""
    allowed = {
        unit: limit for unit, limit in limits.items() if _is_allowed(configured_state, unit, limit, settings)
    }
    if not allowed:
        return configured_state
    uplinks = tuple(_limit_uplink(uplink, configured_state, allowed) for uplink in configured_state.uplinks)
    directions = {
        direction: _limit_direction(configured_state, uplinks, direction, allowed) for direction in Direction
    }
    return replace(
        configured_state,
        uplinks=uplinks,
        directions=PerDirection(tx=directions[Direction.TX], rx=directions[Direction.RX]),
    )


def _limit_all_uplinks(state: DesiredState, direction: Direction, limit: AppliedTotal) -> DesiredState:
    """Lower the node's total in one direction. Several uplinks share it by demand, also if each had its own."""
    total_bps = limit.total_bps
    shaped = [uplink for uplink in state.uplinks if uplink.total_bps[direction] is not None]
    key, pool_bps = direction.value, total_bps if len(shaped) > 1 else None

    def limited(uplink: DesiredUplink) -> DesiredUplink:
        own_bps = uplink.total_bps[direction]
        if own_bps is None:
            return uplink
        return replace(
            uplink,
            total_bps=replace(uplink.total_bps, **{key: min(own_bps, total_bps)}),
            pool_bps=replace(uplink.pool_bps, **{key: pool_bps}),
        )

    levels = scale_bands(state.directions[direction], total_bps)
    lowered = DesiredDirection(
        total_bps=total_bps, levels=levels, is_narrowed=True, has_l1_overload=limit.has_l1_overload
    )
    directions = replace(state.directions, **{key: lowered})
    return replace(state, uplinks=tuple(map(limited, state.uplinks)), directions=directions)


def _is_allowed(configured_state: DesiredState, unit: Unit, limit: AppliedTotal, settings: Settings) -> bool:
    policy = path_policy(configured_state, unit, settings)
    if policy is None or limit == AppliedTotal(policy.total_bps):
        return False
    return (policy.floor_bps if limit.is_estimate else 0) <= limit.total_bps <= policy.total_bps


def _limit_uplink(uplink: DesiredUplink, configured_state: DesiredState, limits: Limits) -> DesiredUplink:
    """Apply an uplink's own limits, and the node's ingress limit if it is the only uplink."""
    total = {direction: uplink.total_bps[direction] for direction in Direction}
    for unit, limit in limits.items():
        is_own_unit = unit.device == uplink.name
        if is_own_unit or (len(configured_state.uplinks) == 1 and unit.direction is Direction.RX):
            total[unit.direction] = limit.total_bps
    return replace(uplink, total_bps=PerDirection(tx=total[Direction.TX], rx=total[Direction.RX]))


def _limit_direction(
    configured_state: DesiredState, uplinks: tuple[DesiredUplink, ...], direction: Direction, limits: Limits
) -> DesiredDirection:
    """Lower the node's total by its uplinks' reductions, or to the limit of a unit that covers all uplinks."""
    configured = configured_state.directions[direction]
    names = {uplink.name for uplink in configured_state.uplinks}
    by_device = {unit.device: limit for unit, limit in limits.items() if unit.direction is direction}
    node_wide = [limit for device, limit in by_device.items() if device not in names or len(names) == 1]
    reduction_bps = sum(
        (before.total_bps[direction] or 0) - (after.total_bps[direction] or 0)
        for before, after in zip(configured_state.uplinks, uplinks, strict=True)
    )
    if configured.total_bps is None or not (node_wide or reduction_bps):
        return configured
    total_bps = min([*(limit.total_bps for limit in node_wide), configured.total_bps - reduction_bps])
    bands, reserved = (
        scale_bands(configured, total_bps),
        {level for limit in node_wide for level in limit.reserved},
    )
    is_estimate = all(limit.is_estimate for limit in by_device.values())
    return DesiredDirection(
        total_bps=total_bps,
        levels=bands and reserve_guarantees(bands, reserved, total_bps=total_bps),
        is_narrowed=total_bps < configured.total_bps,
        cut_bps=configured.total_bps - total_bps if is_estimate else 0,
        has_l1_overload=any(limit.has_l1_overload for limit in by_device.values()),
    )


def reserve_guarantees(bands: PerLevel[Band], reserved: Set[Level], *, total_bps: int) -> PerLevel[Band]:
    """Lower the ceilings so that no level can borrow from the guarantees of the `reserved` levels."""

    def band_of(level: Level) -> Band:
        remaining_bps = total_bps - sum(bands[other].guarantee_bps for other in reserved - {level})
        return replace(
            bands[level], ceiling_bps=min(bands[level].ceiling_bps, max(remaining_bps, L0_FLOOR_BPS))
        )

    return PerLevel(*map(band_of, Level))

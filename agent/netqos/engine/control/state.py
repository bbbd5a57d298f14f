"""Policy and state of one unit (one direction of one device) in the control loop.

Rates are bits per second and times are seconds on the monotonic clock. Recordings store these dataclasses, so their
names, fields and annotations must not change. A new field goes last, with a default (`netqos.recording.codec`).
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from netqos.engine.control.headroom import LONG_QUEUE_MARGIN, HeadroomState
from netqos.engine.control.host_traffic import RoomState
from netqos.model.desired import Band, DesiredDirection, DesiredState
from netqos.model.levels import Direction, PerLevel
from netqos.model.traffic import Unit, UnitSample
from netqos.settings.values import LoopSettings

ZERO_RATES = PerLevel(0, 0, 0)
NO_HOST_TRAFFIC = RoomState()
NO_HEADROOM = HeadroomState()

HEADROOM = 0.1
"""The demand margin: the fraction added to a level's measured rate when the backend cannot lend."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoopPolicy:
    """A unit's capacity, its levels' guarantees and ceilings, and the loop's thresholds.

    - `lends`: the backend lends unused bandwidth itself, as HTB does, so the loop adjusts only L0's ceiling.
    - `headroom` is the demand margin: the fraction that is added to a measured rate. Recordings fix its name.
    - `enter`, `enter_backlogged` and `leave` are fractions of the total.
    - `is_shared`: the total and the bands belong to several uplinks together (`netqos.engine.control.shared_total`).
      `most_bps` is then this uplink's own capacity, or None if it can carry the whole total.
    - `max_headroom_bps`: the limit of the ingress headroom (`netqos.engine.control.headroom`). On a busy link,
      it does not shrink below `min_headroom_bps`.
    """

    total_bps: int
    bands: PerLevel[Band]
    lends: bool
    headroom: float
    enter: float = 0.95
    enter_backlogged: float = 0.90
    leave: float = 0.85
    hold_s: float = 1.0
    is_shared: bool = False
    most_bps: int | None = None
    max_headroom_bps: int = 0
    min_headroom_bps: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Onset:
    """The load that started contention. `waited` is true if the lower threshold for a backlog applied."""

    at_s: float
    used_bps: int
    total_bps: int
    waited: bool


@dataclass(frozen=True, slots=True)
class Peak:
    """The highest ceiling allocated to L0 since `since_s`."""

    since_s: float
    bps: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class UnitState:
    """The state that one step passes to the next. Create the first with `initial_state`.

    - `base`: the previous sample, from which rates are computed.
    - `onset`: how the current contention started. `calm_since_s`: when the load fell below the leave threshold.
    - `needs`: the levels' needs in the last ticks, oldest first.
    - `ceilings_bps`, `room_bps`, `guarantees_bps`: the last decision; None before the first.
    - `wanted_bps`: the last allocation before damping, unchanged since `wanted_since_s`.
    - `peak`: the value to which a raised L0 ceiling is lowered next.
    - `room`: the measurement of host traffic. `headroom`: the control of the arrivals.
    """

    base: UnitSample | None = None
    policy: LoopPolicy | None = None
    rates_bps: PerLevel[int] = ZERO_RATES
    contention: bool = False
    onset: Onset | None = None
    calm_since_s: float | None = None
    needs: tuple[PerLevel[int], ...] = ()
    ceilings_bps: PerLevel[int] | None = None
    wanted_bps: PerLevel[int] | None = None
    wanted_since_s: float = 0.0
    peak: Peak | None = None
    room: RoomState = NO_HOST_TRAFFIC
    room_bps: int | None = None
    guarantees_bps: PerLevel[int] | None = None
    headroom: HeadroomState = NO_HEADROOM


def initial_state(*, total_bps: int = 0, room_bps: int | None = None) -> UnitState:
    """Return the state before the first sample.

    An applied `room_bps` is kept until the first measurement, because the previous daemon had measured it.
    """
    kept_bps = 0 if room_bps is None else max(0, total_bps - room_bps)
    return UnitState(room=RoomState(kept_bps=kept_bps))


def with_applied_values(
    state: UnitState, ceilings_bps: PerLevel[int] | None, room_bps: int | None = None
) -> UnitState:
    """Return the state with the values read back from a newly attached fast path.

    The next decision counts as a change only if it differs from these values, or if they are None. The policy may
    have changed meanwhile, so earlier allocations are not used for damping.
    """
    room = replace(state.room, base=None)
    headroom = replace(state.headroom, base=None)
    return replace(
        state, policy=None, ceilings_bps=ceilings_bps, room_bps=room_bps, room=room, headroom=headroom
    )


def tick_interval_s(state: UnitState, loop: LoopSettings) -> float:
    """Return the time until the unit's next tick, which is shorter in contention."""
    return loop.contended_interval_s if state.contention else loop.interval_s


def loop_policy(desired: DesiredState, unit: Unit, loop: LoopSettings, *, lends: bool) -> LoopPolicy | None:
    """Return a unit's policy, or None if network QoS is off or the total is unknown.

    A unit on an uplink gets that uplink's own or shared total. A unit on any other device, such as the IFB, gets the
    node's total.
    """
    direction = desired.directions[unit.direction]
    own_uplink = next((uplink for uplink in desired.uplinks if uplink.name == unit.device), None)
    most_bps = own_uplink.total_bps[unit.direction] if own_uplink is not None else direction.total_bps
    pool_bps = own_uplink.pool_bps[unit.direction] if own_uplink is not None else None
    total_bps = most_bps if pool_bps is None else pool_bps
    bands = scale_bands(direction, total_bps)
    if total_bps is None or bands is None:
        return None
    has_long_queues = desired.overloading and unit.direction is Direction.RX
    return LoopPolicy(
        total_bps=total_bps,
        bands=bands,
        lends=lends,
        headroom=0.0 if lends else HEADROOM,
        enter=loop.enter,
        enter_backlogged=loop.enter_backlogged,
        leave=loop.leave,
        hold_s=loop.hold_s,
        is_shared=pool_bps is not None,
        most_bps=None if pool_bps is None else most_bps,
        max_headroom_bps=_max_headroom_bps(unit, loop, total_bps=total_bps, cut_bps=direction.cut_bps),
        min_headroom_bps=round(LONG_QUEUE_MARGIN * total_bps) if has_long_queues else 0,
    )


def _max_headroom_bps(unit: Unit, loop: LoopSettings, *, total_bps: int, cut_bps: int) -> int:
    """Return a unit's limit for headroom. Together with the capacity estimator's cut, it stays within the setting."""
    if unit.direction is not Direction.RX:
        return 0
    return max(0, round((total_bps + cut_bps) * loop.ingress_headroom) - cut_bps)


def scale_bands(direction: DesiredDirection, total_bps: int | None) -> PerLevel[Band] | None:
    """Scale the node's guarantees and ceilings to `total_bps`.

    Values are rounded down so that the guarantees never exceed the total, and L0 is guaranteed the remainder.
    Returns None if the direction is not shaped by level or the total is unknown.
    """
    if direction.levels is None or total_bps is None or direction.total_bps in {None, total_bps}:
        return direction.levels if total_bps is not None else None
    node_bps = direction.total_bps

    def scale(band: Band) -> Band:
        return replace(
            band,
            guarantee_bps=band.guarantee_bps * total_bps // node_bps,
            ceiling_bps=band.ceiling_bps * total_bps // node_bps,
        )

    scaled = direction.levels.map(scale)
    remainder_bps = total_bps - scaled.l1.guarantee_bps - scaled.l2.guarantee_bps
    l0 = replace(scaled.l0, guarantee_bps=min(remainder_bps, scaled.l0.ceiling_bps))
    return PerLevel(l0, scaled.l1, scaled.l2)

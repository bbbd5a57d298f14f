"""Policy and state of one unit of the control loop."""

from __future__ import annotations

from dataclasses import dataclass, replace

from netqos.engine.control.host_traffic import RoomState
from netqos.model.desired import Band, DesiredDirection, DesiredState
from netqos.model.levels import PerLevel
from netqos.model.traffic import Unit, UnitSample
from netqos.settings.values import LoopSettings

NOTHING_MEASURED = PerLevel(0, 0, 0)
NOTHING_BESIDE = RoomState()


@dataclass(frozen=True, slots=True, kw_only=True)
class LoopPolicy:
    """What one unit is promised and how it is steered.

    `lends`: the mechanism lends unused bandwidth by itself, so only L0's ceiling moves. `headroom` is a fraction of the
    rate; the thresholds `enter`, `enter_backlogged` and `leave` are fractions of the total; `hold_s` is seconds.
    `is_shared`: total and bands are of several units together, each of which gets a part
    (`netqos.engine.control.shared_total`);
    `most_bps` is then what this one can pass at most, None where that is the total.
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


@dataclass(frozen=True, slots=True, kw_only=True)
class Onset:
    """What began contention: the sum of the rates, of which total, and whether it counted that packets waited."""

    at_s: float
    used_bps: int
    total_bps: int
    waited: bool


@dataclass(frozen=True, slots=True)
class Peak:
    """The most that the law has given L0 after a moment."""

    since_s: float
    bps: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class UnitState:
    """What a unit's next step must know of the ones before; make the first with `initial_state`.

    `base` is the sample that the next one is counted from. `calm_since_s` is the time since when the load is
    under the leave threshold, None while it is not. `needs` are those of the last ticks, oldest first.
    `ceilings_bps`, `room_bps` and `guarantees_bps` are the last decided ones, None before any; `wanted_bps` what the
    law gave last, and since when it gives the same; `peak` is what a raised ceiling of L0 is lowered to next.
    `room` is what is measured beside the unit. `onset` is that of the contention that the unit is in.
    """

    base: UnitSample | None = None
    policy: LoopPolicy | None = None
    rates_bps: PerLevel[int] = NOTHING_MEASURED
    contention: bool = False
    onset: Onset | None = None
    calm_since_s: float | None = None
    needs: tuple[PerLevel[int], ...] = ()
    ceilings_bps: PerLevel[int] | None = None
    wanted_bps: PerLevel[int] | None = None
    wanted_since_s: float = 0.0
    peak: Peak | None = None
    room: RoomState = NOTHING_BESIDE
    room_bps: int | None = None
    guarantees_bps: PerLevel[int] | None = None


def initial_state(*, total_bps: int = 0, room_bps: int | None = None) -> UnitState:
    """The state before any sample. A room in force is kept until more is known: whoever set it had measured."""
    kept_bps = 0 if room_bps is None else max(0, total_bps - room_bps)
    return UnitState(room=RoomState(kept_bps=kept_bps))


def in_force(state: UnitState, ceilings_bps: PerLevel[int] | None, room_bps: int | None = None) -> UnitState:
    """The same state with what was read of another grip: equal is no change, None makes the next decision a change.

    The policy may be another one: what the law gave before is compared with nothing.
    """
    room = replace(state.room, base=None)
    return replace(state, policy=None, ceilings_bps=ceilings_bps, room_bps=room_bps, room=room)


def tick_interval_s(state: UnitState, loop: LoopSettings) -> float:
    """Return the time until the unit's next tick, which is shorter in contention."""
    return loop.contended_interval_s if state.contention else loop.interval_s


HEADROOM = 0.1
"""What a backend that cannot lend keeps above a level's measured rate (contract 3)."""


def loop_policy(desired: DesiredState, unit: Unit, loop: LoopSettings, *, lends: bool) -> LoopPolicy | None:
    """What the loop must keep on one unit, None where nothing is promised (network QoS off, total unknown).

    A unit on an uplink has that uplink's total, or what it shares with others; a unit on any other device (an IFB, a
    backend's own) has the node's.
    """
    direction = desired.directions[unit.direction]
    own = next((uplink for uplink in desired.uplinks if uplink.name == unit.device), None)
    most_bps = own.total_bps[unit.direction] if own is not None else direction.total_bps
    pool_bps = own.pool_bps[unit.direction] if own is not None else None
    total_bps = most_bps if pool_bps is None else pool_bps
    bands = bands_at(direction, total_bps)
    if total_bps is None or bands is None:
        return None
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
    )


def bands_at(direction: DesiredDirection, total_bps: int | None) -> PerLevel[Band] | None:
    """The node's bands scaled to the total of one uplink; unchanged when that is the node's total.

    Rounded down, so that guarantees never add up to more than the total; L0 is guaranteed what L1 and L2 leave. None
    where the direction is not shaped by level or the total is unknown.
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
    rest_bps = total_bps - scaled.l1.guarantee_bps - scaled.l2.guarantee_bps
    l0 = replace(scaled.l0, guarantee_bps=min(rest_bps, scaled.l0.ceiling_bps))
    return PerLevel(l0, scaled.l1, scaled.l2)

"""What a unit of the loop is promised, and what its next step must know of the ones before. Pure.

Bits per second, seconds of the monotonic clock.

How soon a unit of the fast loop is looked at again, and whether a glance at it is enough. Pure.

A glance is one counter, read at the loop's usual interval for a tenth of what a sample and a step cost. While what it
shows is so little that no step could begin contention, samples are taken only at a resting unit's interval. The first
glance that shows more is followed by a sample at once, and by the next one after the short interval, since the first
tells the mean of all of the rest. So contention is noticed at most one short interval later than if every look had been
a sample.

Where the mechanism lends by itself, a node on which every unit has been quiet for long dozes: its glances are twice as
far apart, so contention may be noticed one usual interval later. Until then levels are served as by HTB alone, which
keeps every guarantee.

From the desired state to the policy of one unit of the fast loop, and the promises of one uplink among several.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from netqos.engine.control.host_traffic import RoomState
from netqos.model.desired import Band, DesiredDirection, DesiredState
from netqos.model.levels import PerLevel
from netqos.model.traffic import Glance, Unit, UnitSample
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


QUIET = 0.5
"""A unit is quiet below this share of the load from which on contention could begin.

The exact bound is 1, as both are measured over the same time; the rest is for devices that count less than HTB does.
"""

RESTING = 10
"""A resting unit is sampled once in this many intervals, and once in `LONGEST_REST_S`."""

LONGEST_REST_S = 1.0

DOZE_AFTER_S = 5.0
"""The time for which all units must have been quiet."""

DOZING = 2
"""Usual intervals between two glances of a node that dozes."""


def is_quiet(before: Glance | None, now: Glance, state: UnitState, policy: LoopPolicy) -> bool:
    """Whether no step could have begun contention by what was carried between two glances, and nothing is pending."""
    if before is None or state.contention or state.base is None or state.wanted_bps != state.ceilings_bps:
        return False
    elapsed_s, carried = now.taken_at_s - before.taken_at_s, now.carried_bytes - before.carried_bytes
    total_bps = policy.total_bps
    if policy.is_shared:  # a level's part of its ceiling is moved too, however little the uplink carries
        total_bps = min(state.room_bps or total_bps, *(state.ceilings_bps or (total_bps,)))
    most_bps = QUIET * min(policy.enter, policy.enter_backlogged) * total_bps
    return elapsed_s > 0 and 0 <= carried * 8 <= most_bps * elapsed_s


def rest_s(loop: LoopSettings) -> float:
    """The longest time between two samples of a unit that is quiet."""
    return max(loop.interval_s, min(RESTING * loop.interval_s, LONGEST_REST_S))


def may_doze(policies: Iterable[LoopPolicy]) -> bool:
    """Whether nobody waits for the loop to be given what is free: each unit lends by itself, and has its own total."""
    return all(policy.lends and not policy.is_shared for policy in policies)


def interval_s(state: UnitState, loop: LoopSettings, *, woke: bool, dozes: bool = False) -> float:
    """Seconds until the next look at a unit: short in contention, and after the first sample that ends a rest."""
    if state.contention or woke:
        return loop.contended_interval_s
    return loop.interval_s * DOZING if dozes else loop.interval_s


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

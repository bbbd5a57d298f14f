"""One tick of the fast loop as a pure step: (state, sample, policy) -> (state, decision).

It turns counters into rates by the true time between two samples, keeps contention apart from noise by two thresholds
and a hold, and applies the law of `netqos.engine.allocate`, for a unit that meets only a part of the traffic within its
room (`netqos.engine.room`). Who reads counters, writes ceilings and waits is the runtime's fast loop. A sample that
cannot be trusted becomes the new base for counting and decides nothing.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache

from netqos.engine import room
from netqos.engine.allocate import allocate, allocate_lent, needs_bps, unrestricted
from netqos.engine.counting import MIN_GAP_S, elapsed_between, rates_over
from netqos.engine.damping import damped, peak_held
from netqos.engine.room import RoomState
from netqos.engine.unitstate import LoopPolicy, Onset, Peak, UnitState
from netqos.model.fleeting import lesser, maker
from netqos.model.levels import PerLevel
from netqos.model.traffic import Decision, UnitSample

NEEDS_KEPT = 4
"""A lending backend keeps free for L1 and L2 the lowest need of this many ticks (contract 3)."""

SERVED = 0.98
"""With packets waiting, a level at this share of its guarantee wants more (contract 3).

Below it HTB serves the level anyway.
"""

NOBODY_WAITS = PerLevel(l0=False, l1=False, l2=False)

_decision, _state = maker(Decision), maker(UnitState)


def step(state: UnitState, sample: UnitSample, policy: LoopPolicy) -> tuple[UnitState, Decision | None]:
    """One tick. None instead of a decision: the sample gave no rate (the first one, a counter that went back, no time
    passed, or far too much); rates, contention and ceilings stay as they are.
    """
    elapsed_s = elapsed_between(state.base, sample)
    if elapsed_s is None:
        return _counting_from(state, sample), None
    if elapsed_s < MIN_GAP_S:
        return state, None
    assert state.base is not None
    rates = rates_over(state.base, sample, elapsed_s)
    beside, policy = _in_room(state.room, sample, policy)
    backlogged = _backlogged(sample, rates, policy)
    after = _next(state, sample, policy, rates=rates, backlogged=backlogged, beside=beside)
    assert after.ceilings_bps is not None
    return after, _decision(
        unit=sample.unit,
        at_s=sample.taken_at_s,
        elapsed_s=elapsed_s,
        rates_bps=rates,
        backlogged=backlogged,
        contention=after.contention,
        ceilings_bps=after.ceilings_bps,
        changed=amounts(after) != amounts(state),
        room_bps=after.room_bps,
        guarantees_bps=after.guarantees_bps,
    )


def _next(
    state: UnitState,
    sample: UnitSample,
    policy: LoopPolicy,
    *,
    rates: PerLevel[int],
    backlogged: PerLevel[bool],
    beside: RoomState,
) -> UnitState:
    """The state after what was measured. Needs and ceilings under another policy are not comparable and are dropped."""
    now_s, is_alike = sample.taken_at_s, _is_alike(state.policy, policy)
    contention, onset, calm_since_s = _judged(state, policy, now_s, rates=rates, backlogged=backlogged)
    newest = needs_bps(bands=policy.bands, rates_bps=rates, backlogged=backlogged, headroom=policy.headroom)
    needs = (*state.needs[1 - NEEDS_KEPT :], newest) if is_alike else (newest,)
    wanted = _allocated(needs, policy) if contention else unrestricted(policy.bands)
    since_s = state.wanted_since_s if wanted == state.wanted_bps else now_s
    ceilings, peak = wanted, None
    if contention and is_alike:
        ceilings, peak = _damped(state, wanted, policy, now_s, has_stood=now_s - since_s >= policy.hold_s)
    elif contention and state.peak is not None:
        peak = Peak(now_s)
    return _state(
        base=sample,
        policy=policy,
        rates_bps=rates,
        contention=contention,
        onset=onset,
        calm_since_s=calm_since_s,
        needs=needs,
        ceilings_bps=ceilings,
        wanted_bps=wanted,
        wanted_since_s=since_s,
        peak=peak,
        room=beside,
        room_bps=policy.total_bps if policy.is_shared or sample.offered_bytes is not None else None,
        guarantees_bps=policy.bands.map(lambda band: band.guarantee_bps) if policy.is_shared else None,
    )


def _in_room(beside: RoomState, sample: UnitSample, policy: LoopPolicy) -> tuple[RoomState, LoopPolicy]:
    """The policy with the room in place of the total, for a unit whose total is moved. A share is a room already."""
    if policy.is_shared or sample.offered_bytes is None:
        return beside, policy
    beside = room.measure(beside, sample, total_bps=policy.total_bps)
    return beside, _leaving(policy, beside.kept_bps) if beside.kept_bps else policy


@lru_cache(maxsize=room.STEPS)
def _leaving(policy: LoopPolicy, kept_bps: int) -> LoopPolicy:
    """The policy within the room that leaves so much free; it is the same for many ticks."""
    room_bps = room.room_bps(kept_bps, policy.bands, total_bps=policy.total_bps)
    return replace(policy, total_bps=room_bps, bands=room.within(policy.bands, room_bps))


def amounts(made: UnitState | Decision) -> tuple[object, ...]:
    """What a decision puts in force."""
    return made.ceilings_bps, made.room_bps, made.guarantees_bps


def _backlogged(sample: UnitSample, rates: PerLevel[int], policy: LoopPolicy) -> PerLevel[bool]:
    if sample.level_backlogged is not None:
        return sample.level_backlogged
    if not sample.backlogged:
        return NOBODY_WAITS
    bands = policy.bands
    return PerLevel(
        rates.l0 >= SERVED * bands.l0.guarantee_bps,
        rates.l1 >= SERVED * bands.l1.guarantee_bps,
        rates.l2 >= SERVED * bands.l2.guarantee_bps,
    )


def _judged(
    state: UnitState, policy: LoopPolicy, now_s: float, *, rates: PerLevel[int], backlogged: PerLevel[bool]
) -> tuple[bool, Onset | None, float | None]:
    """Contention, its onset, and since when it is calm: entered at once, left after a whole hold of calm."""
    used_bps = rates.l0 + rates.l1 + rates.l2
    load = used_bps / policy.total_bps
    if load >= policy.enter or (load > policy.enter_backlogged and any(backlogged)):
        waited = load < policy.enter
        onset = state.onset or Onset(at_s=now_s, used_bps=used_bps, total_bps=policy.total_bps, waited=waited)
        return True, onset, None
    if not state.contention or load >= policy.leave:
        return state.contention, state.onset, None
    since_s = now_s if state.calm_since_s is None else state.calm_since_s
    return (False, None, None) if now_s - since_s >= policy.hold_s else (True, state.onset, since_s)


def _is_alike(before: LoopPolicy | None, policy: LoopPolicy) -> bool:
    """Whether it is the same promise. Parts of one total are: what is asked of a unit changes with each of them."""
    return before is not None and (
        before is policy or (before.is_shared and policy.is_shared) or before == policy
    )


def _allocated(needs: tuple[PerLevel[int], ...], policy: LoopPolicy) -> PerLevel[int]:
    """What the law gives in contention."""
    if policy.lends:
        return allocate_lent(total_bps=policy.total_bps, bands=policy.bands, needs=_lowest(needs))
    return allocate(total_bps=policy.total_bps, bands=policy.bands, needs=needs[-1])


def _lowest(needs: tuple[PerLevel[int], ...]) -> PerLevel[int]:
    l0, l1, l2 = needs[0].l0, needs[0].l1, needs[0].l2
    for one in needs[1:]:
        l0, l1, l2 = lesser(l0, one.l0), lesser(l1, one.l1), lesser(l2, one.l2)
    return PerLevel(l0, l1, l2)


def _damped(
    state: UnitState, wanted: PerLevel[int], policy: LoopPolicy, now_s: float, *, has_stood: bool
) -> tuple[PerLevel[int], Peak | None]:
    old = state.ceilings_bps or wanted
    if not policy.lends:
        return damped(old, wanted, policy, has_stood=has_stood), None
    l0_bps, peak = peak_held(old.l0, wanted.l0, state.peak, policy, now_s=now_s, has_stood=has_stood)
    return PerLevel(l0_bps, wanted.l1, wanted.l2), peak


def _counting_from(state: UnitState, sample: UnitSample) -> UnitState:
    """Where nothing could be counted: from this sample on, and no moment remembered that is yet to come."""
    now_s = sample.taken_at_s
    return replace(
        state,
        base=sample,
        room=replace(state.room, base=None),
        calm_since_s=None if state.calm_since_s is None else min(state.calm_since_s, now_s),
        wanted_since_s=min(state.wanted_since_s, now_s),
        peak=state.peak and Peak(min(state.peak.since_s, now_s), state.peak.bps),
    )

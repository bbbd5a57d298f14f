"""One tick of the fast loop as a pure step: (state, sample, policy) -> (state, decision).

It turns counters into rates by the true time between two samples, keeps contention apart from noise by two thresholds
and a hold, and applies the law of `netqos.engine.control.allocate`, for a unit that meets only a part of the
traffic within its
room (`netqos.engine.control.host_traffic`). Who reads counters, writes ceilings and waits is the runtime's
fast loop. A sample that
cannot be trusted becomes the new base for counting and decides nothing.

What keeps ceilings from following noise in contention, where that takes nothing from anybody. Pure.

Raising is always immediate. A ceiling is lowered by little only once the new value has stood for the hold, otherwise
measuring noise would be written to the kernel on every tick. Where a mechanism lends by itself, a ceiling of L0 that is
too high takes nothing from the others' guarantees, while one that is too low costs L0 a tick each time (decision 0019):
there it is raised by a whole step at least, and from then on lowered once a hold, to the most that the law gave in it.

`has_stood`: the law has given the same for the hold.

Counters -> rates, by the true time between two samples; and when nothing can be told of two of them. Pure.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache

from netqos.engine.control import host_traffic
from netqos.engine.control.allocate import allocate, allocate_lent, needs_bps, unrestricted
from netqos.engine.control.host_traffic import RoomState
from netqos.engine.control.state import LoopPolicy, Onset, Peak, UnitState
from netqos.model.desired import Band
from netqos.model.levels import PerLevel
from netqos.model.traffic import Decision, UnitSample

MAX_GAP_S = 5.0
"""A longer time between samples (suspend, a stopped process) tells an average of the past, not what is happening."""

MIN_GAP_S = 0.001
"""In a shorter time a single 64 KB packet reads as hundreds of megabits; the next sample covers the time as well."""


def elapsed_between(base: UnitSample | None, sample: UnitSample) -> float | None:
    """Seconds between two samples, None when nothing can be counted from the one to the other."""
    if base is None or base.unit != sample.unit:
        return None
    elapsed_s, now, then = sample.taken_at_s - base.taken_at_s, sample.level_bytes, base.level_bytes
    goes_on = now.l0 >= then.l0 and now.l1 >= then.l1 and now.l2 >= then.l2
    return elapsed_s if goes_on and 0 <= elapsed_s <= MAX_GAP_S else None


def rates_over(base: UnitSample, sample: UnitSample, elapsed_s: float) -> PerLevel[int]:
    """The levels' rates in bits per second; `elapsed_s` is that between the two samples."""
    now, then = sample.level_bytes, base.level_bytes
    return PerLevel(
        round((now.l0 - then.l0) * 8 / elapsed_s),
        round((now.l1 - then.l1) * 8 / elapsed_s),
        round((now.l2 - then.l2) * 8 / elapsed_s),
    )


def rates_between(base: UnitSample | None, sample: UnitSample) -> PerLevel[int] | None:
    """The levels' rates between two samples; None where none can be told."""
    elapsed_s = elapsed_between(base, sample)
    if base is None or elapsed_s is None or elapsed_s < MIN_GAP_S:
        return None
    return rates_over(base, sample, elapsed_s)


MIN_STEP = 0.02
"""A share of the total: less than that is little."""


def damped(old: PerLevel[int], new: PerLevel[int], policy: LoopPolicy, *, has_stood: bool) -> PerLevel[int]:
    """The next ceilings of levels that have `old` and are given `new`, where nothing is lent."""
    if has_stood:
        return new
    return PerLevel(
        _unless_little_less(old.l0, new.l0, policy.bands.l0, policy),
        _unless_little_less(old.l1, new.l1, policy.bands.l1, policy),
        _unless_little_less(old.l2, new.l2, policy.bands.l2, policy),
    )


def peak_held(
    old: int, new: int, peak: Peak | None, policy: LoopPolicy, *, now_s: float, has_stood: bool
) -> tuple[int, Peak | None]:
    """L0's next ceiling where the mechanism lends, and the peak: None until the ceiling is first raised."""
    band = policy.bands.l0
    if new > old:
        raised = max(new, old + step_bps(policy.total_bps, policy.headroom))
        return min(raised, band.ceiling_bps), Peak(now_s)
    if has_stood or new == old:
        return new, peak and Peak(now_s)
    if peak is None:
        return _unless_little_less(old, new, band, policy), None
    if new > peak.bps:
        peak = Peak(peak.since_s, new)
    if now_s - peak.since_s < policy.hold_s:
        return min(old, band.ceiling_bps), peak
    return _unless_little_less(old, peak.bps, band, policy), Peak(now_s)


def step_bps(total_bps: int, headroom: float) -> int:
    """Where needs have headroom, so has the step: what moves one percent of the total to both sides moves nothing."""
    return round(total_bps * MIN_STEP * (1 + 2 * headroom))


def _unless_little_less(old: int, new: int, band: Band, policy: LoopPolicy) -> int:
    is_little_less = 0 < old - new <= step_bps(policy.total_bps, policy.headroom)
    return min(old if is_little_less else new, band.ceiling_bps)


NEEDS_KEPT = 4
"""A lending backend keeps free for L1 and L2 the lowest need of this many ticks (contract 3)."""

SERVED = 0.98
"""With packets waiting, a level at this share of its guarantee wants more (contract 3).

Below it HTB serves the level anyway.
"""

NOBODY_WAITS = PerLevel(l0=False, l1=False, l2=False)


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
    return after, Decision(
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
    return UnitState(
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
    beside = host_traffic.measure(beside, sample, total_bps=policy.total_bps)
    return beside, _leaving(policy, beside.kept_bps) if beside.kept_bps else policy


@lru_cache(maxsize=host_traffic.STEPS)
def _leaving(policy: LoopPolicy, kept_bps: int) -> LoopPolicy:
    """The policy within the room that leaves so much free; it is the same for many ticks."""
    room_bps = host_traffic.room_bps(kept_bps, policy.bands, total_bps=policy.total_bps)
    return replace(policy, total_bps=room_bps, bands=host_traffic.within(policy.bands, room_bps))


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
        l0, l1, l2 = min(l0, one.l0), min(l1, one.l1), min(l2, one.l2)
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

"""The control step for one unit: (state, sample, policy) -> (state, decision).

A step turns byte counters into rates, detects contention with two thresholds and a hold-down time, allocates the
ceilings (`netqos.engine.control.allocate`) within the capacity that host traffic leaves
(`netqos.engine.control.host_traffic`), and damps the result. It also sets the ingress headroom
(`netqos.engine.control.headroom`).

The *demand margin* is the fraction that is added to a level's measured rate to estimate its need. It has nothing to do
with the ingress headroom, but recordings fix its field's name as `LoopPolicy.headroom`.

Damping keeps measurement noise from causing a kernel write at every tick. Ceilings rise at once, but a small
decrease waits until the allocation has been steady for the hold-down time. With a backend that lends, too high an L0
ceiling cannot hurt the other levels' guarantees, while too low a ceiling costs L0 a tick each time. That ceiling
therefore rises by at least one step, and then falls once per hold-down time, to the highest allocation in that
period.
"""

from __future__ import annotations

from dataclasses import replace

from netqos.engine.control import headroom, host_traffic
from netqos.engine.control.allocate import allocate, allocate_lending, configured_ceilings, needs_bps
from netqos.engine.control.host_traffic import RoomState
from netqos.engine.control.state import LoopPolicy, Onset, Peak, UnitState
from netqos.model.desired import Band
from netqos.model.levels import PerLevel
from netqos.model.traffic import Decision, UnitSample

MAX_GAP_S = 5.0
"""After a longer gap (suspend, a stopped process) the average rate does not describe current traffic."""

MIN_GAP_S = 0.001
"""Over a shorter time a single 64 KB packet reads as hundreds of Mbit/s. The next sample covers the skipped time."""

MIN_STEP = 0.02
"""A change of at most this fraction of the total counts as small."""

NEED_HISTORY_TICKS = 4
"""With a backend that lends, L1 and L2 have their lowest need over this many ticks reserved."""

BACKLOGGED_FRACTION = 0.98
"""While the unit has a backlog, a level at this fraction of its guarantee or more counts as backlogged.

HTB serves a level below its guarantee immediately, so the backlog cannot be that level's.
"""

NO_BACKLOG = PerLevel(l0=False, l1=False, l2=False)


def elapsed_between(base: UnitSample | None, sample: UnitSample) -> float | None:
    """Return the seconds between two samples, or None if a counter went backwards or the gap is implausible."""
    if base is None or base.unit != sample.unit:
        return None
    elapsed_s = sample.taken_at_s - base.taken_at_s
    end_bytes = sample.level_bytes
    start_bytes = base.level_bytes
    is_monotonic = (
        end_bytes.l0 >= start_bytes.l0 and end_bytes.l1 >= start_bytes.l1 and end_bytes.l2 >= start_bytes.l2
    )
    return elapsed_s if is_monotonic and 0 <= elapsed_s <= MAX_GAP_S else None


def rates_over(base: UnitSample, sample: UnitSample, elapsed_s: float) -> PerLevel[int]:
    """Return the levels' rates in bits per second between two samples that are `elapsed_s` apart."""
    end_bytes = sample.level_bytes
    start_bytes = base.level_bytes
    return PerLevel(
        round((end_bytes.l0 - start_bytes.l0) * 8 / elapsed_s),
        round((end_bytes.l1 - start_bytes.l1) * 8 / elapsed_s),
        round((end_bytes.l2 - start_bytes.l2) * 8 / elapsed_s),
    )


def rates_between(base: UnitSample | None, sample: UnitSample) -> PerLevel[int] | None:
    """Return the levels' rates between two samples, or None if the samples give no usable rate."""
    elapsed_s = elapsed_between(base, sample)
    if base is None or elapsed_s is None or elapsed_s < MIN_GAP_S:
        return None
    return rates_over(base, sample, elapsed_s)


def damped(
    current: PerLevel[int], desired: PerLevel[int], policy: LoopPolicy, *, has_stood: bool
) -> PerLevel[int]:
    """Return the next ceilings for a backend that cannot lend.

    `has_stood` says that the allocation `desired` has been steady for the hold-down time.
    """
    if has_stood:
        return desired
    return PerLevel(
        _defer_small_decrease(current.l0, desired.l0, policy.bands.l0, policy),
        _defer_small_decrease(current.l1, desired.l1, policy.bands.l1, policy),
        _defer_small_decrease(current.l2, desired.l2, policy.bands.l2, policy),
    )


def peak_hold(
    current: int, desired: int, peak: Peak | None, policy: LoopPolicy, *, now_s: float, has_stood: bool
) -> tuple[int, Peak | None]:
    """Return L0's next ceiling for a backend that lends, and the peak, which is None until the first increase."""
    band = policy.bands.l0
    if desired > current:
        raised_bps = max(desired, current + step_bps(policy.total_bps, demand_margin=policy.headroom))
        return min(raised_bps, band.ceiling_bps), Peak(now_s)
    if has_stood or desired == current:
        return desired, peak and Peak(now_s)
    if peak is None:
        return _defer_small_decrease(current, desired, band, policy), None
    if desired > peak.bps:
        peak = Peak(peak.since_s, desired)
    if now_s - peak.since_s < policy.hold_s:
        return min(current, band.ceiling_bps), peak
    return _defer_small_decrease(current, peak.bps, band, policy), Peak(now_s)


def step_bps(total_bps: int, demand_margin: float) -> int:
    """Return the size of a small change.

    It grows with the demand margin, so that demand that varies by 1% of the total in either direction changes no
    ceiling.
    """
    return round(total_bps * MIN_STEP * (1 + 2 * demand_margin))


def _defer_small_decrease(current: int, desired: int, band: Band, policy: LoopPolicy) -> int:
    small_change_bps = step_bps(policy.total_bps, demand_margin=policy.headroom)
    is_small_decrease = 0 < current - desired <= small_change_bps
    return min(current if is_small_decrease else desired, band.ceiling_bps)


def step(state: UnitState, sample: UnitSample, policy: LoopPolicy) -> tuple[UnitState, Decision | None]:
    """Process one sample.

    The decision is None if the sample gives no rate: it is the first, a counter went backwards, or too little or too
    much time has passed. Rates, contention and ceilings then stay unchanged.
    """
    elapsed_s = elapsed_between(state.base, sample)
    if elapsed_s is None:
        return _restart_counting(state, sample), None
    if elapsed_s < MIN_GAP_S:
        return state, None
    assert state.base is not None
    rates = rates_over(state.base, sample, elapsed_s)
    room, policy = _subtract_host_traffic(state.room, sample, policy)
    backlogged = _backlogged(sample, rates, policy)
    next_state = _next_state(state, sample, policy, rates=rates, backlogged=backlogged, room=room)
    assert next_state.ceilings_bps is not None
    return next_state, Decision(
        unit=sample.unit,
        at_s=sample.taken_at_s,
        elapsed_s=elapsed_s,
        rates_bps=rates,
        backlogged=backlogged,
        contention=next_state.contention,
        ceilings_bps=next_state.ceilings_bps,
        changed=applied_values(next_state) != applied_values(state)
        or bool(next_state.headroom.bps) != bool(state.headroom.bps),
        room_bps=next_state.room_bps,
        guarantees_bps=next_state.guarantees_bps,
        headroom_bps=next_state.headroom.bps,
    )


def _next_state(
    state: UnitState,
    sample: UnitSample,
    policy: LoopPolicy,
    *,
    rates: PerLevel[int],
    backlogged: PerLevel[bool],
    room: RoomState,
) -> UnitState:
    """Compute the next state. Needs and ceilings from a different policy are not comparable and are dropped."""
    now_s = sample.taken_at_s
    is_same_policy = _is_same_policy(state.policy, policy)
    ingress_headroom = headroom.update(
        state.headroom,
        sample,
        room_bps=policy.total_bps,
        host_bps=room.kept_bps,
        bands=policy.bands,
        max_bps=policy.max_headroom_bps,
        min_bps=policy.min_headroom_bps,
    )
    contention, onset, calm_since_s = _detect_contention(
        state,
        policy,
        now_s,
        rates=rates,
        backlogged=backlogged,
        usable_bps=policy.total_bps - ingress_headroom.bps,
    )
    demand_margin = policy.headroom
    new_needs = needs_bps(bands=policy.bands, rates_bps=rates, backlogged=backlogged, headroom=demand_margin)
    needs = (*state.needs[1 - NEED_HISTORY_TICKS :], new_needs) if is_same_policy else (new_needs,)
    desired = _allocated(needs, policy) if contention else configured_ceilings(policy.bands)
    desired_since_s = state.wanted_since_s if desired == state.wanted_bps else now_s
    ceilings = desired
    peak: Peak | None = None
    if contention and is_same_policy:
        has_stood = now_s - desired_since_s >= policy.hold_s
        ceilings, peak = _damped(state, desired, policy, now_s, has_stood=has_stood)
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
        wanted_bps=desired,
        wanted_since_s=desired_since_s,
        peak=peak,
        room=room,
        room_bps=policy.total_bps if policy.is_shared or sample.offered_bytes is not None else None,
        guarantees_bps=policy.bands.map(lambda band: band.guarantee_bps) if policy.is_shared else None,
        headroom=ingress_headroom,
    )


def _subtract_host_traffic(
    room: RoomState, sample: UnitSample, policy: LoopPolicy
) -> tuple[RoomState, LoopPolicy]:
    """Measure host traffic and reduce the policy's total by it. An uplink's share is already a reduced total."""
    if policy.is_shared or sample.offered_bytes is None:
        return room, policy
    room = host_traffic.measure(room, sample, total_bps=policy.total_bps)
    return room, _policy_with_reserve(policy, room.kept_bps) if room.kept_bps else policy


def _policy_with_reserve(policy: LoopPolicy, kept_bps: int) -> LoopPolicy:
    """Return the policy with `kept_bps` reserved for host traffic."""
    room_bps = host_traffic.room_bps(kept_bps, policy.bands, total_bps=policy.total_bps)
    return replace(policy, total_bps=room_bps, bands=host_traffic.fit_bands(policy.bands, room_bps))


def applied_values(outcome: UnitState | Decision) -> tuple[object, ...]:
    """Return the values that a decision writes to the backend."""
    return outcome.ceilings_bps, outcome.room_bps, outcome.guarantees_bps


def _backlogged(sample: UnitSample, rates: PerLevel[int], policy: LoopPolicy) -> PerLevel[bool]:
    if sample.level_backlogged is not None:
        return sample.level_backlogged
    if not sample.backlogged:
        return NO_BACKLOG
    bands = policy.bands
    return PerLevel(
        rates.l0 >= BACKLOGGED_FRACTION * bands.l0.guarantee_bps,
        rates.l1 >= BACKLOGGED_FRACTION * bands.l1.guarantee_bps,
        rates.l2 >= BACKLOGGED_FRACTION * bands.l2.guarantee_bps,
    )


def _detect_contention(
    state: UnitState,
    policy: LoopPolicy,
    now_s: float,
    *,
    rates: PerLevel[int],
    backlogged: PerLevel[bool],
    usable_bps: int,
) -> tuple[bool, Onset | None, float | None]:
    """Return contention, its onset and the start of low load. Contention starts at once and ends after a hold."""
    used_bps = rates.l0 + rates.l1 + rates.l2
    load = used_bps / usable_bps
    if load >= policy.enter or (load > policy.enter_backlogged and any(backlogged)):
        by_backlog = load < policy.enter
        onset = state.onset or Onset(at_s=now_s, used_bps=used_bps, total_bps=usable_bps, waited=by_backlog)
        return True, onset, None
    if not state.contention or load >= policy.leave:
        return state.contention, state.onset, None
    calm_since_s = now_s if state.calm_since_s is None else state.calm_since_s
    if now_s - calm_since_s >= policy.hold_s:
        return False, None, None
    return True, state.onset, calm_since_s


def _is_same_policy(previous: LoopPolicy | None, policy: LoopPolicy) -> bool:
    """Compare two policies. Shares of one total count as the same policy, because they change at almost every tick."""
    return previous is not None and (
        previous is policy or (previous.is_shared and policy.is_shared) or previous == policy
    )


def _allocated(needs: tuple[PerLevel[int], ...], policy: LoopPolicy) -> PerLevel[int]:
    if policy.lends:
        return allocate_lending(total_bps=policy.total_bps, bands=policy.bands, needs=_lowest(needs))
    return allocate(total_bps=policy.total_bps, bands=policy.bands, needs=needs[-1])


def _lowest(needs: tuple[PerLevel[int], ...]) -> PerLevel[int]:
    return PerLevel(*map(min, zip(*needs, strict=True)))


def _damped(
    state: UnitState, desired: PerLevel[int], policy: LoopPolicy, now_s: float, *, has_stood: bool
) -> tuple[PerLevel[int], Peak | None]:
    current = state.ceilings_bps or desired
    if not policy.lends:
        return damped(current, desired, policy, has_stood=has_stood), None
    l0_bps, peak = peak_hold(current.l0, desired.l0, state.peak, policy, now_s=now_s, has_stood=has_stood)
    return PerLevel(l0_bps, desired.l1, desired.l2), peak


def _restart_counting(state: UnitState, sample: UnitSample) -> UnitState:
    """Restart counting at this sample, and clamp stored times in case the clock went backwards."""
    now_s = sample.taken_at_s
    return replace(
        state,
        base=sample,
        room=replace(state.room, base=None),
        headroom=replace(state.headroom, base=None),
        calm_since_s=None if state.calm_since_s is None else min(state.calm_since_s, now_s),
        wanted_since_s=min(state.wanted_since_s, now_s),
        peak=state.peak and Peak(min(state.peak.since_s, now_s), state.peak.bps),
    )

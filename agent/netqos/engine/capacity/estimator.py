"""Detect a bottleneck beyond the node, and find a limit just below it by probing.

Guarantees hold only while the unit's own queue is the bottleneck, because a queue further along the path does not
know the levels. The estimator takes one window at a time:

- It suspects a bottleneck when the total rate is on a plateau that the unit does not cause, and either packets are
  lost beyond the node or a level is below its guarantee while another exceeds its own. Loss and a deficit in the
  same level suffice without a plateau, since aggressive flows fill the unit's queue too.
- A downward probe applies a limit slightly below the plateau. The limit is confirmed if the unit's queue becomes the
  bottleneck and either the losses stop or, in two probes, the starved level recovers. Traffic limited by its
  endpoints shows neither; the total is then restored and the next probe is delayed. If the unit's queue was busy
  before the probe, the end of a starved level's losses counts only if that level also recovers.
- An upward probe raises a limit at which traffic queues. Guarantees in use are reserved meanwhile, so bandwidth that
  a level yields is not borrowed, the remote queue drains, and the total rate measures the path.

This module starts probes and `netqos.engine.capacity.probes` evaluates them. A bottleneck below `floor_bps` is only
reported. Rates are bits per second.
"""

from __future__ import annotations

from dataclasses import replace

from netqos.engine.capacity.probes import Change, evaluate_downward, evaluate_upward, should_abort, target_bps
from netqos.engine.capacity.signals import (
    BACKLOG_LOW,
    BACKLOG_PARTIAL,
    COMPETING_VARIANCE_RATIO,
    MAX_SPREAD,
    MIN_COMPETING_PLATEAU,
    MIN_PLATEAU,
    PathPolicy,
    PathSignals,
    Window,
    summarize,
)
from netqos.engine.capacity.state import (
    MARGIN_PERCENT,
    MAX_WINDOWS,
    MIN_WINDOWS,
    PROBE_WINDOWS,
    LimitChange,
    PathState,
    Probe,
    Reason,
    update_shortfall,
)
from netqos.model.levels import Level

SETTLE_S = 0.7
"""The time for a new limit to reach the kernel and for senders to adapt to it."""

STARVED_MARGIN_PERCENT = 95
"""The probe's percentage of a rate that is not a plateau. Aggressive flows inflate that rate by what they lose."""

OVERSHOOT = 1.03
"""From this multiple of the applied total, the node itself has overfilled the path, and its losses show no bottleneck.

That happens with departure times when a level starts: the packets of the others have their times already.
"""

IDLE = 0.02
"""Below this fraction of the total the unit is idle, and its windows are discarded."""

COUNT_LOSSES_S, COUNT_LOSSES_EVERY_S = 4.5, 20.0
"""Once a deficit or a loss-free plateau has lasted long, losses are counted for only `COUNT_LOSSES_S` in every
`COUNT_LOSSES_EVERY_S`.
"""

FLAT_WINDOWS = 3
"""A total rate that is flat for this many windows may be a plateau. Enough windows remain for its single ticks."""

NEW_LOAD = 0.2
"""A load is new if the levels' rates have together moved by this fraction of it. Random requests move them less."""

Outcome = tuple[PathState, LimitChange | None]


def wants_losses(state: PathState, policy: PathPolicy) -> bool:
    """Return whether to count losses in the next window, which is done only while they can affect a decision."""
    recent, applied = state.windows[-2:], state.applied_bps(policy.total_bps)
    if state.probe is not None or len(recent) < 2:
        return state.probe is not None
    signals, now_s = summarize(recent), recent[-1].at_s
    is_counting_period, is_long = (
        now_s % COUNT_LOSSES_EVERY_S < COUNT_LOSSES_S,
        len(state.windows) == MAX_WINDOWS,
    )
    if signals.is_on_plateau(applied, policy):
        all_windows = summarize(state.windows)
        # A rate that the local queue limits stays near the threshold of a plateau, so a crossing is no new plateau.
        is_local = all_windows.backlog_share > BACKLOG_PARTIAL and signals.backlog_share > BACKLOG_LOW
        is_lasting = is_long and (is_local or all_windows.is_on_plateau(applied, policy))
        return is_counting_period or not is_lasting or all_windows.is_losing
    if signals.sum_bps < MIN_PLATEAU * applied:
        return is_long and summarize(state.windows).is_on_plateau(applied, policy)
    if (
        state.limit_bps is not None
        and now_s >= state.raise_at_s - COUNT_LOSSES_S
        and signals.is_limited_locally(applied)
    ):
        return True
    guarantees = policy.guarantees_at(applied)
    is_too_soon = state.inconclusive is not None and now_s < state.inconclusive.retry_from_s
    if is_too_soon or not signals.is_limited_locally(applied) or not signals.deficits(guarantees):
        return False
    return is_counting_period or not is_long or not summarize(state.windows[:2]).deficits(guarantees)


def wants_ticks(state: PathState, policy: PathPolicy) -> bool:
    """Return whether the next window needs the control loop's full pace, to show whether the levels compete.

    Steady services are as flat as a bottleneck. So a plateau is examined while it is new, and after that only if its
    levels vary at each other's expense, between ticks or between windows.
    """
    if not state.windows:
        return False
    recent = summarize(state.windows[-FLAT_WINDOWS:])
    if recent.sum_bps < MIN_COMPETING_PLATEAU * policy.total_bps:
        return False
    # After an idle time, half of the windows suffice for a shortfall, so none can be spent on waiting for a flat rate.
    if len(state.windows) < MAX_WINDOWS or recent.variance_ratio <= COMPETING_VARIANCE_RATIO:
        return True
    if recent.spread > MAX_SPREAD:
        return False
    oldest = summarize(state.windows[:FLAT_WINDOWS])
    moved_bps = sum(abs(recent.rates_bps[level] - oldest.rates_bps[level]) for level in Level)
    if moved_bps > NEW_LOAD * recent.sum_bps:
        return True
    return summarize(state.windows).variance_ratio <= COMPETING_VARIANCE_RATIO


def step(state: PathState, window: Window, policy: PathPolicy) -> Outcome:
    """Process one window. A window that began before the last change had settled is ignored."""
    if state.policy != policy:
        state, record = _switch_policy(policy, state, window.at_s)
        if record is not None:
            return state, record
    if window.at_s - window.span_s < state.settled_from_s:
        return state, None
    if state.reserved and state.probe is None:
        state = replace(state, reserved=frozenset())
    if window.sum_bps < IDLE * policy.total_bps and not state.is_active:
        return (replace(state, windows=()) if state.windows else state), None
    # Loss reports arrive up to a window after their cause.
    highest_bps = max(recent.sum_bps for recent in (*state.windows[-1:], window))
    if not policy.is_ingress and highest_bps >= OVERSHOOT * state.applied_bps(policy.total_bps):
        window = replace(window, losses=None)
    state = replace(state, windows=(*state.windows, window)[-MAX_WINDOWS:])
    state = replace(state, shortfall=update_shortfall(state, window, policy))
    if state.probe is None:
        change = _start_probe(state, window.at_s, policy)
    elif len(state.windows) < PROBE_WINDOWS and not should_abort(state, state.probe, policy):
        change = None
    else:
        evaluate = evaluate_upward if state.probe.is_up else evaluate_downward
        change = evaluate(state, state.probe, window.at_s, policy)
    return (state, None) if change is None else _record_change(state, change, window.at_s, policy)


def _switch_policy(policy: PathPolicy, state: PathState, at_s: float) -> Outcome:
    """Switch to a new policy: cancel any probe, and keep the limit only if the policy allows it.

    The shortfall is cleared, because the operator may have lowered the total in response. It is reported again if it
    persists.
    """
    after = replace(state, policy=policy, probe=None, reserved=frozenset(), recovery_bps=None, shortfall=None)
    if state.limit_bps is not None and not policy.floor_bps <= state.limit_bps < policy.total_bps:
        return _record_change(state, (replace(after, limit_bps=None), Reason.OUT_OF_RANGE), at_s, policy)
    if state.probe is not None:
        return _record_change(state, (after, Reason.OTHER_POLICY), at_s, policy)
    if state.policy is None:
        return after, None
    return replace(after, windows=(), settled_from_s=at_s + SETTLE_S), None


def _start_probe(state: PathState, now_s: float, policy: PathPolicy) -> Change | None:
    if len(state.windows) < MIN_WINDOWS:
        return None
    signals, applied = summarize(state.windows[-MIN_WINDOWS:]), state.applied_bps(policy.total_bps)
    probe = None if _is_backing_off(state, signals, policy) else _downward_probe(signals, state, policy)
    if probe is not None:
        return replace(state, probe=probe, inconclusive=None), Reason.TRY_LOWER
    if state.limit_bps is None or now_s < state.raise_at_s or not signals.is_limited_locally(applied):
        return None
    raised = min(policy.total_bps, applied + applied * state.raise_percent // 100)
    probe = Probe(applied_bps=raised, before=signals, loss_share=signals.loss_share, is_up=True)
    reserved = summarize(state.windows).served_levels(policy.guarantees_at(applied))
    return replace(state, probe=probe, reserved=reserved), Reason.TRY_HIGHER


def _is_backing_off(state: PathState, signals: PathSignals, policy: PathPolicy) -> bool:
    """Return whether it is too early for a downward probe. A level that became worse off shortens the delay."""
    now_s, last = state.windows[-1].at_s, state.inconclusive
    if last is not None and now_s >= last.retry_from_s:
        guarantees = policy.guarantees_at(state.applied_bps(policy.total_bps))
        if (
            signals.starved_levels(guarantees) - last.starved_levels
            or signals.deficits(guarantees).keys() & last.served_levels
        ):
            return False
    return now_s < state.backoff_until_s


def _downward_probe(signals: PathSignals, state: PathState, policy: PathPolicy) -> Probe | None:
    """Return the downward probe to start, if the signals suggest a bottleneck."""
    applied = state.applied_bps(policy.total_bps)
    guarantees = policy.guarantees_at(applied)
    is_plateau = signals.is_on_plateau(applied, policy) and (
        signals.is_losing or signals.has_deficit_without_backlog(guarantees)
    )
    if not is_plateau and not signals.starved_levels(guarantees):
        return None
    percent = MARGIN_PERCENT if is_plateau else STARVED_MARGIN_PERCENT
    target = target_bps(signals, applied, policy, percent=percent, recovery_bps=state.recovery_bps)
    # A new total starts without headroom, so a cut that is smaller than the headroom would let more arrive.
    if target is None or applied - target <= state.windows[-1].headroom_bps:
        return None
    return Probe(applied_bps=target, before=signals, loss_share=signals.loss_share)


def _record_change(before: PathState, change: Change, at_s: float, policy: PathPolicy) -> Outcome:
    """Record a change of the applied total, and discard the windows collected under the previous one."""
    after, reason = change
    settled = replace(after, windows=(), settled_from_s=at_s + SETTLE_S)
    record = LimitChange(
        at_s=at_s,
        reason=reason,
        before_bps=before.applied_bps(policy.total_bps),
        after_bps=after.applied_bps(policy.total_bps),
    )
    return settled, record

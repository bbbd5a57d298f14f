"""Detect a bottleneck beyond the node, and find a limit just below it by probing.

The node divides a configured link capacity, the *total*, among three priority levels. Their guarantees hold
only while the node's own queue is the bottleneck, because a queue further along the path does not know the
levels. If the path carries less than the total, the estimator replaces the total with a lower *limit*. It
cannot see the remote queue, so it *probes*: it applies another total for a few seconds and watches the effect.

Each *unit* (one direction of one device) has its own estimate, which advances by one *window*, half a second
of traffic, at a time. A *plateau* is a flat rate that the unit's own queue does not cause. A level has a
*deficit* if it is below its guarantee while another exceeds its own, and is *starved* if it also loses packets
beyond the node. A level is *served* if it uses its guarantee continuously. The *shortfall* is the report of a
bottleneck to the operator, and changes no rate.

- A bottleneck is suspected on a plateau with losses beyond the node, or with a deficit although nothing
  queues on the node. A starved level suffices without a plateau, since aggressive flows fill the unit's queue
  too.
- A downward probe applies a limit slightly below the plateau. The traffic *recovers* if the unit's queue
  becomes the bottleneck, and either the losses stop or a level with a deficit gains. The *first recovery* may be
  chance, so it only ends its probe and saves the probed total as `recovery_bps`. A second one confirms the limit.
  Traffic limited by its endpoints shows neither effect; the total is then restored and the next probe is delayed.
- A level may look starved while the unit's queue is already busy, as a light service with one lossy client does.
  Then the end of the losses is not enough: the starved level must also recover.
- The losses of one tenant with a slow peer also stop under a lower total. So unless a second workload suffers, their
  end confirms only a *trim*, the few percent by which even a fixed total may be lowered.
- An upward probe raises a limit at which traffic queues. If the path cannot carry that, the remote queue fills and
  some senders slow down. Another level would borrow the bandwidth that they yield, and keep that queue full. So the
  guarantees of the served levels are *reserved* meanwhile: no other level may borrow them. The node then sends less,
  the remote queue drains, and the combined rate of the levels measures the path.

For example, the egress total is 200 Mbit/s, but a switch carries 194:

1. Six windows show a flat 194 with some losses and no queue on the node. A downward probe applies 96% of
   that, 186.2.
2. In three windows under the probe, packets queue on the node and the losses stop.
3. The losses return at 200, and stop again under a second probe. 186.2 becomes the limit.
4. After 30 s, an upward probe applies 6% more, 197.4. The rate stays at 194, so the limit stays too, and the
   next upward probe waits 60 s.

This module starts probes and `netqos.engine.capacity.probes` evaluates them. `netqos.engine.capacity.sampling`
decides when to take the expensive measurements. A bottleneck below the policy's `floor_bps` is only reported.
Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from netqos.engine.capacity.limits import TRIM_PERCENT
from netqos.engine.capacity.probes import (
    Change,
    evaluate_downward,
    evaluate_upward,
    is_trim,
    should_abort,
    target_bps,
)
from netqos.engine.capacity.signals import BACKLOG_PARTIAL, PathPolicy, PathSignals, Window, summarize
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
from netqos.engine.capacity.tenants import are_losses_shared

SETTLE_S = 0.7
"""The time for a new limit to reach the kernel and for senders to adapt to it."""

IDLE = 0.02
"""Below this fraction of the total the unit is idle. Its windows are then discarded, unless `PathState.is_active`."""

RECOVERY_EXPIRY_S = 60.0
"""Two recoveries confirm a limit only if the second one's probe starts within this time of the first."""

OVERSHOOT = 1.03
"""From this multiple of the applied total, the node itself has overfilled the path: losses show no bottleneck.

That happens when a backend shapes by departure times and a level starts to send. The packets of the other
levels already have their departure times, so the new traffic comes on top of them.
"""

STARVED_MARGIN_PERCENT = 95
"""If a level is starved without a plateau, an egress probe aims at this percentage of the measured rate.

It is lower than `MARGIN_PERCENT`, because aggressive flows inflate that rate by the packets that they lose.
"""

Outcome = tuple[PathState, LimitChange | None]
"""The next state, and the record of the change if a probe or a limit started or ended."""


def step(state: PathState, window: Window, policy: PathPolicy) -> Outcome:
    """Process one window, which may start or end a probe."""
    if state.policy != policy:
        state, record = _switch_policy(policy, state, window.at_s)
        if record is not None:
            return state, record

    # A window that began before the last change had settled still shows the previous total.
    began_s = window.at_s - window.span_s
    if began_s < state.settled_from_s:
        return state, None

    # Reservations outlast their upward probe until now, so that the queue it built beyond the node could drain.
    if state.reserved and state.probe is None:
        state = replace(state, reserved=frozenset())

    # After a first recovery, the second probe is due from `backoff_until_s`. If it is long overdue, the traffic has
    # changed, and the recovery says nothing about it.
    has_old_recovery = (
        state.recovery_bps is not None and window.at_s > state.backoff_until_s + RECOVERY_EXPIRY_S
    )
    if has_old_recovery and state.probe is None:
        state = replace(state, recovery_bps=None)

    is_idle = window.sum_bps < IDLE * policy.total_bps
    if is_idle and not state.is_active:
        if state.windows:
            state = replace(state, windows=())
        return state, None

    window = _without_own_losses(window, state, policy)
    state = replace(state, windows=(*state.windows, window)[-MAX_WINDOWS:])
    state = replace(state, shortfall=update_shortfall(state, window, policy))

    if state.probe is None:
        change = _start_probe(state, window.at_s, policy)
    else:
        change = _evaluate_probe(state, state.probe, window.at_s, policy)
    if change is None:
        return state, None
    return _record_change(state, change, window.at_s, policy)


def _switch_policy(policy: PathPolicy, state: PathState, at_s: float) -> Outcome:
    """Switch to a new policy: cancel any probe, and keep the limit only if the policy allows it.

    The shortfall is cleared, because the operator may have lowered the total in response. It is
    reported again if it persists.
    """
    after = replace(state, policy=policy, probe=None, reserved=frozenset(), recovery_bps=None, shortfall=None)
    if state.limit_bps is not None and not policy.floor_bps <= state.limit_bps < policy.total_bps:
        without_limit = replace(after, limit_bps=None)
        return _record_change(state, (without_limit, Reason.OUT_OF_RANGE), at_s, policy)
    if state.probe is not None:
        return _record_change(state, (after, Reason.OTHER_POLICY), at_s, policy)
    is_first_step = state.policy is None
    if is_first_step:
        return after, None
    return _discard_windows(after, at_s), None


def _without_own_losses(window: Window, state: PathState, policy: PathPolicy) -> Window:
    """Drop the window's loss counts if the node caused the losses by sending more than the applied total."""
    if policy.is_ingress:
        return window
    # Loss reports arrive up to a window after their cause, so the previous window counts too.
    highest_bps = max(recent.sum_bps for recent in (*state.windows[-1:], window))
    if highest_bps >= OVERSHOOT * state.applied_bps(policy.total_bps):
        return replace(window, losses=None)
    return window


def _start_probe(state: PathState, now_s: float, policy: PathPolicy) -> Change | None:
    """Start a downward probe if a bottleneck is suspected, or else an upward probe if one is due."""
    if len(state.windows) < MIN_WINDOWS:
        return None
    signals = summarize(state.windows[-MIN_WINDOWS:])

    if not _is_backing_off(state, signals, policy):
        downward = _downward_probe(signals, state, policy)
        if downward is not None:
            return replace(state, probe=downward, inconclusive=None), Reason.TRY_LOWER

    # Only traffic that queues at the limit can show whether the path carries more.
    applied_bps = state.applied_bps(policy.total_bps)
    is_raise_due = state.limit_bps is not None and now_s >= state.raise_at_s
    if not is_raise_due or not signals.is_limited_locally(applied_bps):
        return None
    raised_bps = min(policy.total_bps, applied_bps + applied_bps * state.raise_percent // 100)
    upward = Probe(applied_bps=raised_bps, before=signals, loss_share=signals.loss_share, is_up=True)
    reserved = summarize(state.windows).served_levels(policy.guarantees_at(applied_bps))
    return replace(state, probe=upward, reserved=reserved), Reason.TRY_HIGHER


def _is_backing_off(state: PathState, signals: PathSignals, policy: PathPolicy) -> bool:
    """Return whether it is too early for a downward probe.

    An inconclusive probe says nothing about different traffic, such as a service that starts after a batch
    job. So a level that has become worse off since then shortens the delay.
    """
    now_s = state.windows[-1].at_s
    last_probe = state.inconclusive
    if last_probe is not None and now_s >= last_probe.retry_from_s:
        guarantees = policy.guarantees_at(state.applied_bps(policy.total_bps))
        newly_starved = signals.starved_levels(guarantees) - last_probe.starved_levels
        if newly_starved:
            return False
        no_longer_served = signals.deficits(guarantees).keys() & last_probe.served_levels
        if no_longer_served:
            return False
    return now_s < state.backoff_until_s


def _downward_probe(signals: PathSignals, state: PathState, policy: PathPolicy) -> Probe | None:
    """Return the downward probe to start, if the signals suggest a bottleneck."""
    applied_bps = state.applied_bps(policy.total_bps)
    guarantees = policy.guarantees_at(applied_bps)
    # Steady senders also cause a plateau, so a plateau is suspect only with losses or a deficit.
    is_suspect_plateau = signals.is_on_plateau(applied_bps, policy) and (
        signals.is_losing or signals.has_deficit_without_backlog(guarantees)
    )
    if is_suspect_plateau:
        percent = MARGIN_PERCENT
    elif signals.starved_levels(guarantees):
        percent = STARVED_MARGIN_PERCENT
    else:
        return None

    if state.recovery_bps is not None and _may_be_starting_job(signals, state.windows, applied_bps):
        return None

    lower_bps = target_bps(signals, applied_bps, policy, percent=percent, recovery_bps=state.recovery_bps)
    if lower_bps is None:
        return None
    # The control loop may already withhold a part of the ingress total, the headroom. A new total starts
    # without headroom, so a cut that is smaller than the headroom would let more arrive.
    cut_bps = applied_bps - lower_bps
    if cut_bps <= state.windows[-1].headroom_bps:
        return None

    has_shared_losses = are_losses_shared(state.windows[-MIN_WINDOWS:])
    may_help_second_workload = has_shared_losses or bool(signals.deficits(guarantees))
    if not may_help_second_workload and not is_trim(lower_bps, policy):
        return None
    return Probe(
        applied_bps=lower_bps,
        before=signals,
        loss_share=signals.loss_share,
        has_shared_losses=has_shared_losses,
    )


def _may_be_starting_job(signals: PathSignals, windows: Sequence[Window], applied_bps: int) -> bool:
    """Return whether the losses are a short burst on a link that the node's own queue keeps full.

    Each job that starts causes such a burst, so two jobs would pass for two recoveries. A bottleneck that leaves the
    node's queue busy causes lasting losses instead, which show at both ends of the windows.
    """
    is_near_total = 100 * signals.sum_bps >= TRIM_PERCENT * applied_bps
    if signals.backlog_share <= BACKLOG_PARTIAL or not is_near_total:
        return False
    oldest = summarize(windows[-MIN_WINDOWS:][:2])
    newest = summarize(windows[-2:])
    return not (oldest.is_losing and newest.is_losing)


def _evaluate_probe(state: PathState, probe: Probe, now_s: float, policy: PathPolicy) -> Change | None:
    """Evaluate the running probe once it has enough windows, or earlier if it does harm."""
    if len(state.windows) < PROBE_WINDOWS and not should_abort(state, probe, policy):
        return None
    if probe.is_up:
        return evaluate_upward(state, probe, now_s, policy)
    return evaluate_downward(state, probe, now_s, policy)


def _record_change(before: PathState, change: Change, at_s: float, policy: PathPolicy) -> Outcome:
    """Record a change of the applied total, and discard the windows collected under the previous one."""
    after, reason = change
    record = LimitChange(
        at_s=at_s,
        reason=reason,
        before_bps=before.applied_bps(policy.total_bps),
        after_bps=after.applied_bps(policy.total_bps),
    )
    return _discard_windows(after, at_s), record


def _discard_windows(state: PathState, changed_at_s: float) -> PathState:
    """Discard the collected windows, and have `step` ignore new ones until the change has settled."""
    return replace(state, windows=(), settled_from_s=changed_at_s + SETTLE_S)

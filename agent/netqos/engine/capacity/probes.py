"""Choose the limit for a capacity probe, and evaluate the windows collected under it.

The node cannot see a queue beyond it. To learn whether the path carries less than the configured link capacity
(the *total*), it runs a *probe*: it shapes to another rate for a few half-second *windows*, and compares them
with the traffic before. A rate that proves right stays as the *limit*. A *downward* probe tests whether a
lower rate moves the queue onto the node; an *upward* probe tests whether the path carries more than the limit.

The traffic is *limited locally* if it reaches the applied rate and queues on the node. A priority level has a
*deficit* if it is below its guarantee while another exceeds its own, and is *starved* if it also loses packets
beyond the node. During an upward probe the guarantees in use are *reserved*: no other level may borrow them.

For example, the egress total is 200 Mbit/s and may be lowered to 125:

1. The node sends a flat 170, and two levels lose packets. `target_bps` aims at 96% of that, 163.2, but one step is
   at most 12% of the total, so the first probe applies 176.
2. The rate stays at 170 and nothing queues on the node, so the path is slower still. The next probe applies
   163.2. Now packets queue on the node and the losses stop.
3. The losses return at the full total, and stop under a second probe of 163.2. That confirms the limit.
4. Later the path recovers. An upward probe applies 6% more, 173.0, and the path carries it without new losses.
   The limit becomes 96% of that, 166.1, and the next upward step is 12%.

`netqos.engine.capacity.estimator` decides when a probe starts. Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from netqos.engine.capacity.limits import TRIM_PERCENT
from netqos.engine.capacity.signals import (
    BACKLOG_PARTIAL,
    LIMIT_REACHED,
    LOSS_EXTREME,
    LOSS_HEAVY,
    LOSS_PRESENT,
    LOSS_RATIO_IMPROVED,
    PAUSED_FRACTION,
    PathPolicy,
    PathSignals,
    Window,
    summarize,
)
from netqos.engine.capacity.state import (
    INITIAL_BACKOFF_S,
    INITIAL_RAISE_DELAY_S,
    INITIAL_RAISE_PERCENT,
    LOSSY_MARGIN_PERCENT,
    MARGIN_PERCENT,
    MAX_WINDOWS,
    PROBE_WINDOWS,
    InconclusiveProbe,
    PathState,
    Probe,
    Reason,
)
from netqos.engine.capacity.tenants import are_losses_shared
from netqos.model.levels import Level, PerLevel

STEP_PERCENT = 12
"""The largest downward step into an untested range, in percent of the total."""

HEAVY_STEP_PERCENT = 8
"""Under heavy loss the sent rate overstates the path, so a probe goes this percentage of the total below it."""

STEADY_DEMAND_FRACTION = 0.9
"""Demand has lasted if the rate is at least this fraction of the earlier rate or the probe, whichever is lower."""

MAX_BACKOFF_S = 3600.0
"""The delay after an inconclusive downward probe doubles each time, up to this."""

MAX_RAISE_DELAY_S = 600.0
"""The delay before an upward probe doubles, up to this, after one that failed or was undone within this time."""

SHORT_DELAY_FRACTION = 1 / 30
"""The next probe waits only this fraction of its delay if the traffic has changed during or since the last one."""

MIN_GAIN = 1.01
"""The smallest factor by which a limit is raised; less is noise."""

MAX_RAISE_PERCENT = 20
"""The upward step doubles after each success, up to this percentage of the limit."""

FULL_TOTAL_WINDOWS = 8
"""A probe of the configured total lasts this many windows, because a rate 1% above the path's fills a queue slowly."""

FULL_TOTAL_UTILISATION = 0.995
"""To return to the configured total, traffic must fill it this well, relative to how well it filled the limit."""

Change = tuple[PathState, Reason]
"""The state after a probe has started or ended, and the reason to show to users."""


def target_bps(
    signals: PathSignals,
    applied: int,
    policy: PathPolicy,
    *,
    percent: int = MARGIN_PERCENT,
    recovery_bps: int | None = None,
) -> int | None:
    """Return the limit for a downward probe; None if no allowed limit is below the measured rate and `applied`.

    `applied` is the total that applies now. For egress, the limit aims at `percent` of the measured rate, or lower
    if packets are lost. `recovery_bps` is the total of the previous downward probe, if that one helped.
    """
    has_margin_above_floor = signals.sum_bps * MARGIN_PERCENT // 100 >= policy.floor_bps
    if not has_margin_above_floor:
        return None
    desired_bps = _below_path_bps(signals, policy, percent)
    # The range down to `recovery_bps` has been tested, so a repeated probe may go there in one step.
    max_step_bps = policy.total_bps * STEP_PERCENT // 100
    lowest_bps = applied - max_step_bps if recovery_bps is None else recovery_bps
    limit_bps = max(desired_bps, lowest_bps, policy.floor_bps)
    return limit_bps if limit_bps < applied else None


def is_trim(limit_bps: int, policy: PathPolicy) -> bool:
    """Return whether a limit is so near the total that one workload's losses justify it.

    A full queue beyond the node also delays the light services that lose nothing.
    """
    return limit_bps >= policy.total_bps * TRIM_PERCENT // 100


def _below_path_bps(signals: PathSignals, policy: PathPolicy, percent: int) -> int:
    """Return a rate just below the rate that the path delivers."""
    lossy_bps = signals.sum_bps * LOSSY_MARGIN_PERCENT // 100
    # For ingress the measured rate is already the delivered rate, so the margin does not depend on the losses.
    # It is always the wider one, which drains the upstream queue sooner.
    if policy.is_ingress:
        return lossy_bps

    # The measured egress rate includes the packets that the path drops.
    rate_bps = signals.sum_bps * percent // 100
    if signals.is_losing:
        rate_bps = min(rate_bps, lossy_bps)
    if signals.loss_share >= LOSS_HEAVY:
        rate_bps = min(rate_bps, signals.sum_bps - policy.total_bps * HEAVY_STEP_PERCENT // 100)
    return rate_bps


def evaluate_downward(state: PathState, probe: Probe, now_s: float, policy: PathPolicy) -> Change | None:
    """Evaluate a downward probe: confirm its limit, probe lower, or end it. Returns None if it is too early."""
    windows = _usable_windows(state, probe, policy)
    if len(windows) < PROBE_WINDOWS:
        return None
    signals = summarize(windows)
    before = probe.before
    guarantees = policy.guarantees_at(probe.applied_bps)

    # A probe can help in two ways: the losses stop, or a level with a deficit recovers.
    # The probe is only slightly slower than the path, so the bottleneck's queue drains slowly and may still overflow
    # during the first window. The losses are therefore also judged without that window.
    has_eased = signals.have_losses_stopped(before) or summarize(windows[1:]).have_losses_stopped(before)
    recovered_levels = signals.recovered_levels(before, guarantees)
    if _needs_recovery(probe, state.limit_bps or policy.total_bps, guarantees):
        recovered_levels &= before.starved_levels(guarantees)
        has_eased = has_eased and bool(recovered_levels)
    elif not recovered_levels and not is_trim(probe.applied_bps, policy):
        # The losses are the only evidence, and may be those of one tenant's slow peer.
        has_eased = has_eased and _has_second_workload_suffered(probe, guarantees)

    # Either counts only if the queue has moved onto the node.
    if signals.is_limited_locally(probe.applied_bps) and (has_eased or recovered_levels):
        return _count_recovery(state, probe, now_s, has_eased=has_eased)

    lower_bps = target_bps(signals, probe.applied_bps, policy)
    if lower_bps is not None and _may_lower_limit_help(signals, probe):
        has_shared_losses = probe.has_shared_losses or are_losses_shared(windows)
        lower_probe = replace(
            probe, applied_bps=lower_bps, loss_share=signals.loss_share, has_shared_losses=has_shared_losses
        )
        return replace(state, probe=lower_probe), Reason.TRY_LOWER
    return _back_off(state, signals, guarantees, now_s), Reason.NOT_PROVEN


def _usable_windows(state: PathState, probe: Probe, policy: PathPolicy) -> Sequence[Window]:
    """Select the windows to evaluate. If the starved levels have paused by themselves, wait until they send."""
    before = probe.before
    signals = summarize(state.windows)
    starved_levels = before.starved_levels(policy.guarantees_at(probe.applied_bps))
    # While packets queue elsewhere or many are lost, a silent level may have been pushed aside instead.
    is_pause_voluntary = signals.is_limited_locally(probe.applied_bps) and signals.loss_share < LOSS_HEAVY
    if not starved_levels or not is_pause_voluntary:
        return state.windows

    def has_starved_sender(window: Window) -> bool:
        return any(
            window.rates_bps[level] >= PAUSED_FRACTION * before.rates_bps[level] for level in starved_levels
        )

    active_windows = [window for window in state.windows if has_starved_sender(window)]
    has_waited_in_vain = len(active_windows) < PROBE_WINDOWS and signals.count == MAX_WINDOWS
    return state.windows if has_waited_in_vain else active_windows


def _needs_recovery(probe: Probe, before_bps: int, guarantees: PerLevel[int]) -> bool:
    """Return whether a probe can be confirmed only if a starved level recovers, and not just because losses stop.

    `before_bps` is the total that applied before the probe. The stricter test is for a node whose own queue was busy.
    A light service with a lossy client or reordered packets then looks starved, and such losses stop by themselves.
    """
    before = probe.before
    was_queue_busy = before.backlog_share > BACKLOG_PARTIAL
    if not was_queue_busy:
        return False
    # With departure times, packets wait even far below the total. If the busiest level shares the losses there, they
    # are not just those of a light service.
    was_far_below = 100 * before.sum_bps < TRIM_PERCENT * before_bps
    busiest_level = max(Level, key=lambda level: before.rates_bps[level])
    if was_far_below and probe.has_shared_losses and before.level_losses[busiest_level] >= LOSS_PRESENT:
        return False
    # A path a few percent slower than the total can keep the queue busy too, and cause losses before any level
    # starves. So if the rate was below the total and no level was starved, the end of the losses still suffices.
    was_at_total = before.sum_bps >= LIMIT_REACHED * before_bps
    return was_at_total or bool(before.starved_levels(guarantees))


def _has_second_workload_suffered(probe: Probe, guarantees: PerLevel[int]) -> bool:
    """Return whether the losses before a probe hit more than the one sender that the probe slows down."""
    before = probe.before
    worst_level = max(Level, key=lambda level: before.level_losses[level] * before.packets[level])
    # A sender such as a UDP flood reports no losses, so only its victim's show. A starved level must be such a victim,
    # because the probe leaves it all that it sent.
    return probe.has_shared_losses or worst_level in before.starved_levels(guarantees)


def _confirm(state: PathState, probe: Probe, now_s: float) -> PathState:
    """Confirm a downward probe's limit and schedule the first upward probe."""
    undoes_recent_raise = state.raised_at_s is not None and now_s - state.raised_at_s < MAX_RAISE_DELAY_S
    delay_s = _doubled_raise_delay_s(state) if undoes_recent_raise else INITIAL_RAISE_DELAY_S
    return replace(
        state,
        limit_bps=probe.applied_bps,
        probe=None,
        recovery_bps=None,
        backoff_s=INITIAL_BACKOFF_S,
        raise_at_s=now_s + delay_s,
        raise_delay_s=delay_s,
        raise_percent=INITIAL_RAISE_PERCENT,
    )


def _count_recovery(state: PathState, probe: Probe, now_s: float, *, has_eased: bool) -> Change:
    """Handle a downward probe that has helped: confirm the limit if the previous one also helped.

    One probe proves little. A job that starts loses packets and is below its guarantee, and both end by themselves
    within a second. So the first probe only restores the total. The second starts if the trouble then returns.
    """
    if state.recovery_bps is not None:
        return _confirm(state, probe, now_s), Reason.EASED if has_eased else Reason.GAINED_AGAIN
    recovered_once = replace(state, probe=None, recovery_bps=probe.applied_bps, backoff_until_s=now_s)
    return recovered_once, Reason.EASED_ONCE if has_eased else Reason.GAINED


def _may_lower_limit_help(signals: PathSignals, probe: Probe) -> bool:
    """Return whether a probe that has confirmed nothing should go on at a lower limit."""
    before = probe.before
    has_steady_demand = signals.sum_bps >= STEADY_DEMAND_FRACTION * min(before.sum_bps, probe.applied_bps)
    is_path_slower = has_steady_demand and not signals.is_limited_locally(probe.applied_bps)

    is_still_losing = before.is_losing and signals.is_losing
    has_fewer_losses = is_still_losing and signals.loss_share <= LOSS_RATIO_IMPROVED * probe.loss_share

    is_too_lossy_to_judge = signals.loss_share >= LOSS_EXTREME
    return is_path_slower or has_fewer_losses or is_too_lossy_to_judge


def _back_off(state: PathState, signals: PathSignals, guarantees: PerLevel[int], now_s: float) -> PathState:
    """End an inconclusive downward probe, note how the levels fared in it, and delay the next one."""
    inconclusive = InconclusiveProbe(
        served_levels=signals.served_levels(guarantees),
        starved_levels=signals.starved_levels(guarantees),
        retry_from_s=now_s + SHORT_DELAY_FRACTION * state.backoff_s,
    )
    return replace(
        state,
        probe=None,
        recovery_bps=None,
        inconclusive=inconclusive,
        backoff_until_s=now_s + state.backoff_s,
        backoff_s=min(2 * state.backoff_s, MAX_BACKOFF_S),
    )


def should_abort(state: PathState, probe: Probe, policy: PathPolicy) -> bool:
    """Return whether to evaluate a probe early, because it does harm. Only upward probes are aborted."""
    if not probe.is_up:
        return False
    signals = summarize(state.windows)
    guarantees = policy.guarantees_at(probe.applied_bps)

    # The guarantee of a reserved level that pauses is wasted, since no other level may borrow it.
    if state.reserved & signals.paused_levels(guarantees):
        return True
    new_deficits = signals.deficits(guarantees).keys() - probe.before.deficits(guarantees).keys()
    return bool(new_deficits) and signals.has_new_losses(probe.before)


def evaluate_upward(state: PathState, probe: Probe, now_s: float, policy: PathPolicy) -> Change | None:
    """Evaluate an upward probe: restore the total, raise the limit or keep it. Returns None if it is too early."""
    assert state.limit_bps is not None
    signals = summarize(state.windows)
    guarantees = policy.guarantees_at(probe.applied_bps)
    has_new_losses = signals.has_new_losses(probe.before)

    # A reserved level that pauses without new losses just has less to send. The rate then does not measure
    # the path, so the probe is repeated soon.
    if state.reserved & signals.paused_levels(guarantees) and not has_new_losses:
        released = replace(state, reserved=frozenset())
        return _keep_limit(released, now_s, delay_fraction=SHORT_DELAY_FRACTION), Reason.PAUSED

    has_done_harm = has_new_losses or not state.reserved.isdisjoint(signals.deficits(guarantees))
    if has_done_harm:
        return _keep_limit(state, now_s), Reason.NOT_RAISED

    # The configured total leaves no margin, so returning to it needs stronger evidence than a higher limit.
    if probe.applied_bps == policy.total_bps and signals.is_limited_locally(probe.applied_bps):
        if signals.count < FULL_TOTAL_WINDOWS:
            return None
        utilisation = signals.sum_bps / policy.total_bps
        earlier_utilisation = min(1.0, probe.before.sum_bps / state.limit_bps)
        if utilisation >= FULL_TOTAL_UTILISATION * earlier_utilisation:
            return _restore_total(state, now_s), Reason.WHOLE
    return _raise_limit(state, probe, signals, now_s)


def _keep_limit(state: PathState, now_s: float, *, delay_fraction: float = 1.0) -> PathState:
    """End an upward probe at the old limit. The delay doubles, and the next probe waits that fraction of it."""
    delay_s = _doubled_raise_delay_s(state)
    return replace(
        state,
        probe=None,
        raise_at_s=now_s + delay_fraction * delay_s,
        raise_delay_s=delay_s,
        raise_percent=INITIAL_RAISE_PERCENT,
    )


def _restore_total(state: PathState, now_s: float) -> PathState:
    return replace(state, probe=None, limit_bps=None, reserved=frozenset(), shortfall=None, raised_at_s=now_s)


def _raise_limit(state: PathState, probe: Probe, signals: PathSignals, now_s: float) -> Change:
    """Raise the limit to a margin below the rate that the path carried, unless the gain is only noise."""
    assert state.limit_bps is not None
    if signals.is_limited_locally(probe.applied_bps):
        # The path carried all that the probe allowed, so its capacity may be much higher.
        carried_bps = probe.applied_bps
        next_percent = min(2 * state.raise_percent, MAX_RAISE_PERCENT)
    else:
        carried_bps = min(signals.sum_bps, probe.applied_bps)
        next_percent = INITIAL_RAISE_PERCENT

    limit_bps = carried_bps * LOSSY_MARGIN_PERCENT // 100
    if limit_bps < MIN_GAIN * state.limit_bps:
        return _keep_limit(state, now_s), Reason.NOT_RAISED
    raised = replace(state, probe=None, limit_bps=limit_bps, raised_at_s=now_s, raise_percent=next_percent)
    return raised, Reason.RAISED


def _doubled_raise_delay_s(state: PathState) -> float:
    return min(2 * state.raise_delay_s, MAX_RAISE_DELAY_S)

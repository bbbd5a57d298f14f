"""Choose the limit for a capacity probe, and evaluate the windows collected under it.

`netqos.engine.capacity.estimator` decides when a probe starts. Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from netqos.engine.capacity.signals import (
    BACKLOG_PARTIAL,
    LIMIT_REACHED,
    LOSS_EXTREME,
    LOSS_HEAVY,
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
from netqos.model.levels import PerLevel

STEP_PERCENT = 12
"""The largest downward step into an untested range, in percent of the total."""

HEAVY_STEP_PERCENT = 8
"""Under heavy loss the sent rate overstates the path, so a probe goes this percentage of the total below it."""

MAX_BACKOFF_S = 3600.0
"""The delay after an inconclusive downward probe doubles each time, up to this."""

MAX_RAISE_DELAY_S = 600.0
"""The delay before an upward probe doubles, up to this, after one that failed or was undone within this time."""

SHORT_DELAY_FRACTION = 1 / 30
"""The fraction of a delay that still applies when the traffic has changed."""

MIN_GAIN = 1.01
"""The smallest factor by which a limit is raised; less is noise."""

FULL_TOTAL_WINDOWS, FULL_TOTAL_UTILISATION = 8, 0.995
"""The configured total leaves no margin, so returning to it needs stronger evidence.

The probe lasts this many windows, because 1% of excess fills a queue slowly, and its utilisation must reach this
fraction of the utilisation under the limit.
"""

MAX_RAISE_PERCENT = 20
"""The upward step doubles after each success, up to this percentage of the limit."""

Change = tuple[PathState, Reason]


def evaluate_downward(state: PathState, probe: Probe, now_s: float, policy: PathPolicy) -> Change | None:
    """Evaluate a downward probe: confirm its limit, probe lower, or end it. Returns None if it is too early."""
    windows = _usable_windows(state, probe, policy)
    if len(windows) < PROBE_WINDOWS:
        return None
    signals, before = summarize(windows), probe.before
    guarantees = policy.guarantees_at(probe.applied_bps)
    # Only the margin drains the bottleneck's queue, so it may still overflow during the first window.
    has_eased = signals.have_losses_stopped(before) or summarize(windows[1:]).have_losses_stopped(before)
    recovered_levels = signals.recovered_levels(before, guarantees)
    if _needs_recovery(before, state.limit_bps or policy.total_bps, guarantees):
        recovered_levels &= before.starved_levels(guarantees)
        has_eased = has_eased and bool(recovered_levels)
    if signals.is_limited_locally(probe.applied_bps) and (has_eased or recovered_levels):
        if has_eased or state.recovery_bps is not None:
            return _confirm(state, probe, now_s), Reason.EASED if has_eased else Reason.GAINED_AGAIN
        recovered = replace(state, probe=None, recovery_bps=probe.applied_bps, backoff_until_s=now_s)
        return recovered, Reason.GAINED
    is_path_slower = not signals.is_limited_locally(probe.applied_bps) and signals.sum_bps >= 0.9 * min(
        before.sum_bps, probe.applied_bps
    )
    has_fewer_losses = (
        before.is_losing
        and signals.is_losing
        and signals.loss_share <= LOSS_RATIO_IMPROVED * probe.loss_share
    )
    is_better = has_fewer_losses or signals.loss_share >= LOSS_EXTREME
    target = target_bps(signals, probe.applied_bps, policy)
    if target is not None and (is_path_slower or is_better):
        further = replace(probe, applied_bps=target, loss_share=signals.loss_share)
        return replace(state, probe=further), Reason.TRY_LOWER
    return _back_off(state, signals, guarantees, now_s), Reason.NOT_PROVEN


def _needs_recovery(before: PathSignals, before_bps: int, guarantees: PerLevel[int]) -> bool:
    """Return whether only a starved level that got faster can confirm a probe below the total `before_bps`.

    While the unit's own queue is busy, a light service with a lossy client or reordered packets looks starved, and
    such losses stop by themselves. But a path a few percent below the total can keep that queue busy too, and cause
    losses before any level starves.
    """
    if before.backlog_share <= BACKLOG_PARTIAL:
        return False
    return before.sum_bps >= LIMIT_REACHED * before_bps or bool(before.starved_levels(guarantees))


def _usable_windows(state: PathState, probe: Probe, policy: PathPolicy) -> Sequence[Window]:
    """Select the windows to evaluate. If the starved levels have paused by themselves, wait until they send again."""
    before, signals = probe.before, summarize(state.windows)
    starved = before.starved_levels(policy.guarantees_at(probe.applied_bps))
    if not starved or not signals.is_limited_locally(probe.applied_bps) or signals.loss_share >= LOSS_HEAVY:
        return state.windows
    active = [
        window
        for window in state.windows
        if any(window.rates_bps[level] >= PAUSED_FRACTION * before.rates_bps[level] for level in starved)
    ]
    return state.windows if len(active) < PROBE_WINDOWS and signals.count == MAX_WINDOWS else active


def _back_off(state: PathState, signals: PathSignals, guarantees: PerLevel[int], now_s: float) -> PathState:
    """End an inconclusive downward probe and back off."""
    retry_from_s = now_s + SHORT_DELAY_FRACTION * state.backoff_s
    return replace(
        state,
        probe=None,
        recovery_bps=None,
        inconclusive=InconclusiveProbe(
            served_levels=signals.served_levels(guarantees),
            starved_levels=signals.starved_levels(guarantees),
            retry_from_s=retry_from_s,
        ),
        backoff_until_s=now_s + state.backoff_s,
        backoff_s=min(2 * state.backoff_s, MAX_BACKOFF_S),
    )


def _confirm(state: PathState, probe: Probe, now_s: float) -> PathState:
    """Confirm a downward probe's limit and schedule the first upward probe."""
    is_undone = state.raised_at_s is not None and now_s - state.raised_at_s < MAX_RAISE_DELAY_S
    delay_s = _doubled_delay_s(state) if is_undone else INITIAL_RAISE_DELAY_S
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


def evaluate_upward(state: PathState, probe: Probe, now_s: float, policy: PathPolicy) -> Change | None:
    """Evaluate an upward probe: restore the total, raise the limit or keep it. Returns None if it is too early."""
    assert state.limit_bps is not None
    signals = summarize(state.windows)
    ended, is_limited_locally = replace(state, probe=None), signals.is_limited_locally(probe.applied_bps)
    guarantees, is_losing = policy.guarantees_at(probe.applied_bps), signals.has_new_losses(probe.before)
    if state.reserved & signals.paused_levels(guarantees) and not is_losing:
        return _not_raised(
            replace(state, reserved=frozenset()), now_s, share=SHORT_DELAY_FRACTION
        ), Reason.PAUSED
    is_clean = not is_losing and state.reserved.isdisjoint(signals.deficits(guarantees))
    if is_clean and is_limited_locally and probe.applied_bps == policy.total_bps:
        if signals.count < FULL_TOTAL_WINDOWS:
            return None
        if signals.sum_bps / policy.total_bps >= FULL_TOTAL_UTILISATION * min(
            1.0, probe.before.sum_bps / state.limit_bps
        ):
            restored = replace(ended, limit_bps=None, reserved=frozenset(), shortfall=None, raised_at_s=now_s)
            return restored, Reason.WHOLE
    limit_bps = (
        (probe.applied_bps if is_limited_locally else min(signals.sum_bps, probe.applied_bps))
        * LOSSY_MARGIN_PERCENT
        // 100
    )
    if is_clean and limit_bps >= MIN_GAIN * state.limit_bps:
        doubled = min(2 * state.raise_percent, MAX_RAISE_PERCENT)
        percent = doubled if is_limited_locally else INITIAL_RAISE_PERCENT
        return replace(ended, limit_bps=limit_bps, raised_at_s=now_s, raise_percent=percent), Reason.RAISED
    return _not_raised(state, now_s), Reason.NOT_RAISED


def _not_raised(state: PathState, now_s: float, *, share: float = 1.0) -> PathState:
    delay_s = _doubled_delay_s(state)
    return replace(
        state,
        probe=None,
        raise_at_s=now_s + share * delay_s,
        raise_delay_s=delay_s,
        raise_percent=INITIAL_RAISE_PERCENT,
    )


def _doubled_delay_s(state: PathState) -> float:
    return min(2 * state.raise_delay_s, MAX_RAISE_DELAY_S)


def should_abort(state: PathState, probe: Probe, policy: PathPolicy) -> bool:
    """Return whether to abort an upward probe: new losses cost a level its guarantee, or a reserved level is idle."""
    signals, guarantees = summarize(state.windows), policy.guarantees_at(probe.applied_bps)
    has_new_deficit = signals.deficits(guarantees).keys() > probe.before.deficits(guarantees).keys()
    is_idle = bool(state.reserved & signals.paused_levels(guarantees))
    return probe.is_up and (is_idle or (has_new_deficit and signals.has_new_losses(probe.before)))


def target_bps(
    signals: PathSignals,
    applied: int,
    policy: PathPolicy,
    *,
    percent: int = MARGIN_PERCENT,
    recovery_bps: int | None = None,
) -> int | None:
    """Return the next limit to probe, or None if no allowed limit lies below both the plateau and `applied`.

    For ingress the measured rate is already the delivered rate, so losses do not lower the target.
    """
    if signals.sum_bps * MARGIN_PERCENT // 100 < policy.floor_bps:
        return None
    desired = signals.sum_bps * (LOSSY_MARGIN_PERCENT if policy.is_ingress else percent) // 100
    if signals.is_losing and not policy.is_ingress:
        desired = min(desired, signals.sum_bps * LOSSY_MARGIN_PERCENT // 100)
    if signals.loss_share >= LOSS_HEAVY and not policy.is_ingress:
        desired = min(desired, signals.sum_bps - policy.total_bps * HEAVY_STEP_PERCENT // 100)
    minimum = applied - policy.total_bps * STEP_PERCENT // 100 if recovery_bps is None else recovery_bps
    target = max(desired, minimum, policy.floor_bps)
    return target if target < applied else None

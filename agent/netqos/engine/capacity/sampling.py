"""Decide when the capacity estimator needs its two expensive measurements.

`netqos.engine.capacity.estimator` looks for a bottleneck beyond the node, in *windows* of half a second. Two of its
inputs cost CPU time: counting TCP losses, and running the control loop at its full pace, that is, with the shortest
time between its measurements (*ticks*). Harmless traffic can look like a bottleneck for hours, so measuring all that
time would cost too much. After each window, the caller asks this module what the next window needs.

- The *total* is the configured link capacity. A *probe* applies another total for a few seconds, and a lower one that
  it confirms stays applied.
- A *plateau* is a flat rate that the node's own queue does not cause.
- A priority level has a *deficit* if it sends, but stays below its guarantee while another exceeds its own.
- Levels *compete* if one level's rate rises when another's falls. Their sum then varies less than the parts, which
  indicates a shared bottleneck.
- A plateau or deficit is *new* until it spans all `MAX_WINDOWS` windows that the estimator keeps.

In each table, the first row that matches decides.

    Situation                                                    Count losses (`wants_losses`)
    a probe is running, or awaits its repetition                 always
    fewer than two windows                                       never
    the last two windows show a plateau
        that is new, or loses packets                            always
        any other                                                periodically
    the rate is below half of the applied total
        and all `MAX_WINDOWS` together show a plateau            always
        otherwise                                                never
    the node's own queue is not the bottleneck                   never
    a probe of a higher total is nearly due                      always
    no deficit, or too soon after an inconclusive probe          never
    a new deficit                                                always
    a lasting deficit                                            periodically

    Situation                                                    Full pace (`wants_ticks`)
    no windows, or a rate too low for any plateau                never
    fewer than `MAX_WINDOWS`, or the levels compete right now    always
    the rate is not flat                                         never
    the load is new, or the levels compete over all windows      always
    any other flat rate                                          never
"""

from __future__ import annotations

from netqos.engine.capacity.signals import (
    BACKLOG_LOW,
    BACKLOG_PARTIAL,
    COMPETING_VARIANCE_RATIO,
    MAX_SPREAD,
    MIN_COMPETING_PLATEAU,
    MIN_PLATEAU,
    PathPolicy,
    PathSignals,
    summarize,
)
from netqos.engine.capacity.state import MAX_WINDOWS, PathState
from netqos.model.levels import Level

COUNT_LOSSES_S = 4.5
COUNT_LOSSES_EVERY_S = 20.0
"""Once a deficit or a loss-free plateau has lasted long, losses are counted for only `COUNT_LOSSES_S` in every
`COUNT_LOSSES_EVERY_S`.
"""

FLAT_WINDOWS = 3
"""`wants_ticks` judges by this many windows whether the rate is flat, and whether the load is new.

The number is well below `MAX_WINDOWS`, so that most windows of the plateau are still measured that closely.
"""

NEW_LOAD = 0.2
"""A load is new if the changes of the levels' rates add up to this fraction of it. Random requests change them less."""


def wants_losses(state: PathState, policy: PathPolicy) -> bool:
    """Return whether to count losses in the next window, which is done only while they can affect a decision."""
    if state.probe is not None or state.recovery_bps is not None:
        return True
    if len(state.windows) < 2:
        return False
    recent = summarize(state.windows[-2:])
    applied_bps = state.applied_bps(policy.total_bps)
    if recent.is_on_plateau(applied_bps, policy):
        return _wants_losses_on_plateau(state, recent, policy)

    # So low a rate is a plateau only if the levels compete. It can take all windows to show that.
    if recent.sum_bps < MIN_PLATEAU * applied_bps:
        return _has_all_windows(state) and summarize(state.windows).is_on_plateau(applied_bps, policy)

    # Without a plateau, losses matter only while the node's own queue is the bottleneck.
    return recent.is_limited_locally(applied_bps) and _wants_losses_at_own_queue(state, recent, policy)


def _wants_losses_on_plateau(state: PathState, recent: PathSignals, policy: PathPolicy) -> bool:
    """Count losses all the time on a plateau that is new or loses packets, and periodically on any other."""
    applied_bps = state.applied_bps(policy.total_bps)
    overall = summarize(state.windows)
    # A rate that the node's own queue limits sags below the applied total now and then, and passes for a plateau
    # each time. Taking each sag for a new plateau would keep the count running, so such a rate counts as lasting.
    is_sag_of_own_queue = overall.backlog_share > BACKLOG_PARTIAL and recent.backlog_share > BACKLOG_LOW
    is_lasting = _has_all_windows(state) and (
        is_sag_of_own_queue or overall.is_on_plateau(applied_bps, policy)
    )
    return not is_lasting or overall.is_losing or _is_periodic_count_due(state)


def _wants_losses_at_own_queue(state: PathState, recent: PathSignals, policy: PathPolicy) -> bool:
    """Count losses before an upward probe, all the time at a new deficit, and periodically at a lasting one."""
    now_s = state.windows[-1].at_s
    # An upward probe fails on new losses, so it needs the earlier loss rate for comparison.
    is_raise_near = state.limit_bps is not None and now_s >= state.raise_at_s - COUNT_LOSSES_S
    if is_raise_near:
        return True

    # Losses would show that a level with a deficit is starved, which matters only if a probe may start.
    is_too_soon = state.inconclusive is not None and now_s < state.inconclusive.retry_from_s
    guarantees = policy.guarantees_at(state.applied_bps(policy.total_bps))
    if is_too_soon or not recent.deficits(guarantees):
        return False
    if _is_periodic_count_due(state) or not _has_all_windows(state):
        return True
    oldest = summarize(state.windows[:2])
    is_lasting = bool(oldest.deficits(guarantees))
    return not is_lasting


def _has_all_windows(state: PathState) -> bool:
    return len(state.windows) == MAX_WINDOWS


def _is_periodic_count_due(state: PathState) -> bool:
    return state.windows[-1].at_s % COUNT_LOSSES_EVERY_S < COUNT_LOSSES_S


def wants_ticks(state: PathState, policy: PathPolicy) -> bool:
    """Return whether the next window needs the control loop's full pace, to show whether the levels compete.

    Steady services are as flat as a bottleneck. So a plateau is examined while it is new, and after that only
    if its levels compete, between the loop's ticks or between windows.
    """
    if not state.windows:
        return False
    recent = summarize(state.windows[-FLAT_WINDOWS:])
    if recent.sum_bps < MIN_COMPETING_PLATEAU * policy.total_bps:
        return False

    # After an idle time the windows are collected again, and the first `MIN_WINDOWS` can already show a bottleneck.
    # They need the full pace for that, so it starts at once, without waiting for the rate to prove flat.
    has_just_started = len(state.windows) < MAX_WINDOWS
    if has_just_started or _is_competing(recent):
        return True

    is_flat = recent.spread <= MAX_SPREAD
    if not is_flat:
        return False
    oldest = summarize(state.windows[:FLAT_WINDOWS])
    moved_bps = sum(abs(recent.rates_bps[level] - oldest.rates_bps[level]) for level in Level)
    is_new_load = moved_bps > NEW_LOAD * recent.sum_bps
    return is_new_load or _is_competing(summarize(state.windows))


def _is_competing(signals: PathSignals) -> bool:
    return signals.variance_ratio <= COMPETING_VARIANCE_RATIO

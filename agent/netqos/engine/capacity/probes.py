"""Trials of a path: the limit to try, and what is proven by what was seen under it. Pure.

When one is due `netqos.engine.capacity.estimator` says. Bits per second, seconds.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from netqos.engine.capacity.signals import BETTER, FLOODED, HEAVY, PAUSED, PathPolicy, Signs, Window, signs_of
from netqos.engine.capacity.state import (
    FIRST_PATIENCE_S,
    FIRST_RAISE_PERCENT,
    FIRST_RAISE_S,
    JUDGED,
    LOSING_PERCENT,
    MARGIN_PERCENT,
    MOST_KEPT,
    InVain,
    PathState,
    Reason,
    Trial,
)
from netqos.model.levels import PerLevel

STEP_PERCENT = 12
"""The largest step down into what was not tried yet, of the total."""

HEAVY_STEP_PERCENT = 8
"""A limit is so much of the total under the plateau where much is lost: the sum of what leaves is not what arrives."""

MOST_PATIENCE_S = 3600.0
"""The rest after a trial down that proved nothing is doubled each time, up to this."""

MOST_RAISE_S = 600.0
"""The rest before a trial up is doubled, up to this, after each one that failed or was undone within this time."""

SHORT_REST = 1 / 30
"""The share of a rest that holds where the traffic has changed."""

LEAST_GAIN = 1.01
"""A limit is raised by this factor at least: less is noise."""

WHOLE_WINDOWS, FILLED = 8, 0.995
"""No margin can be left under the total itself. It is tried for so many windows, since a queue that gets one percent
too much fills slowly, and must be used this well, as a share of how well the limit was."""

MOST_RAISE_PERCENT = 20
"""The step of a trial up is doubled after each one that succeeded, up to this, of the limit."""

Change = tuple[PathState, Reason]


def judged_down(state: PathState, trial: Trial, now_s: float, policy: PathPolicy) -> Change | None:
    """After the windows of a trial down: its limit holds, a lower one is tried, or the total is back for a while.

    None: it is too soon to say.
    """
    windows = _telling(state, trial, policy)
    if len(windows) < JUDGED:
        return None
    signs, before = signs_of(windows), trial.before
    # The queue at the narrow place empties by the margin alone: in the first window it may still overflow.
    is_eased = signs.has_eased(before) or signs_of(windows[1:]).has_eased(before)
    is_grown = signs.has_grown(before, policy.promised(trial.applied_bps))
    if signs.binds(trial.applied_bps) and (is_eased or is_grown):
        if is_eased or state.helped_bps is not None:
            return _held(state, trial, now_s), Reason.EASED if is_eased else Reason.GAINED_AGAIN
        helped = replace(state, trial=None, helped_bps=trial.applied_bps, rest_until_s=now_s)
        return helped, Reason.GAINED
    is_narrower = not signs.binds(trial.applied_bps) and signs.sum_bps >= 0.9 * min(
        before.sum_bps, trial.applied_bps
    )
    helps = before.is_losing and signs.is_losing and signs.loss_share <= BETTER * trial.loss_share
    is_better = helps or signs.loss_share >= FLOODED
    target = target_bps(signs, trial.applied_bps, policy)
    if target is not None and (is_narrower or is_better):
        further = replace(trial, applied_bps=target, loss_share=signs.loss_share)
        return replace(state, trial=further), Reason.TRY_LOWER
    return _in_vain(state, signs, policy.promised(trial.applied_bps), now_s), Reason.NOT_PROVEN


def _telling(state: PathState, trial: Trial, policy: PathPolicy) -> Sequence[Window]:
    """The windows to judge a trial down by. Robbed levels that pause, and are not pushed aside, are waited for."""
    before, signs = trial.before, signs_of(state.windows)
    robbed = before.robbed(policy.promised(trial.applied_bps))
    if not robbed or not signs.binds(trial.applied_bps) or signs.loss_share >= HEAVY:
        return state.windows
    heard = [
        window
        for window in state.windows
        if any(window.rates_bps[level] >= PAUSED * before.rates_bps[level] for level in robbed)
    ]
    return state.windows if len(heard) < JUDGED and signs.count == MOST_KEPT else heard


def _in_vain(state: PathState, signs: Signs, promised: PerLevel[int], now_s: float) -> PathState:
    """At rest after a trial down that proved nothing."""
    news_from_s = now_s + SHORT_REST * state.patience_s
    return replace(
        state,
        trial=None,
        helped_bps=None,
        in_vain=InVain(served=signs.served(promised), robbed=signs.robbed(promised), news_from_s=news_from_s),
        rest_until_s=now_s + state.patience_s,
        patience_s=min(2 * state.patience_s, MOST_PATIENCE_S),
    )


def _held(state: PathState, trial: Trial, now_s: float) -> PathState:
    """With the limit of a trial down in force."""
    is_undone = state.raised_s is not None and now_s - state.raised_s < MOST_RAISE_S
    rest_s = _longer_rest_s(state) if is_undone else FIRST_RAISE_S
    return replace(
        state,
        limit_bps=trial.applied_bps,
        trial=None,
        helped_bps=None,
        patience_s=FIRST_PATIENCE_S,
        raise_at_s=now_s + rest_s,
        raise_s=rest_s,
        raise_percent=FIRST_RAISE_PERCENT,
    )


def judged_up(state: PathState, trial: Trial, now_s: float, policy: PathPolicy) -> Change | None:
    """After the windows of a trial up: the total is back, the limit is a margin under what was carried, or as before.

    None: it is too soon to say.
    """
    assert state.limit_bps is not None
    signs = signs_of(state.windows)
    ended, binds = replace(state, trial=None), signs.binds(trial.applied_bps)
    promised, is_losing = policy.promised(trial.applied_bps), signs.has_worsened(trial.before)
    if state.reserved & signs.paused(promised) and not is_losing:
        return _not_raised(replace(state, reserved=frozenset()), now_s, share=SHORT_REST), Reason.PAUSED
    is_clean = not is_losing and state.reserved.isdisjoint(signs.lacking(promised))
    if is_clean and binds and trial.applied_bps == policy.total_bps:
        if signs.count < WHOLE_WINDOWS:
            return None
        if signs.sum_bps / policy.total_bps >= FILLED * min(1.0, trial.before.sum_bps / state.limit_bps):
            whole = replace(ended, limit_bps=None, reserved=frozenset(), shortfall=None, raised_s=now_s)
            return whole, Reason.WHOLE
    limit_bps = (
        (trial.applied_bps if binds else min(signs.sum_bps, trial.applied_bps)) * LOSING_PERCENT // 100
    )
    if is_clean and limit_bps >= LEAST_GAIN * state.limit_bps:
        doubled = min(2 * state.raise_percent, MOST_RAISE_PERCENT)
        percent = doubled if binds else FIRST_RAISE_PERCENT
        return replace(ended, limit_bps=limit_bps, raised_s=now_s, raise_percent=percent), Reason.RAISED
    return _not_raised(state, now_s), Reason.NOT_RAISED


def _not_raised(state: PathState, now_s: float, *, share: float = 1.0) -> PathState:
    rest_s = _longer_rest_s(state)
    return replace(
        state,
        trial=None,
        raise_at_s=now_s + share * rest_s,
        raise_s=rest_s,
        raise_percent=FIRST_RAISE_PERCENT,
    )


def _longer_rest_s(state: PathState) -> float:
    return min(2 * state.raise_s, MOST_RAISE_S)


def is_harmful(state: PathState, trial: Trial, policy: PathPolicy) -> bool:
    """Whether a trial up must end now: a level has lost its guarantee to new losses, or a reserved one lies idle."""
    signs, promised = signs_of(state.windows), policy.promised(trial.applied_bps)
    lacks_more = signs.lacking(promised).keys() > trial.before.lacking(promised).keys()
    is_idle = bool(state.reserved & signs.paused(promised))
    return trial.is_up and (is_idle or (lacks_more and signs.has_worsened(trial.before)))


def target_bps(
    signs: Signs,
    applied: int,
    policy: PathPolicy,
    *,
    percent: int = MARGIN_PERCENT,
    helped_bps: int | None = None,
) -> int | None:
    """The next limit to try, None where no allowed one is a margin under the plateau and under what is applied.

    Of what arrives the sum is what the path carries, whatever was lost before.
    """
    if signs.sum_bps * MARGIN_PERCENT // 100 < policy.floor_bps:
        return None
    wanted = signs.sum_bps * (LOSING_PERCENT if policy.arrives else percent) // 100
    if signs.is_losing and not policy.arrives:
        wanted = min(wanted, signs.sum_bps * LOSING_PERCENT // 100)
    if signs.loss_share >= HEAVY and not policy.arrives:
        wanted = min(wanted, signs.sum_bps - policy.total_bps * HEAVY_STEP_PERCENT // 100)
    least = applied - policy.total_bps * STEP_PERCENT // 100 if helped_bps is None else helped_bps
    target = max(wanted, least, policy.floor_bps)
    return target if target < applied else None

"""Whether the path behind a unit carries its total, and which limit stands in for a total that it does not. Pure.

A guarantee holds only where the unit's own queue decides who waits. A narrower place behind it has a queue that knows
no levels; then the total must come down to just under what that place lets pass. How much that is can only be tried:

- *suspicion*: the sum of all levels stands still, it is not the unit's queue that holds it, and receivers report gaps
  that no queue of the node made, or a level is under its guarantee while another has more than its own. Or both of
  these, whatever holds the sum: flows that push on fill the unit's queue too;
- *trial down*: a limit a little under the plateau, for a few windows. It is proof when the unit's own queue now holds
  the traffic and the gaps are gone, or, twice, when the level that lacked something has it. Traffic that its senders
  or receivers limit gives neither; then all is as before, and the next trial waits longer each time;
- *trial up*, when packets wait at a limit: a little more, with the guarantees that are in use reserved. What a level
  gives up for a queue beyond the node then goes to nobody, so that queue empties again, and the sum is what the path
  carries.

Here is decided when a trial begins and what is in force; `netqos.engine.capacity.probes` judges it. Where a
limit may not go so
far down (`floor_bps`) a shortfall is only told (`netqos.engine.capacity.state`). Bits per second, seconds.
"""

from __future__ import annotations

from dataclasses import replace

from netqos.engine.capacity.probes import Change, is_harmful, judged_down, judged_up, target_bps
from netqos.engine.capacity.signals import LEAST_SHARE, PathPolicy, Signs, Window, signs_of
from netqos.engine.capacity.state import (
    JUDGED,
    KEPT,
    MARGIN_PERCENT,
    MOST_KEPT,
    PathState,
    Reason,
    Step,
    Trial,
    shortfall_of,
)

SETTLE_S = 0.7
"""After a change: until it is in the kernel, and senders have found their new rates."""

ROBBED_PERCENT = 95
"""A limit is this share of a sum that is no plateau, since some flows push on while others lose: what the path carries
is less than that by what is lost."""

IDLE = 0.02
"""Under this share of the total there is nothing to judge a path by, and nothing is kept of it."""

LOOK_S, LOOK_EVERY_S = 4.5, 20.0
"""Losses are counted so long each time while a level has lacked something for long though the unit's own queue holds
the traffic, and while the sum has stood still for long without any; before that all the time."""

Outcome = tuple[PathState, Step | None]


def wants_losses(state: PathState, policy: PathPolicy) -> bool:
    """Whether losses should be counted in the next window: only while they could decide something."""
    recent, applied = state.windows[-2:], state.applied_bps(policy.total_bps)
    if state.trial is not None or len(recent) < 2:
        return state.trial is not None
    signs, now_s = signs_of(recent), recent[-1].at_s
    is_turn, is_long = now_s % LOOK_EVERY_S < LOOK_S, len(state.windows) == MOST_KEPT
    if signs.stands_still(applied, policy):
        whole = signs_of(state.windows)
        return is_turn or not is_long or not whole.stands_still(applied, policy) or whole.is_losing
    if signs.sum_bps < LEAST_SHARE * applied:
        return is_long and signs_of(state.windows).stands_still(applied, policy)
    if state.limit_bps is not None and now_s >= state.raise_at_s - LOOK_S and signs.binds(applied):
        return True
    promised = policy.promised(applied)
    is_too_soon = state.in_vain is not None and now_s < state.in_vain.news_from_s
    if is_too_soon or not signs.binds(applied) or not signs.lacking(promised):
        return False
    return is_turn or not is_long or not signs_of(state.windows[:2]).lacking(promised)


def step(state: PathState, window: Window, policy: PathPolicy) -> Outcome:
    """One window more. A window that began before the last change has settled tells nothing."""
    if state.policy != policy:
        state, made = _under(policy, state, window.at_s)
        if made is not None:
            return state, made
    if window.at_s - window.span_s < state.settled_from_s:
        return state, None
    if state.reserved and state.trial is None:
        state = replace(state, reserved=frozenset())
    if window.sum_bps < IDLE * policy.total_bps and not state.is_in_doubt:
        return (replace(state, windows=()) if state.windows else state), None
    state = replace(state, windows=(*state.windows, window)[-MOST_KEPT:])
    state = replace(state, shortfall=shortfall_of(state, window, policy))
    if state.trial is None:
        found = _watched(state, window.at_s, policy)
    elif len(state.windows) < JUDGED and not is_harmful(state, state.trial, policy):
        found = None
    else:
        judge = judged_up if state.trial.is_up else judged_down
        found = judge(state, state.trial, window.at_s, policy)
    return (state, None) if found is None else _changed(state, found, window.at_s, policy)


def _under(policy: PathPolicy, state: PathState, at_s: float) -> Outcome:
    """Judge by another policy from now on: a trial ends, a limit stays only where the new one allows it.

    A shortfall is told again where it is still there: who was told to lower the total may have done it.
    """
    after = replace(state, policy=policy, trial=None, reserved=frozenset(), helped_bps=None, shortfall=None)
    if state.limit_bps is not None and not policy.floor_bps <= state.limit_bps < policy.total_bps:
        return _changed(state, (replace(after, limit_bps=None), Reason.OUT_OF_RANGE), at_s, policy)
    if state.trial is not None:
        return _changed(state, (after, Reason.OTHER_POLICY), at_s, policy)
    if state.policy is None:
        return after, None
    return replace(after, windows=(), settled_from_s=at_s + SETTLE_S), None


def _watched(state: PathState, now_s: float, policy: PathPolicy) -> Change | None:
    if len(state.windows) < KEPT:
        return None
    signs, applied = signs_of(state.windows[-KEPT:]), state.applied_bps(policy.total_bps)
    trial = None if _rests(state, signs, policy) else _suspected(signs, state, policy)
    if trial is not None:
        return replace(state, trial=trial, in_vain=None), Reason.TRY_LOWER
    if state.limit_bps is None or now_s < state.raise_at_s or not signs.binds(applied):
        return None
    raised = min(policy.total_bps, applied + applied * state.raise_percent // 100)
    trial = Trial(applied_bps=raised, before=signs, loss_share=signs.loss_share, is_up=True)
    reserved = signs_of(state.windows).served(policy.promised(applied))
    return replace(state, trial=trial, reserved=reserved), Reason.TRY_HIGHER


def _rests(state: PathState, signs: Signs, policy: PathPolicy) -> bool:
    """Whether it is too soon for a trial down. A level that is worse off than in the last one shortens the rest."""
    now_s, last = state.windows[-1].at_s, state.in_vain
    if last is not None and now_s >= last.news_from_s:
        promised = policy.promised(state.applied_bps(policy.total_bps))
        if signs.robbed(promised) - last.robbed or signs.lacking(promised).keys() & last.served:
            return False
    return now_s < state.rest_until_s


def _suspected(signs: Signs, state: PathState, policy: PathPolicy) -> Trial | None:
    """The trial down that is due, if there is one."""
    applied = state.applied_bps(policy.total_bps)
    promised = policy.promised(applied)
    is_free = signs.stands_still(applied, policy) and (signs.is_losing or signs.is_starving(promised))
    if not is_free and not signs.robbed(promised):
        return None
    percent = MARGIN_PERCENT if is_free else ROBBED_PERCENT
    target = target_bps(signs, applied, policy, percent=percent, helped_bps=state.helped_bps)
    return None if target is None else Trial(applied_bps=target, before=signs, loss_share=signs.loss_share)


def _changed(before: PathState, change: Change, at_s: float, policy: PathPolicy) -> Outcome:
    """Another amount is applied from now on: what was seen under the one before says nothing any more."""
    after, reason = change
    settled = replace(after, windows=(), settled_from_s=at_s + SETTLE_S)
    made = Step(
        at_s=at_s,
        reason=reason,
        before_bps=before.applied_bps(policy.total_bps),
        after_bps=after.applied_bps(policy.total_bps),
    )
    return settled, made

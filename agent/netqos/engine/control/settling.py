"""Tell when the control loop may tick less often. This is no part of a recorded step.

A backend that lends keeps the guarantees by itself. So the loop needs its full pace only while a late tick would cost
bandwidth or delay, or while the capacity estimator needs the single ticks.
"""

from __future__ import annotations

from typing import Final

from netqos.engine.control.reasons import DecisionContext

SETTLE_S, CONTENDED_SETTLE_S = 2.0, 0.4
"""The full pace outlasts its reason by this long. In contention even a settled loop is fast, so that is shorter."""

INTERVAL_S, CONTENDED_INTERVAL_S = 0.25, 0.11
"""The intervals of a settled direction, unless the configured ones are longer.

The second exceeds `DEVICE_WINDOW_S` by more than a tick's jitter, so that every tick measures host traffic.
"""

CALM_LOAD: Final = 1 / 3
"""Below this fraction of the total, or for L0 of its ceiling, a tick is calm.

A load that fills the link late in a settled interval may stay below this. It is then seen within 350 ms.
"""

COMPETING_LOAD: Final = 0.001
"""A slower path shows in single ticks only if two levels compete for it, each with this fraction of the total."""


def full_pace_s(context: DecisionContext, *, is_path_suspect: bool) -> float:
    """Return for how long after a tick the next ones must follow at the configured intervals.

    With `is_path_suspect`, the rate may be that of a slower path, such as a cloud machine's baseline.
    """
    decision = context.decision
    state = context.state
    policy = context.policy
    is_onset = state.onset is not None and state.onset.at_s == decision.at_s
    if policy.is_shared or not policy.lends or is_onset:
        return SETTLE_S
    if decision.contention:
        is_urgent = _holds_l0(context) or _moves_headroom(context) or state.room.kept_bps
        return CONTENDED_SETTLE_S if is_urgent else 0.0
    has_backlog = state.base is not None and state.base.has_backlog
    is_loaded = sum(decision.rates_bps) + state.room.kept_bps >= CALM_LOAD * policy.total_bps
    may_compete = is_path_suspect and sorted(decision.rates_bps)[-2] >= COMPETING_LOAD * policy.total_bps
    return SETTLE_S if decision.changed or has_backlog or is_loaded or may_compete else 0.0


def _holds_l0(context: DecisionContext) -> bool:
    """L0's ceiling moves with the noise of the other levels, so a change alone does not count."""
    decision = context.decision
    ceiling_bps = context.decision.ceilings_bps.l0
    is_near = decision.backlogged.l0 or decision.rates_bps.l0 >= CALM_LOAD * ceiling_bps
    return is_near and ceiling_bps < context.policy.bands.l0.ceiling_bps


def _moves_headroom(context: DecisionContext) -> bool:
    headroom = context.state.headroom
    may_grow = context.decision.at_s >= max(headroom.retry_at_s, headroom.paused_until_s)
    return headroom.bps > 0 or (may_grow and headroom.full_windows > 0)

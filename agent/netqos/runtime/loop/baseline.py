"""Run `netqos.engine.capacity.baseline` for each direction that can burst."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from netqos.engine.capacity import baseline
from netqos.engine.capacity.baseline import BaselineState
from netqos.engine.capacity.limits import ALL_UPLINKS, Limits, baseline_policy
from netqos.engine.capacity.signals import Window
from netqos.engine.capacity.state import AppliedTotal, LimitChange, Reason
from netqos.model.composed import Composition
from netqos.model.health import Finding
from netqos.model.levels import Direction
from netqos.model.traffic import Unit
from netqos.status.findings.capacity import baseline_finding
from netqos.status.view import PathView


class BaselineTracker:
    """Holds each direction's state. It is not persisted: a restart acts as a probe of the full total."""

    def __init__(self) -> None:
        """Start at the full total."""
        self._states: dict[Direction, BaselineState] = {}

    def step(self, composed: Composition, direction: Direction, window: Window) -> LimitChange | None:
        """Process a window of all uplinks. Return the change of the total, if any."""
        policy = baseline_policy(composed, direction)
        before = self._states.pop(direction, None)
        reason: Reason | None
        if before is not None and policy is not None and before.policy.floor_bps == policy.floor_bps:
            after, reason = baseline.step(replace(before, policy=policy), window)
            self._states[direction] = after
            after_bps = after.applied_bps
        else:
            if policy is not None:
                self._states[direction] = BaselineState(policy=policy)
            reason = Reason.OUT_OF_RANGE if before is not None and before.limit_bps else None
            after_bps = composed.desired.directions[direction].total_bps or 0
        if before is None or reason is None:
            return None
        return LimitChange(
            at_s=window.at_s, reason=reason, before_bps=before.applied_bps, after_bps=after_bps
        )

    def is_lowered(self, direction: Direction) -> bool:
        """Return whether the direction is at its baseline, or probing from there."""
        return direction in self._states and self._states[direction].limit_bps is not None

    def is_busy(self) -> bool:
        """Return whether windows are needed even without traffic."""
        return any(state.windows or state.limit_bps for state in self._states.values())

    def wants_losses(self) -> bool:
        """Return whether to count losses in the next window."""
        return any(map(baseline.wants_losses, self._states.values()))

    def suspect_directions(self) -> set[Direction]:
        """Return the directions whose rate is near the baseline while the total is not lowered to it."""
        return {direction for direction, state in self._states.items() if state.windows}

    def limits(self) -> Limits:
        """Return the totals to apply."""
        return {
            Unit(direction, ALL_UPLINKS): AppliedTotal(state.limit_bps)
            for direction, state in self._states.items()
            if state.limit_bps is not None and not state.is_probing
        }

    def views(self) -> dict[Unit, PathView]:
        """Return the path of each direction that has a baseline, without its steps."""
        return {
            Unit(direction, ALL_UPLINKS): PathView(
                total_bps=state.policy.total_bps,
                floor_bps=state.limit_bps or state.policy.floor_bps,
                follows=True,
                limit_bps=state.limit_bps,
                shortfall=None,
                steps=(),
            )
            for direction, state in self._states.items()
        }

    def findings(self) -> Iterator[Finding]:
        """Report the directions that are at their baseline."""
        for direction, state in self._states.items():
            if state.limit_bps is not None:
                yield baseline_finding(direction, state.limit_bps, state.policy)

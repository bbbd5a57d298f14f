"""One tick of the control loop: sample the units that are due, decide, and write the ceilings that changed.

The caller passes in the time and does the waiting (see `netqos.runtime.loop.thread`). Exceptions from the fast path
propagate.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from netqos.backend import FastPath, Withholding
from netqos.engine.control import settling
from netqos.engine.control.reasons import DecisionContext, decision_contexts
from netqos.engine.control.rounds import Steering, Taken, decide
from netqos.engine.control.state import (
    LoopPolicy,
    UnitState,
    initial_state,
    tick_interval_s,
    with_applied_values,
)
from netqos.errors import NetqosError
from netqos.model.levels import Direction
from netqos.model.traffic import Unit
from netqos.settings.values import LoopSettings

COALESCE_S = 0.01
"""Units due within this time of each other share a tick: waking the thread costs more than a sample."""


class Schedule:
    """Absolute due times of the controlled units. A missed tick is skipped, not made up."""

    def __init__(self, policies: Mapping[Unit, LoopPolicy], now_s: float) -> None:
        """Make every unit due at `now_s`."""
        self._due_s = dict.fromkeys(policies, now_s)
        self._shared = {unit for unit, policy in policies.items() if policy.is_shared}
        self.next_s = now_s if policies else math.inf
        """The earliest due time; infinity without units."""

    def due(self, now_s: float) -> Sequence[Unit]:
        """Return the units to sample now.

        Uplinks that share a total are always sampled together, because each share depends on the needs of all.
        """
        if self.next_s > now_s:
            return ()
        due = [unit for unit, due_s in self._due_s.items() if due_s <= now_s + COALESCE_S]
        if not self._shared:
            return due
        directions = {unit.direction for unit in due if unit in self._shared}
        sharing = {unit for unit in self._shared if unit.direction in directions}
        return [unit for unit in self._due_s if unit in due or unit in sharing]

    def advance(self, intervals_s: Mapping[Unit, float], now_s: float) -> None:
        """Schedule each sampled unit one interval after its due time, or after `now_s` if that has already passed.

        A unit that was sampled slightly early keeps its phase, so coalescing does not raise its sampling rate.
        """
        latest_s = self.next_s + COALESCE_S
        for unit, interval_s in intervals_s.items():
            due_s = min(self._due_s[unit], latest_s) + interval_s
            self._due_s[unit] = due_s if due_s >= now_s else now_s + interval_s
        self.next_s = min(self._due_s.values())


@dataclass(frozen=True, slots=True, kw_only=True)
class Attachment:
    """A backend's fast path, with the policy of each unit to control through it."""

    path: FastPath
    policies: Mapping[Unit, LoopPolicy]


class Controller:
    """Runs ticks for the units of one backend. A unit's state survives when the fast path is replaced."""

    def __init__(self) -> None:
        """Start detached."""
        self.on_sample: Callable[[Taken], None] | None = None
        self.attachment: Attachment | None = None
        self.newest: dict[Unit, DecisionContext] = {}
        self.writes = 0
        self._withholding: Withholding | None = None
        self._without_headroom: Mapping[Unit, LoopPolicy] = {}
        self._state = Steering(states={})
        self._settles_s: dict[Direction, float] = {}
        self._schedule = Schedule({}, 0.0)

    @property
    def next_s(self) -> float:
        """The due time of the next tick; infinity while detached."""
        return self._schedule.next_s

    def attach(self, attachment: Attachment, now_s: float) -> None:
        """Use this fast path from now on, and make every unit due at once."""
        path = attachment.path
        policies = attachment.policies
        states = {unit: self._resume(path, unit, policy) for unit, policy in policies.items()}
        self._state = Steering(states=states, sharing=self._state.sharing)
        self._schedule = Schedule(policies, now_s)
        self._settles_s = dict.fromkeys(Direction, now_s + settling.SETTLE_S)
        self._withholding = path if isinstance(path, Withholding) else None
        self._without_headroom = {
            unit: replace(policy, max_headroom_bps=0) for unit, policy in policies.items()
        }
        self.attachment = attachment

    def detach(self) -> None:
        """Give the headroom back, close the fast path and stop scheduling ticks."""
        if self.attachment is not None:
            for context in self.newest.values():
                with contextlib.suppress(NetqosError, OSError):  # the shaping point may be gone
                    self._withhold(context, 0)
            self.attachment.path.close()
        self.attachment = None
        self._schedule = Schedule({}, 0.0)
        self.newest.clear()

    def tick(
        self,
        now_s: float,
        settings: LoopSettings,
        *,
        has_bystanders: bool = False,
        suspect_directions: Collection[Direction] = (),
    ) -> tuple[DecisionContext, ...] | None:
        """Run one tick and return its decisions, or None if no unit is due.

        Headroom is taken only for bystanders. In `suspect_directions`, single ticks must show whether the path is
        slower than the total.
        """
        attachment = self.attachment
        due = self._schedule.due(now_s)
        if attachment is None or not due:
            return None
        policies = attachment.policies if has_bystanders else self._without_headroom
        decided = self._run_round(attachment.path, policies, due)
        for context in decided:
            direction = context.decision.unit.direction
            full_pace_s = settling.full_pace_s(context, is_path_suspect=direction in suspect_directions)
            self._settles_s[direction] = max(self._settles_s[direction], now_s + full_pace_s)
        intervals_s = {unit: self._interval_s(attachment.path, unit, settings, now_s) for unit in due}
        self._schedule.advance(intervals_s, now_s)
        return decided

    def forget_senders(self) -> None:
        """Apply `HeadroomState.for_new_senders` to every unit."""
        states = {
            unit: replace(state, headroom=state.headroom.for_new_senders())
            for unit, state in self._state.states.items()
        }
        self._state = replace(self._state, states=states)

    def _withhold(self, context: DecisionContext, headroom_bps: int) -> None:
        sample = context.state.base
        if self._withholding is not None and sample is not None and sample.arrived_bytes is not None:
            self.writes += self._withholding.withhold(sample.unit, headroom_bps)

    def _interval_s(self, path: FastPath, unit: Unit, settings: LoopSettings, now_s: float) -> float:
        state = self._state.states[unit]
        interval_s = max(path.pace_s(unit), tick_interval_s(state, settings))
        settled_s = settling.CONTENDED_INTERVAL_S if state.contention else settling.INTERVAL_S
        if now_s < self._settles_s[unit.direction] or settled_s <= interval_s:
            return interval_s
        # Settled units tick on one grid, so that they share their wake-ups.
        return max(interval_s, settled_s + COALESCE_S - (now_s + COALESCE_S) % settled_s)

    def _resume(self, path: FastPath, unit: Unit, policy: LoopPolicy) -> UnitState:
        """Combine the unit's previous state, if any, with the values read back from the fast path."""
        room_bps = path.current_room(unit)
        previous = self._state.states.get(unit) or initial_state(
            total_bps=policy.total_bps, room_bps=room_bps
        )
        return with_applied_values(previous, path.current_ceilings(unit), room_bps)

    def _run_round(
        self, path: FastPath, policies: Mapping[Unit, LoopPolicy], units: Sequence[Unit]
    ) -> tuple[DecisionContext, ...]:
        before = self._state
        samples = path.sample(units)
        after, decisions = decide(before, samples, policies)
        self._state = after
        decided = decision_contexts(decisions, policies, after.states)
        for context in decided:
            decision = context.decision
            self.newest[decision.unit] = context
            if decision.changed:
                self.writes += path.adjust(
                    decision.unit,
                    decision.ceilings_bps,
                    room_bps=decision.room_bps,
                    guarantees_bps=decision.guarantees_bps,
                )
            self._withhold(context, context.state.headroom.bps)
        if (listener := self.on_sample) is not None:
            listener(
                Taken(before=before, after=after, samples=samples, policies=policies, decisions=decisions)
            )
        return decided

"""What one tick of the fast loop does: who is due, a glance, a sample, the decisions, what is written.

It has no clock and no thread: the moment of each tick is handed in, and all waiting is `netqos.runtime.loop.thread`'s.
Whatever its path raises comes through; the state is then that of the tick before.

Whose turn it is: when each unit of the fast loop is looked at next, and what the last glance at it showed.

Units have absolute due times; a late look is not made up for. Units that are due at almost the same time are looked at
together; those that share a total always are, for the part of one depends on the needs of all.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from netqos.backend import FastPath
from netqos.engine.control import state
from netqos.engine.control.reasons import Ground
from netqos.engine.control.rounds import Steering, Taken, decide
from netqos.engine.control.state import LoopPolicy, UnitState, in_force, initial_state
from netqos.model.traffic import Glance, Unit
from netqos.settings.values import LoopSettings

TOGETHER_S = 0.01
"""Units that are due so soon after another are looked at with it: one wake-up of the thread costs more than a look."""


@dataclass(slots=True, kw_only=True, eq=False)
class Turn:
    """Of one unit. `rested_s` is when it is sampled even if it is quiet.

    `sharers` are the turns of all that share a total with it, its own too; empty where it has its own total.
    `is_quiet`: a glance was enough at the last look; `was_quiet`: at the one before.
    """

    unit: Unit
    due_s: float
    rested_s: float
    sharers: Sequence[Turn] = ()
    glance: Glance | None = None
    is_quiet: bool = False
    was_quiet: bool = False


class Turns:
    """The turns of all units that are steered. `next_s` is when the next one is due, infinity where there is none."""

    def __init__(self, policies: Mapping[Unit, LoopPolicy], now_s: float) -> None:
        """Everybody is due now, for a sample."""
        self.of = {unit: Turn(unit=unit, due_s=now_s, rested_s=now_s) for unit in policies}
        shared = [turn for unit, turn in self.of.items() if policies[unit].is_shared]
        for turn in shared:
            turn.sharers = [other for other in shared if other.unit.direction is turn.unit.direction]
        self.next_s = now_s if policies else math.inf
        self._doze_after_s = state.DOZE_AFTER_S if state.may_doze(policies.values()) else math.inf
        self._awake_s = now_s

    def take(self, now_s: float) -> Sequence[Turn]:
        """The turns that have come, with those that share a total with them; none counts as quiet until it is seen."""
        if self.next_s > now_s:
            return ()
        soon_s, due = now_s + TOGETHER_S, []
        for turn in self.of.values():
            if turn.due_s <= soon_s or (
                turn.sharers and any(other.due_s <= soon_s for other in turn.sharers)
            ):
                turn.was_quiet, turn.is_quiet = turn.is_quiet, False
                due.append(turn)
        return due

    def to_sample(self, due: Sequence[Turn], now_s: float, *, rest_s: float) -> Sequence[Unit]:
        """The units that are not quiet, or share with one that is not, or have rested for `rest_s`."""
        units = []
        for turn in due:
            for other in turn.sharers:
                turn.is_quiet &= other.is_quiet
            if not turn.is_quiet:
                self._awake_s = now_s
            if not turn.is_quiet or turn.rested_s <= now_s + TOGETHER_S:
                turn.rested_s = now_s + rest_s
                units.append(turn.unit)
        return units

    def dozes(self, now_s: float) -> bool:
        """Whether all units have been quiet for so long that they are looked at less often."""
        return now_s - self._awake_s >= self._doze_after_s

    def put_off(self, intervals_s: Mapping[Turn, float], now_s: float) -> None:
        """The next turns of those that were taken: an interval after the last, or after now where that has passed.

        One that was looked at a little before its turn keeps its own times.
        """
        latest_s, next_s = self.next_s + TOGETHER_S, math.inf
        for turn in self.of.values():
            if turn in intervals_s:
                due_s = min(turn.due_s, latest_s) + intervals_s[turn]
                turn.due_s = due_s if due_s >= now_s else now_s + intervals_s[turn]
            next_s = min(next_s, turn.due_s)
        self.next_s = next_s


@dataclass(frozen=True, slots=True, kw_only=True)
class Grip:
    """What the loop holds: a path, and the policy of each unit that it steers."""

    path: FastPath
    policies: Mapping[Unit, LoopPolicy]


class Steerer:
    """Steers the units of one backend. What is known of a unit outlives the grip on it."""

    def __init__(self) -> None:
        """Nothing to steer."""
        self.on_sample: Callable[[Taken], None] | None = None
        self.grip: Grip | None = None
        self.newest: dict[Unit, Ground] = {}
        self.writes = 0
        self._steering = Steering(states={})
        self._turns = Turns({}, 0.0)

    @property
    def next_s(self) -> float:
        """When the next tick is due; infinity while there is nothing to steer."""
        return self._turns.next_s

    def hold(self, grip: Grip, now_s: float) -> None:
        """Steer with this; every unit is due now."""
        states = {unit: self._state_on(grip.path, unit, policy) for unit, policy in grip.policies.items()}
        self._steering = Steering(states=states, sharing=self._steering.sharing)
        self._turns = Turns(grip.policies, now_s)
        self.grip = grip

    def release(self) -> None:
        """Let go of the path."""
        if self.grip is not None:
            self.grip.path.close()
        self.grip = None
        self._turns = Turns({}, 0.0)
        self.newest.clear()

    def tick(self, now_s: float, settings: LoopSettings) -> tuple[Ground, ...] | None:
        """Look at the units whose turn has come; None where there are none, else what was decided and from what."""
        turns, grip = self._turns, self.grip
        due = turns.take(now_s)
        if grip is None or not due:
            return None
        self._glance(grip, due)
        sampled = turns.to_sample(due, now_s, rest_s=state.rest_s(settings))
        decided = self._steer(grip, sampled) if sampled else ()
        dozes, intervals_s = turns.dozes(now_s), {}
        for turn in due:
            woke = turn.was_quiet and not turn.is_quiet
            wanted_s = state.interval_s(self._steering.states[turn.unit], settings, woke=woke, dozes=dozes)
            intervals_s[turn] = max(grip.path.pace_s(turn.unit), wanted_s)
        turns.put_off(intervals_s, now_s)
        return decided

    def _state_on(self, path: FastPath, unit: Unit, policy: LoopPolicy) -> UnitState:
        """What is remembered of a unit, with what is in force now."""
        room_bps = path.current_room(unit)
        known = self._steering.states.get(unit) or initial_state(
            total_bps=policy.total_bps, room_bps=room_bps
        )
        return in_force(known, path.current_ceilings(unit), room_bps)

    def _glance(self, grip: Grip, due: Sequence[Turn]) -> None:
        """Find out of whom a glance is enough; in contention nobody is asked."""
        states = self._steering.states
        calm = []
        for turn in due:
            if not states[turn.unit].contention:
                calm.append(turn.unit)  # noqa: PERF401 decision 0029
        for now in grip.path.glance(calm) if calm else ():
            turn = self._turns.of[now.unit]
            turn.is_quiet = state.is_quiet(turn.glance, now, states[now.unit], grip.policies[now.unit])
            turn.glance = now

    def _steer(self, grip: Grip, units: Sequence[Unit]) -> tuple[Ground, ...]:
        before, samples = self._steering, grip.path.sample(units)
        self._steering, decisions = after, _ = decide(before, samples, grip.policies)
        decided: tuple[Ground, ...] = ()
        for decision in decisions:
            unit = decision.unit
            self.newest[unit] = ground = Ground(decision, grip.policies[unit], after.states[unit])
            decided += (ground,)
            if decision.changed:
                self.writes += grip.path.adjust(
                    unit,
                    decision.ceilings_bps,
                    room_bps=decision.room_bps,
                    guarantees_bps=decision.guarantees_bps,
                )
        tell = self.on_sample
        if tell is not None:
            policies = grip.policies
            tell(Taken(before=before, after=after, samples=samples, policies=policies, decisions=decisions))
        return decided

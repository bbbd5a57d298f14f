"""What one tick of the fast loop does: who is due, a glance, a sample, the decisions, what is written.

It has no clock and no thread: the moment of each tick is handed in, and all waiting is `netqos.runtime.fastloop`'s.
Whatever its path raises comes through; the state is then that of the tick before.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from netqos.backend import FastPath
from netqos.engine import pace
from netqos.engine.rounds import Steering, Taken, decide
from netqos.engine.unitstate import LoopPolicy, UnitState, in_force, initial_state
from netqos.engine.why import Ground
from netqos.model.fleeting import greater
from netqos.model.traffic import Unit
from netqos.runtime.turns import Turn, Turns
from netqos.settings.values import LoopSettings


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
        sampled = turns.to_sample(due, now_s, rest_s=pace.rest_s(settings))
        decided = self._steer(grip, sampled) if sampled else ()
        dozes, intervals_s = turns.dozes(now_s), {}
        for turn in due:
            woke = turn.was_quiet and not turn.is_quiet
            wanted_s = pace.interval_s(self._steering.states[turn.unit], settings, woke=woke, dozes=dozes)
            intervals_s[turn] = greater(grip.path.pace_s(turn.unit), wanted_s)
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
            turn.is_quiet = pace.is_quiet(turn.glance, now, states[now.unit], grip.policies[now.unit])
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

"""Drive the control loop with given rates."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from netqos.engine.control.reasons import (
    DecisionContext,
    Reasons,
    decision_contexts,
    derive_reasons,
)
from netqos.engine.control.rounds import Steering, decide
from netqos.engine.control.state import LoopPolicy, initial_state
from netqos.model import traffic
from netqos.model.levels import PerLevel
from netqos.model.traffic import UnitSample
from tests.unit.engine.control.policies import UNIT, M, Rates

START = UnitSample(
    unit=UNIT, taken_at_s=100.0, level_bytes=PerLevel(7, 5, 3), device_bytes=0, offered_bytes=0
)


class Unit:
    """A unit with synthetic traffic. Each tick returns the decision with its context."""

    def __init__(self, policy: LoopPolicy) -> None:
        self.policy = policy
        self.sample = replace(START, offered_bytes=None)
        self.steering, _ = decide(Steering(states={UNIT: initial_state()}), (self.sample,), self.policies)

    @property
    def policies(self) -> Mapping[traffic.Unit, LoopPolicy]:
        return {UNIT: self.policy}

    def tick(
        self, rates: Rates, *, waits: bool = False, beside: float | None = None, after_s: float = 0.05
    ) -> DecisionContext:
        step = [round(rate * M * after_s / 8) for rate in rates]
        carried = sum(step) + round((beside or 0) * M * after_s / 8)
        self.sample = replace(
            self.sample,
            taken_at_s=self.sample.taken_at_s + after_s,
            level_bytes=PerLevel(
                *(then + more for then, more in zip(self.sample.level_bytes, step, strict=True))
            ),
            backlogged=waits,
            device_bytes=(self.sample.device_bytes or 0) + carried,
            offered_bytes=None if beside is None else (self.sample.offered_bytes or 0) + sum(step),
        )
        self.steering, decisions = decide(self.steering, (self.sample,), self.policies)
        (reasons,) = decision_contexts(decisions, self.policies, self.steering.states)
        return reasons

    def settle(self, rates: Rates, *, waits: bool = False, beside: float | None = None) -> Reasons:
        return derive_reasons([self.tick(rates, waits=waits, beside=beside) for _ in range(6)][-1])

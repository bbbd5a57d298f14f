"""One round of the control loop: a step for each of the units that were sampled together.

The result depends only on the previous state, the samples and the policies, so a recorded round replays to identical
decisions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from netqos.engine.control import shared_total
from netqos.engine.control.shared_total import Sharing
from netqos.engine.control.state import LoopPolicy, UnitState
from netqos.engine.control.step import step
from netqos.model.traffic import Decision, Unit, UnitSample


@dataclass(frozen=True, slots=True, kw_only=True)
class Steering:
    """The state carried between rounds: each unit's state, and the shares of uplinks that have one total."""

    states: Mapping[Unit, UnitState]
    sharing: Sharing = shared_total.NO_SHARING


@dataclass(frozen=True, slots=True, kw_only=True)
class Taken:
    """A completed round: `decide(before, samples, policies)` returned `after` and `decisions`."""

    before: Steering
    after: Steering
    samples: tuple[UnitSample, ...]
    policies: Mapping[Unit, LoopPolicy]
    decisions: tuple[Decision, ...]


def decide(
    steering: Steering, samples: tuple[UnitSample, ...], policies: Mapping[Unit, LoopPolicy]
) -> tuple[Steering, tuple[Decision, ...]]:
    """Return the next state and the round's decisions, in the order in which to apply them.

    Shrinking shares come first, so that the shares never add up to more than their total. Samples of units without a
    policy or a state are ignored.
    """
    shared, narrowed = shared_total.update_shares(steering.sharing, samples, policies)
    states = {**steering.states}
    decisions = []
    for sample in samples:
        policy = narrowed.get(sample.unit)
        state = states.get(sample.unit)
        if policy is None or state is None:
            continue
        states[sample.unit], decision = step(state, sample, policy)
        if decision is not None:
            decisions.append(decision)
    ordered = _shrinking_first(decisions, steering.states) if shared.shares else tuple(decisions)
    return Steering(states=states, sharing=shared), ordered


def _shrinking_first(decisions: Iterable[Decision], before: Mapping[Unit, UnitState]) -> tuple[Decision, ...]:
    def growth_bps(decision: Decision) -> int:
        return (decision.room_bps or 0) - (before[decision.unit].room_bps or 0)

    return tuple(sorted(decisions, key=growth_bps))

"""Choose the pods whose downloads get a long queue, because headroom alone costs too much or cannot drain the line.

BBR ignores drops, and hundreds of CUBIC flows cause many. A queue that holds their windows slows them by delay
instead, and they then need far less headroom. But the pod's own requests wait in that queue too. So a batch pod of L2
gets one under heavy drops, and a pod of L1 only if the line stays full.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from netqos.engine.control.reasons import DecisionContext
from netqos.engine.usage.record import Use
from netqos.model.ids import PodUid
from netqos.model.levels import Level

HEAVY_DROPS: Final = 0.5
"""Drops are heavy above this fraction of the headroom's limit."""

CONFIRMATION_S: Final = 0.7
"""A symptom has to last this long, because the start of any job causes heavy drops."""

HOLD_S: Final = 60.0
"""A long queue ends after this long in which no headroom was needed, and in L1 after this long in any case."""

DROP_SHARE: Final = 0.2
"""A pod causes an overload if it loses at least this fraction of what the pod with the most drops does."""


class Symptoms(NamedTuple):
    """What the control loop observes. `is_undrained` means that the line stays full at the whole headroom."""

    has_headroom: bool = False
    has_heavy_drops: bool = False
    is_undrained: bool = False

    @classmethod
    def of(cls, context: DecisionContext) -> Symptoms:
        """Read one decision."""
        if not context.decision.headroom_bps:
            return cls()
        headroom = context.state.headroom
        excess_bps = headroom.mean_excess_bps(context.decision.room_bps or context.policy.total_bps)
        return cls(
            has_headroom=headroom.bps > context.policy.min_headroom_bps,
            has_heavy_drops=excess_bps > HEAVY_DROPS * context.policy.max_headroom_bps,
            is_undrained=headroom.flooded_s > 0,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Overload:
    """The pods with a long queue, the start of each current symptom, and the last time with headroom.

    `batch` has those of L2, and `services` those of L1, which got theirs at `services_since_s`.
    """

    batch: frozenset[PodUid] = frozenset()
    services: frozenset[PodUid] = frozenset()
    services_since_s: float = 0.0
    heavy_since_s: float | None = None
    undrained_since_s: float | None = None
    headroom_at_s: float = 0.0

    @property
    def pods(self) -> frozenset[PodUid]:
        """All pods with a long queue."""
        return self.batch | self.services


def step(
    state: Overload,
    now_s: float,
    symptoms: Symptoms,
    *,
    receivers: Mapping[PodUid, Use],
    bulk: Set[PodUid],
) -> Overload:
    """Add an observation. `receivers` are those of the last interval. A long queue ends when its pod leaves `bulk`."""

    def since_s(start_s: float | None, *, lasts: bool) -> float | None:
        return (now_s if start_s is None else start_s) if lasts else None

    def causes(level: Level, start_s: float | None) -> set[PodUid]:
        if start_s is None or now_s - start_s < CONFIRMATION_S:
            return set()
        return _droppers(receivers, level) & bulk

    heavy_since_s = since_s(state.heavy_since_s, lasts=symptoms.has_heavy_drops)
    undrained_since_s = since_s(
        state.undrained_since_s, lasts=symptoms.has_heavy_drops and symptoms.is_undrained
    )
    headroom_at_s = now_s if symptoms.has_headroom else state.headroom_at_s
    batch = state.batch & bulk if now_s - headroom_at_s < HOLD_S else frozenset()
    # A long queue hides whether it is still needed. L1 tries without when another cause ends, and now and then.
    is_still_needed = state.pods <= bulk and now_s - state.services_since_s < HOLD_S
    services = state.services if is_still_needed else frozenset()
    if added := causes(Level.L2, heavy_since_s) - batch:
        batch, undrained_since_s = batch | added, None  # their long queues may be enough
    return Overload(
        batch=batch,
        services=services | causes(Level.L1, undrained_since_s),
        services_since_s=state.services_since_s if services else now_s,
        heavy_since_s=heavy_since_s,
        undrained_since_s=undrained_since_s,
        headroom_at_s=headroom_at_s,
    )


def after_new_part(state: Overload, beside_parts: Set[PodUid]) -> Overload:
    """End the long queues of the pods that gain from a team's new part.

    Their drops may have come from a share that was too small, and a long queue would keep headroom for no reason. The
    drops must then last for another `CONFIRMATION_S` before any pod gets a new long queue.
    """
    return replace(
        state,
        batch=state.batch - beside_parts,
        services=state.services - beside_parts,
        heavy_since_s=None,
        undrained_since_s=None,
    )


def _droppers(receivers: Mapping[PodUid, Use], level: Level) -> set[PodUid]:
    """Return a level's pods with many drops. A pod at its limit sets no standard, because a flood may be the reason."""
    drops = (pod.drops for pod in receivers.values() if pod.level is not Level.L0 and not pod.is_at_limit)
    threshold = max(DROP_SHARE * max(drops, default=0), 1)
    return {uid for uid, pod in receivers.items() if pod.level is level and pod.drops >= threshold}

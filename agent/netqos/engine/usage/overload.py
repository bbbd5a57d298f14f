"""Choose the pods whose downloads get a long queue, because nothing else can drain the queue outside the node.

BBR ignores drops, and hundreds of CUBIC flows cause many. A queue that holds their windows slows them by delay
instead, and they then need far less headroom. But the pod's own requests wait in that queue too. So there is one rule:

    While the link stays full at the whole headroom, the pods that lose the most packets get a long queue, unless
    they are in L0 or receive windows cover their downloads. L2 comes first, because its long queues may be enough.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass
from typing import Final, NamedTuple

from netqos.engine.control.reasons import DecisionContext
from netqos.engine.usage.record import Use
from netqos.model.ids import PodUid
from netqos.model.levels import Level

HEAVY_DROPS: Final = 0.5
"""Drops are heavy above this fraction of the headroom's limit."""

CONFIRMATION_S: Final = 0.7
"""An overload has to last this long, because the start of any job looks like one."""

HOLD_S: Final = 60.0
"""The long queues end after this long in which no headroom was needed."""

DROP_SHARE: Final = 0.2
"""A pod causes an overload if it loses at least this fraction of what the pod with the most drops does."""


class Symptoms(NamedTuple):
    """What the control loop observes. A link `is_overloaded` if it has heavy drops and headroom cannot drain it."""

    has_headroom: bool = False
    is_overloaded: bool = False

    @classmethod
    def of(cls, context: DecisionContext) -> Symptoms:
        """Read one decision."""
        if not context.decision.headroom_bps:
            return cls()
        headroom = context.state.headroom
        excess_bps = headroom.mean_excess_bps(context.decision.room_bps or context.policy.total_bps)
        has_heavy_drops = excess_bps > HEAVY_DROPS * context.policy.max_headroom_bps
        return cls(
            has_headroom=headroom.bps > context.policy.min_headroom_bps,
            is_overloaded=has_heavy_drops and headroom.flooded_s > 0,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Overload:
    """The pods with a long queue, the start of the present overload, and the last time with headroom."""

    pods: frozenset[PodUid] = frozenset()
    since_s: float | None = None
    headroom_at_s: float = 0.0


def step(
    state: Overload,
    now_s: float,
    symptoms: Symptoms,
    *,
    receivers: Mapping[PodUid, Use],
    candidates: Set[PodUid],
) -> Overload:
    """Add an observation. `receivers` are those of the last interval.

    The `candidates` are the bulk receivers that windows do not cover. A long queue ends when its pod is none of them.
    """
    headroom_at_s = now_s if symptoms.has_headroom else state.headroom_at_s
    pods = state.pods & candidates if now_s - headroom_at_s < HOLD_S else frozenset()
    if not symptoms.is_overloaded:
        return Overload(pods=pods, headroom_at_s=headroom_at_s)
    since_s = now_s if state.since_s is None else state.since_s
    if now_s - since_s >= CONFIRMATION_S:
        for level in (Level.L2, Level.L1):
            if added := (_droppers(receivers, level) & candidates) - pods:
                return Overload(pods=pods | added, since_s=now_s, headroom_at_s=headroom_at_s)
    return Overload(pods=pods, since_s=since_s, headroom_at_s=headroom_at_s)


def _droppers(receivers: Mapping[PodUid, Use], level: Level) -> set[PodUid]:
    """Return a level's pods with many drops. A pod at its limit sets no standard, because a flood may be the reason."""
    drops = (pod.drops for pod in receivers.values() if pod.level is not Level.L0 and not pod.is_at_limit)
    threshold = max(DROP_SHARE * max(drops, default=0), 1)
    return {uid for uid, pod in receivers.items() if pod.level is level and pod.drops >= threshold}

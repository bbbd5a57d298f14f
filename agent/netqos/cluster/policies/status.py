"""A policy's status: node counts and the condition Ready."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from netqos.cluster.model.documents import Json, format_time, sequence, text
from netqos.cluster.model.kinds import Policy

_MAX_NAMED = 3
_MAX_MESSAGE = 2000


@dataclass(frozen=True, slots=True, kw_only=True)
class Obstacle:
    """Why a policy is not in effect. `reason` becomes the condition's."""

    reason: str
    message: str


@dataclass(slots=True, kw_only=True)
class Tally:
    """One policy's nodes in one pass. `failures` is keyed by node name.

    `unwatched` counts the selected nodes on which the policy's watermark has no load to judge.
    """

    matched: int = 0
    selected: int = 0
    applied: int = 0
    unwatched: int = 0
    failures: dict[str, Obstacle] = field(default_factory=dict)


def summarize(failures: Mapping[str, Obstacle]) -> Obstacle | None:
    """Combine the failures of several nodes, with the message of the first."""
    if not failures:
        return None
    names = sorted(failures)
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    first = failures[names[0]]
    message = f"not applied on {', '.join(names[:_MAX_NAMED])}{more}; NodeSLO {names[0]}: {first.message}"
    return Obstacle(reason=first.reason, message=message)


def status_of(policy: Policy, tally: Tally, obstacle: Obstacle | None, now_s: float) -> Json:
    """Build the status. It equals the present one if nothing changed."""
    state = "False" if obstacle else "True"
    before = [
        condition for condition in sequence(policy.status, "conditions") if text(condition, "type") == "Ready"
    ]
    since = text(before[0], "lastTransitionTime") if before and text(before[0], "status") == state else ""
    effect = f"in effect on {tally.selected} nodes"
    if tally.unwatched:
        effect += (
            f"; the watermark is inactive on {tally.unwatched} of them, whose load is unknown: it needs a running "
            "agent with kubernetes.publishLoad and network QoS enabled"
        )
    ready = {
        "type": "Ready",
        "status": state,
        "reason": obstacle.reason if obstacle else "Applied",
        "message": obstacle.message[:_MAX_MESSAGE] if obstacle else effect,
        "lastTransitionTime": since or format_time(now_s),
        "observedGeneration": policy.generation,
    }
    return {
        **policy.status,
        "matchedNodes": tally.matched,
        "selectedNodes": tally.selected,
        "appliedNodes": tally.applied,
        "conditions": [
            *(condition for condition in sequence(policy.status, "conditions") if condition not in before),
            ready,
        ],
    }

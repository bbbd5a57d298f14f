"""Look up and count the verdicts of the pods' traffic in a snapshot."""

from __future__ import annotations

from collections import Counter
from typing import Final

from netqos.model.evidence import Evidence, TrafficVerdict
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.status.view import AgentView

_UNREAD: Final = Evidence(TrafficVerdict.NOT_CHECKED, "its traffic has not been compared with any class")
_ORDER: Final = tuple(TrafficVerdict)


def evidence_of(view: AgentView, uid: PodUid, direction: Direction) -> Evidence:
    """Return the verdict for a pod and direction."""
    return view.evidence.get((uid, direction), _UNREAD)


def leading_verdict(view: AgentView, uid: PodUid) -> TrafficVerdict:
    """Return the one of a pod's two verdicts that stands for the pod."""
    return min((evidence_of(view, uid, direction).verdict for direction in Direction), key=_ORDER.index)


def count_verdicts(view: AgentView) -> dict[str, int]:
    """Count the pods by their leading verdict."""
    pods = view.composition.pods if view.composition is not None else ()
    counts = Counter(leading_verdict(view, pod.uid) for pod in pods)
    return {verdict.value: counts[verdict] for verdict in TrafficVerdict}

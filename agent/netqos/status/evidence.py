"""Look up and count the verdicts of the pods' traffic in a snapshot."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable
from dataclasses import replace
from typing import Final

from netqos.model.composed import PodView
from netqos.model.evidence import Evidence, TrafficVerdict
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.status.view import AgentView

_BYPASSED_CODE: Final = "shaping-bypassed"
_ECHOES: Final = frozenset({"limit-escaped", "claimed-unclassed", "claimed-unclassed-ingress"})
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


def warnings_about(view: AgentView, uid: PodUid) -> list[Finding]:
    """Return the node's warning about bypassed pods, if this pod is among them."""
    is_bypassed = leading_verdict(view, uid) is TrafficVerdict.BYPASSED
    return [finding for finding in view.findings if is_bypassed and finding.code == _BYPASSED_CODE]


def bypassed_subjects(view: AgentView) -> set[str]:
    """Return the subjects under which findings name the bypassed pods. Backends call a workload a pod."""
    uids = {
        uid for (uid, _direction), found in view.evidence.items() if found.verdict is TrafficVerdict.BYPASSED
    }
    pods = view.composition.pods if view.composition is not None else ()
    return {subject for pod in pods if pod.uid in uids for subject in (pod.subject, f"pod {pod.full_name}")}


def without_echoes(findings: Iterable[Finding], bypassed: Container[str]) -> tuple[Finding, ...]:
    """Leave out what would repeat the node's one warning for each bypassed pod. `explain` and the metrics keep it."""
    return tuple(each for each in findings if each.code not in _ECHOES or each.subject not in bypassed)


def pods_without_echoes(view: AgentView) -> list[PodView]:
    """Return the pods that have findings, after `without_echoes`."""
    pods, bypassed = view.composition.pods if view.composition is not None else (), bypassed_subjects(view)
    return [replace(pod, findings=without_echoes(pod.findings, bypassed)) for pod in pods if pod.findings]

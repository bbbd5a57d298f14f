"""Collect a snapshot's findings. Every output takes its list from here, so they agree on codes and counts."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import cached_property
from itertools import chain

from netqos.model.composed import PodView
from netqos.model.evidence import TrafficVerdict
from netqos.model.finding_codes import SHAPING_BYPASSED, WITHIN_NODE_NOT_LIMITED, effect_of
from netqos.model.health import Finding, Severity
from netqos.model.host_ingress import DOWNLOADS_SUBJECT, DOWNLOADS_UID
from netqos.parsing.issues import REJECTIONS
from netqos.status.evidence import leading_verdict
from netqos.status.findings.pods import summarize
from netqos.status.view import AgentView, BackendView


class Findings:
    """The findings of the node, its pods and its backends. Each list is built on demand."""

    def __init__(self, view: AgentView) -> None:
        """Index one snapshot."""
        self._view = view
        self._pods = view.composition.pods if view.composition is not None else ()

    @cached_property
    def reported(self) -> tuple[Finding, ...]:
        """Everything as it was reported, which is cheap to compare with an earlier snapshot."""
        of_pods = (finding for pod in self._pods for finding in pod.findings)
        return (*self._view.findings, *of_pods, *self._of_backends)

    @property
    def all(self) -> tuple[Finding, ...]:
        """Each finding once, for the log and the metrics."""
        return tuple(finding for finding in dict.fromkeys(self.reported) if not _is_by_design(finding))

    @property
    def summary(self) -> tuple[Finding, ...]:
        """The entries of status, which the Lease counts and the Node's annotation names."""
        return (*self.of_node, *chain.from_iterable(map(self.of_backend, self._view.backends.values())))

    @property
    def of_node(self) -> tuple[Finding, ...]:
        """The part of the summary that no backend reports, with the pods' findings merged by code."""
        return (*self._view.findings, *summarize(self.pods))

    def of_backend(self, backend: BackendView) -> tuple[Finding, ...]:
        """Return a backend's part of the summary."""
        return self._without_echoes(finding for finding in backend.findings if not _is_by_design(finding))

    @cached_property
    def pods(self) -> list[PodView]:
        """The pods that have findings, without those that repeat `shaping-bypassed`."""
        return [
            replace(pod, findings=self._without_echoes(pod.findings)) for pod in self._pods if pod.findings
        ]

    @property
    def pod_samples(self) -> tuple[Finding, ...]:
        """The first finding of each code and severity, with the pods in the order of their names."""
        samples: dict[tuple[str, Severity], Finding] = {}
        for pod in sorted(self._pods, key=lambda pod: (pod.full_name, pod.uid)):
            for finding in pod.findings:
                samples.setdefault((finding.code, finding.severity), finding)
        return tuple(samples.values())

    @property
    def rejections(self) -> list[int]:
        """The number of rejected inputs of each pod that has any."""
        counts = (sum(finding.code in REJECTIONS for finding in pod.findings) for pod in self.pods)
        return list(filter(None, counts))

    def about(self, pod: PodView, notes: Iterable[Finding] = ()) -> tuple[Finding, ...]:
        """Return everything that affects a pod, for `explain`. `notes` follow the pod's own findings."""
        concerns_pod = {
            SHAPING_BYPASSED: leading_verdict(self._view, pod.uid) is TrafficVerdict.BYPASSED,
            WITHIN_NODE_NOT_LIMITED: bool(pod.limits.tx.bps or pod.limits.rx.bps),
        }
        pod_findings = (
            *(finding for finding in self._view.findings if concerns_pod.get(finding.code)),
            *pod.findings,
            *notes,
            *(finding for _name, finding in self.naming(pod)),
            *(finding for finding in self._of_backends if effect_of(finding.code).is_node_wide),
        )
        return tuple(dict.fromkeys(pod_findings))

    def naming(self, pod: PodView) -> list[tuple[str, Finding]]:
        """Return the entries of `by_subject` whose subject is a pod."""
        return [entry for subject in _subjects(pod) for entry in self.by_subject.get(subject, ())]

    @cached_property
    def by_subject(self) -> Mapping[str, list[tuple[str, Finding]]]:
        """The backends' findings by subject, each with its backend's name."""
        index = defaultdict(list)
        for backend in self._view.backends.values():
            for finding in backend.findings:
                index[finding.subject].append((backend.name, finding))
        return index

    @property
    def _of_backends(self) -> Iterable[Finding]:
        return chain.from_iterable(backend.findings for backend in self._view.backends.values())

    @cached_property
    def _bypassed(self) -> set[str]:
        pods = (pod for pod in self._pods if leading_verdict(self._view, pod.uid) is TrafficVerdict.BYPASSED)
        return {subject for pod in pods for subject in _subjects(pod)}

    def _without_echoes(self, findings: Iterable[Finding]) -> tuple[Finding, ...]:
        return tuple(
            finding
            for finding in findings
            if not (effect_of(finding.code).is_echo and finding.subject in self._bypassed)
        )


def _subjects(pod: PodView) -> Iterable[str]:
    """Return the subjects under which a finding may name a pod. Backends also call a workload a pod."""
    if pod.uid == DOWNLOADS_UID:
        return (DOWNLOADS_SUBJECT,)
    name = pod.full_name
    return dict.fromkeys((f"pod {name}", f"workload {name}", name, pod.uid))


def _is_by_design(finding: Finding) -> bool:
    return finding.severity is Severity.INFO and effect_of(finding.code).is_by_design

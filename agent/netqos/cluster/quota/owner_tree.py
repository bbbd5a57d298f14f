"""Arrange a namespace's pods and workloads under their top owners, and compute each top owner's charge.

The resync counts with this class, and admission asks it what a write would change, so the two cannot disagree.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import TypeVar

from netqos.cluster.ledgers.ledger import add_up
from netqos.cluster.model.claims import Claim
from netqos.cluster.model.kinds import Defaults
from netqos.cluster.model.owners import Record, creates_pods, may_own, ordinal_of, top_of, will_adopt
from netqos.cluster.model.placement import Mode
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import DAEMON_SETS, DEPLOYMENTS, STATEFUL_SETS
from netqos.cluster.model.workloads import Autoscaler, Part, Workload
from netqos.cluster.quota.charges import Charge, Pods, charge_of, charge_with_requests, total, worst_case
from netqos.cluster.state.view import View

R = TypeVar("R", Pod, Workload)

_NODE_CONDITION_TAINTS = "node.kubernetes.io/"


class OwnerTree:
    """One namespace at one moment. Use an instance only until the next `await`."""

    def __init__(
        self,
        view: View,
        namespace: str,
        defaults: Defaults | None,
        now_s: float,
        *,
        written: Iterable[Record] = (),
        autoscalers: Mapping[str, Sequence[Autoscaler]] | None = None,
    ) -> None:
        """`written` adds to or replaces the view's objects, and `autoscalers` the HPAs of workloads, by UID."""
        self._view = view
        self._namespace = namespace
        self._defaults = defaults
        self._now_s = now_s
        self._written = {record.uid: record for record in written}
        self._autoscalers = autoscalers or {}
        self._pods_by_parent: dict[str, list[Pod]] = {}

    def find(self, uid: str) -> Record | None:
        """Return the pod or workload with this UID."""
        return self._written.get(uid) or self._view.workload(uid) or self._view.pods_by_uid.first(uid)

    def parent_of(self, child: Record) -> Workload | None:
        """Return the workload that owns an object, or that will adopt it."""
        if child.owner is None:
            return self._adopter(child) if child.labels else None
        parent = self.find(child.owner.uid)
        return parent if isinstance(parent, Workload) and may_own(parent, child) else None

    def top_of(self, record: Record) -> Record:
        """Return the object that is charged for `record`."""
        return top_of(record, self.parent_of)

    def tops(self) -> Iterator[Record]:
        """Yield the top owners, which include the bare pods."""
        yield from (workload for workload in self._workloads() if self.top_of(workload) is workload)
        pods = self._with_written(self._view.pods_by_namespace.get(self._namespace), Pod)
        owned = {pod.uid for workload in self._workloads() for pod in self._pods_of(workload)}
        yield from (pod for pod in pods if pod.uid not in owned)

    def workloads_under(self, top: Record) -> list[Workload]:
        """Return a workload and all workloads below it."""
        if isinstance(top, Pod):
            return []
        return [
            top,
            *(workload for child in self._workloads_of(top) for workload in self.workloads_under(child)),
        ]

    def pods_under(self, top: Record) -> list[Pod]:
        """Return the pods for which an object is charged."""
        if isinstance(top, Pod):
            return [top]
        return [pod for workload in self.workloads_under(top) for pod in self._pods_of(workload)]

    def total(self) -> Charge:
        """Return the charge of the whole namespace."""
        tops = list(self.tops())
        bare = total(self._pods(top for top in tops if isinstance(top, Pod) and self._counts(top)))
        return add_up([bare, *(self.charge(top) for top in tops if isinstance(top, Workload))])

    def charge(self, top: Record) -> Charge:
        """Return a top owner's charge. Its terminating pods are free up to its planned charge."""
        pods = self.pods_under(top)
        planned = self.planned(top)
        terminating = total(self._pods(pod for pod in pods if pod.is_terminating and self._counts(pod)))
        if not terminating:
            return planned
        running = total(self._pods(pod for pod in pods if not pod.is_terminating))
        return planned | (running + (terminating - planned))

    def planned(self, top: Record) -> Charge:
        """Return the most that a top owner's pods can claim, without those that are terminating."""
        if isinstance(top, Pod):
            return Counter() if top.is_terminating else self.own_charge(top)
        return total(self._worst_case(top, has_surge=True))

    def own_charge(self, record: Record) -> Charge:
        """Return the charge that an object would have without any owner or child."""
        if isinstance(record, Workload):
            return total(self._plan(record, (), has_surge=True))
        if self._view.placement.mode is Mode.AUTOSCALED:
            # In this mode a pod keeps its request's room on the node, however far its limit is lowered.
            return charge_with_requests(record.claim, record.requested_mbps, self._defaults)
        return charge_of(record.claim, self._defaults)

    def most_pods(self, workload: Workload) -> int:
        """Return the number of pods for which a top owner is charged."""
        return sum(count for _, count in self._plan(workload, (), has_surge=True))

    def missing_pods(self, workload: Workload) -> int:
        """Return how many more pods the controller of a built-in workload wants at present."""
        if workload.is_declared or workload.is_stopped or workload.is_terminating:
            return 0
        wanted = sum(self._replicas(workload, part) for part in workload.parts)
        wanted += workload.surge(wanted) if workload.resource == DAEMON_SETS else 0
        live = sum(not pod.is_terminating for pod in self.pods_under(workload))
        return max(0, wanted - live)

    def claim_of(self, part: Part) -> Claim:
        """Return the claim that the pods of a template will have."""
        return part.pod_claim(self._defaults, self._view.defaulted_fields(self._namespace))

    def next_change_s(self) -> float:
        """Return the time at which the next terminating pod stops counting."""
        ends = (pod.deletion_s for pod in self._view.pods_by_namespace.get(self._namespace))
        return min((end_s for end_s in ends if end_s > self._now_s), default=math.inf)

    def _worst_case(self, workload: Workload, *, has_surge: bool) -> Pods:
        workloads = self._workloads_of(workload)
        pods = [pod for pod in self._pods_of(workload) if not pod.is_terminating]
        planned = self._plan(workload, self._old_templates(workload, workloads), has_surge=has_surge)
        surplus: list[Pod] = []
        if workload.resource == STATEFUL_SETS:
            # Its controller creates the missing pods before it deletes the surplus ones, so they share no place.
            wanted = range(
                workload.first_ordinal, workload.first_ordinal + sum(count for _, count in planned)
            )
            surplus = [pod for pod in pods if ordinal_of(pod, workload) not in wanted]
            pods = [pod for pod in pods if ordinal_of(pod, workload) in wanted]
        existing = self._pods(pods)
        for child in workloads:
            existing += self._worst_case(child, has_surge=False)
        return (worst_case(planned=planned, existing=existing) if existing else planned) + self._pods(surplus)

    def _plan(self, workload: Workload, old_templates: Sequence[Part], *, has_surge: bool) -> Pods:
        """Return each part's pods, at the highest claim of its own and the old templates. An HPA scales the first."""
        if workload.is_stopped or workload.is_terminating:
            return []
        planned = []
        for index, part in enumerate(workload.parts):
            charge = charge_of(self.claim_of(part), self._defaults)
            for old in old_templates:
                charge |= charge_of(self.claim_of(old), self._defaults)
            count = self._replicas(workload, part) if charge else 0
            if index == 0:
                scaled = (hpa.most_replicas(count) for hpa in self._autoscalers_of(workload))
                count = max(count, max(scaled, default=0) * part.pods_per_replica)
            if charge and count:
                surge = workload.surge(count, part.pods_per_replica) if has_surge else 0
                planned.append((charge, count + surge))
        return planned

    def _old_templates(self, workload: Workload, children: list[Workload]) -> list[Part]:
        """Return the earlier templates from which a controller may still create pods during a rollout."""
        if workload.resource == DEPLOYMENTS:
            return [part for child in children if self._is_active(child) for part in child.parts]
        revision = self._view.revisions.get(workload.old_revision, self._namespace)
        return [revision.part] if revision else []

    def _is_active(self, replica_set: Workload) -> bool:
        pods = (pod for pod in self._pods_of(replica_set) if pod.owner)
        return any(part.replicas for part in replica_set.parts) or any(map(self._counts, pods))

    def _replicas(self, workload: Workload, part: Part) -> int:
        if workload.resource != DAEMON_SETS:
            return part.replicas
        # The DaemonSet controller adds tolerations for the taints of node conditions.
        return sum(
            part.constraints.admits(
                node.name,
                node.labels,
                tuple(taint for taint in node.taints if not taint.key.startswith(_NODE_CONDITION_TAINTS)),
            )
            for node in self._view.nodes.values()
        )

    def _autoscalers_of(self, workload: Workload) -> Iterable[Autoscaler]:
        watched = self._view.autoscalers_by_target.get((self._namespace, workload.kind, workload.name))
        return [hpa for hpa in self._autoscalers.get(workload.uid, watched) if hpa.scales(workload)]

    def _counts(self, pod: Pod) -> bool:
        return not pod.is_overdue(self._now_s)

    def _pods(self, pods: Iterable[Pod]) -> Pods:
        # Replicas share these two values, and comparing identities is several times faster than hashing them.
        alike = defaultdict(list)
        for pod in pods:
            alike[id(pod.claim), id(pod.requested_mbps)].append(pod)
        return [(self.own_charge(group[0]), len(group)) for group in alike.values()]

    def _pods_of(self, parent: Workload) -> list[Pod]:
        if parent.uid not in self._pods_by_parent:
            pods = (
                self._with_written(self._view.pods_by_owner.get(parent.uid), Pod)
                if creates_pods(parent)
                else []
            )
            self._pods_by_parent[parent.uid] = [
                *(
                    pod
                    for pod in pods
                    if pod.owner and pod.owner.uid == parent.uid and pod.namespace == parent.namespace
                ),
                *(record for record in self._adopted.get(parent.uid, ()) if isinstance(record, Pod)),
            ]
        return self._pods_by_parent[parent.uid]

    def _workloads_of(self, parent: Workload) -> list[Workload]:
        watched = self._with_written(self._view.workload_index.by_owner.get(parent.uid), Workload)
        owned = [workload for workload in watched if workload.owner and workload.owner.uid == parent.uid]
        adopted = [record for record in self._adopted.get(parent.uid, ()) if isinstance(record, Workload)]
        # One whose reference is ignored, or that is in or below a cycle of references, is a top owner.
        return [workload for workload in (*owned, *adopted) if self.top_of(workload) is not workload]

    def _with_written(self, watched: Iterable[R], kind: type[R]) -> list[R]:
        written = [record for record in self._written.values() if isinstance(record, kind)]
        return [record for record in watched if record.uid not in self._written] + written

    def _workloads(self) -> list[Workload]:
        return self._with_written(self._view.workload_index.by_namespace.get(self._namespace), Workload)

    @cached_property
    def _adopted(self) -> dict[str, list[Record]]:
        """The objects without an owner, by the UID of the workload that will adopt them."""
        pods = self._with_written(self._view.labelled_orphans.get(self._namespace), Pod)
        records: list[Record] = [*pods, *self._workloads()]
        adopted = defaultdict(list)
        for record in records:
            if record.owner is None and (parent := self.parent_of(record)):
                adopted[parent.uid].append(record)
        return adopted

    @cached_property
    def _by_selected_label(self) -> dict[tuple[str, str] | None, list[Workload]]:
        """The workloads by one label that their selector requires, so that an orphan is compared with few."""
        workloads = defaultdict(list)
        for workload in self._workloads():
            if workload.selector is not None:
                workloads[next(iter(workload.selector.labels), None)].append(workload)
        return workloads

    def _adopter(self, orphan: Record) -> Workload | None:
        keys = (None, *orphan.labels.items())
        candidates = (workload for key in keys for workload in self._by_selected_label.get(key, ()))
        # A ReplicaSet comes before its Deployment, whose selector matches the same pods.
        return min(
            (candidate for candidate in candidates if will_adopt(candidate, orphan)),
            key=lambda candidate: (candidate.resource == DEPLOYMENTS, candidate.created_s, candidate.uid),
            default=None,
        )

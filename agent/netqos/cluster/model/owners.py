"""Which workload owns or will adopt an object, and the walk to the top owner."""

from __future__ import annotations

from collections.abc import Callable

from netqos.cluster.model.keys import TEMPLATE_HASH_LABEL
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import CRON_JOBS, DEPLOYMENTS, JOBS, REPLICA_SETS, STATEFUL_SETS, Ref
from netqos.cluster.model.workloads import Workload

Record = Pod | Workload

_CHILD_KINDS = {DEPLOYMENTS: REPLICA_SETS, CRON_JOBS: JOBS}
"""The built-in kinds that create workloads."""

_MAX_DEPTH = 5
_MAX_NAME_LENGTH = 253
"""The API server does not bound the texts in an owner reference."""


def may_own(parent: Workload, child: Record) -> bool:
    """Return whether the controller of `parent` creates such children. Any other owner reference is ignored."""
    if parent.namespace != child.namespace:
        return False
    if isinstance(child, Pod):
        return creates_pods(parent)
    return parent.is_declared or _CHILD_KINDS.get(parent.resource) == child.resource


def creates_pods(workload: Workload) -> bool:
    """Return whether a workload can be the direct owner of pods."""
    return workload.resource not in _CHILD_KINDS


def will_adopt(parent: Workload, orphan: Record) -> bool:
    """Return whether the stock controller of `parent` adopts an object that has no owner."""
    if parent.selector is None or parent.is_terminating or parent.is_stopped or orphan.is_terminating:
        return False
    if not parent.selector.matches(orphan.labels):
        return False
    if isinstance(orphan, Pod) and parent.resource == DEPLOYMENTS:
        # The Deployment creates the pod's ReplicaSet again, and that adopts the pod.
        return TEMPLATE_HASH_LABEL in orphan.labels
    if parent.resource == STATEFUL_SETS:
        return isinstance(orphan, Pod) and ordinal_of(orphan, parent) >= 0
    return may_own(parent, orphan)


def operator_of(top: Record) -> Ref | None:
    """Return the owner of a live pod that is charged by itself, because that owner is no known workload."""
    if not isinstance(top, Pod) or top.owner is None or top.is_static or top.is_terminating:
        return None
    kind, name = (value[:_MAX_NAME_LENGTH] for value in (top.owner.kind, top.owner.name))
    return Ref(api_version=top.owner.api_version, kind=kind, namespace=top.namespace, name=name)


def ordinal_of(pod: Pod, stateful_set: Workload) -> int:
    """Return a pod's number in a StatefulSet, or -1 if it does not have such a name."""
    name, _, digits = pod.name.rpartition("-")
    return int(digits) if name == stateful_set.name and digits.isascii() and digits.isdigit() else -1


def top_of(record: Record, parent_of: Callable[[Record], Workload | None]) -> Record:
    """Return the top owner, which is `record` if it has no parent. A workload below a cycle of owners is its own."""
    start = top = (parent_of(record) or record) if isinstance(record, Pod) else record
    for _ in range(_MAX_DEPTH):
        parent = parent_of(top)
        if parent is None:
            return top
        top = parent
    return start

"""Compute the charge of pods and workloads. Only a top owner is charged.

Its charge is the larger of its live pods' claims and the claims of the most pods that it can have.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from netqos.cluster.ledgers.ledger import Amounts
from netqos.cluster.model.claims import NOTHING, Claim
from netqos.cluster.model.kinds import Defaults
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import CRON_JOBS, DAEMON_SETS, DEPLOYMENTS, JOBS, REPLICA_SETS
from netqos.cluster.model.workloads import Autoscaler, Part, Workload
from netqos.cluster.state.view import View
from netqos.model.levels import Direction

Charge = Counter[tuple[str, str]]
"""Bits per second by application group and resource. Every claim also counts under the group `ALL`."""

ALL = ""

_CHILDREN = {DEPLOYMENTS: REPLICA_SETS, CRON_JOBS: JOBS}
_MAX_DEPTH = 5
_NODE_CONDITION_TAINTS = "node.kubernetes.io/"


def share(usage: Charge, group: str) -> Amounts:
    """Return the usage of one application group."""
    return Counter({name: bps for (each, name), bps in usage.items() if each == group and bps > 0})


def group_of(claim: Claim, defaults: Defaults | None) -> str:
    """Return the application group that a claim names, else the project's default, else `ALL`."""
    return claim.group or (defaults.group if defaults else None) or ALL


def usage_of(claim: Claim, defaults: Defaults | None, count: int = 1) -> Charge:
    """Return the usage of `count` pods. Of the defaults only the group applies: a node never sees the others."""
    usage: Charge = Counter()
    for direction in Direction:
        word = direction.pod_word
        minimums = [(f"{word}Min", level, bps) for level, bps in claim.minimums_by_level(direction).items()]
        for name, level, bps in ((word, claim.level, claim.limit_bps[direction]), *minimums):
            for group in {ALL, group_of(claim, defaults)} if bps * count > 0 else ():
                usage[group, name] += bps * count
                usage[group, f"{level.name.lower()}.{name}"] += bps * count
    return usage


def live_usage(pods: Iterable[Pod], defaults: Defaults | None) -> Charge:
    """Return the sum of the claims of the pods that are not terminating."""
    usage: Charge = Counter()
    for claim, count in Counter(pod.claim for pod in pods if not pod.is_terminating).items():
        usage.update(usage_of(claim, defaults, count))
    return usage


def planned_usage(
    view: View,
    workload: Workload,
    defaults: Defaults | None,
    autoscalers: Iterable[Autoscaler] | None = None,
) -> Charge:
    """Return the claims of the most pods that a workload can have. `autoscalers` replaces those in the view."""
    usage: Charge = Counter()
    for claim, count in planned_pods(view, workload, defaults, autoscalers):
        usage.update(usage_of(claim, defaults, count))
    return usage


def planned_pods(
    view: View, workload: Workload, defaults: Defaults | None, autoscalers: Iterable[Autoscaler] | None
) -> Iterator[tuple[Claim, int]]:
    """Yield each claim with its most pods, during a rollout. An autoscaler scales the first part."""
    if workload.is_stopped or workload.is_terminating:
        return
    if autoscalers is None:
        autoscalers = view.autoscalers_by_target.get((workload.namespace, workload.kind, workload.name))
    most = max((each.max_replicas for each in autoscalers), default=0)
    for index, part in enumerate(workload.parts):
        claim = part.claim.with_defaults(defaults)
        if claim.limit_bps == claim.minimum_bps == NOTHING:
            continue
        if workload.resource == DAEMON_SETS:
            count = _count_nodes(view, part)
        else:
            count = max(part.replicas, most if index == 0 else 0)
        yield claim, count + workload.surge(count) if count else 0


def parent_of(view: View, child: Pod | Workload) -> Workload | None:
    """Return the workload that controls `child`, if a controller of its kind creates such children."""
    parent = view.workload(child.owner.uid) if child.owner else None
    if parent is None or parent.namespace != child.namespace:
        return None
    is_declared = not parent.resource.kind
    if isinstance(child, Pod) or is_declared or _CHILDREN.get(parent.resource) == child.resource:
        return parent
    return None


def top_of(view: View, workload: Workload) -> Workload:
    """Return the top owner. A workload whose owner references form a cycle is its own."""
    top = workload
    for _ in range(_MAX_DEPTH):
        parent = parent_of(view, top)
        if parent is None:
            return top
        top = parent
    return workload


def sort_pods(view: View, namespace: str) -> tuple[dict[str, list[Pod]], list[Pod]]:
    """Return a namespace's pods by the UID of their top owner, and the pods that are their own."""
    owned: dict[str, list[Pod]] = defaultdict(list)
    bare: list[Pod] = []
    lists = {"": bare}
    for pod in view.pods_by_namespace.get(namespace):
        owner = pod.owner.uid if pod.owner else ""
        if owner not in lists:
            parent = parent_of(view, pod)
            lists[owner] = owned[top_of(view, parent).uid] if parent else bare
        lists[owner].append(pod)
    return owned, bare


def namespace_usage(
    view: View, namespace: str, workloads: Iterable[Workload], defaults: Defaults | None
) -> Charge:
    """Return the charges of all top owners in a namespace, given all of its workloads."""
    owned, bare = sort_pods(view, namespace)
    usage = live_usage(bare, defaults)
    for workload in workloads:
        if top_of(view, workload) is workload:
            live = live_usage(owned.get(workload.uid, ()), defaults)
            usage.update(live | planned_usage(view, workload, defaults))
    return usage


def _count_nodes(view: View, part: Part) -> int:
    """Count a DaemonSet's nodes. Its controller adds tolerations for the taints of node conditions."""
    return sum(
        part.constraints.admits(
            node.name,
            node.labels,
            tuple(taint for taint in node.taints if not taint.key.startswith(_NODE_CONDITION_TAINTS)),
        )
        for node in view.nodes.values()
    )

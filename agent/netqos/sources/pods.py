"""Build the node's pod list: merge the API server's and the kubelet's, resolve address conflicts, and find cgroups."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

from netqos.host.cgroups.lookup import Cgroup
from netqos.kube.pods import KubePod
from netqos.model.health import Finding, info, warning
from netqos.model.ids import CgroupPath, PodUid
from netqos.model.inputs import KubernetesQos, PodFacts

RECHECK_S = 10.0
"""Interval for rechecking a known cgroup, whose ID changes if it is recreated."""

RETRY_MISSING_S = 0.4
"""Interval for retrying a missing cgroup. A host-network pod's known cgroup is checked on every call."""


class Finder(Protocol):
    """The part of `netqos.host.cgroups.lookup.Cgroups` that the locator uses."""

    def pods(self, wanted: Mapping[PodUid, KubernetesQos | None]) -> Mapping[PodUid, Cgroup]:
        """Return the cgroups of the given pods, omitting those that do not exist."""
        ...

    def locate(self, path: CgroupPath) -> Cgroup | None:
        """Return the cgroup at a path, or None."""
        ...


@dataclass(slots=True)
class _CacheEntry:
    pod: KubePod
    cgroup: Cgroup | None
    facts: PodFacts
    checked_s: float


class CgroupLocator:
    """Adds cgroups to pod facts. Results are cached, so an unchanged pod yields the same object."""

    def __init__(self, finder: Finder) -> None:
        """Start with an empty cache."""
        self._finder = finder
        self._known: dict[PodUid, _CacheEntry] = {}

    def locate(self, pods: Iterable[KubePod], *, now_s: float) -> tuple[PodFacts, ...]:
        """Return the pods' facts with their cgroups, in order, and forget pods that are gone."""
        listed = {pod.facts.uid: pod for pod in pods}
        due = [pod for uid, pod in listed.items() if self._is_due(pod, self._known.get(uid), now_s)]
        cgroups_by_uid = self._finder.pods({pod.cgroup_uid: pod.facts.kubernetes_qos for pod in due})
        for pod in due:
            uid = pod.facts.uid
            self._known[uid] = self._update(
                pod, cgroups_by_uid.get(pod.cgroup_uid), self._known.get(uid), now_s
            )
        self._known = {uid: self._known[uid] for uid in listed}
        return tuple(known.facts for known in self._known.values())

    def _is_due(self, pod: KubePod, known: _CacheEntry | None, now_s: float) -> bool:
        if known is None or known.pod is not pod:
            return True
        if known.cgroup is None:
            return now_s - known.checked_s >= RETRY_MISSING_S
        is_changed = pod.facts.host_network and self._finder.locate(known.cgroup.path) != known.cgroup
        return is_changed or now_s - known.checked_s >= RECHECK_S

    def _update(
        self, pod: KubePod, cgroup: Cgroup | None, known: _CacheEntry | None, now_s: float
    ) -> _CacheEntry:
        if known is not None and known.pod is pod and known.cgroup == cgroup:
            known.checked_s = now_s
            return known
        facts = _with_cgroup(pod, cgroup)
        if known is not None and known.facts == facts:
            facts = known.facts
        return _CacheEntry(pod, cgroup, facts, now_s)


def _with_cgroup(pod: KubePod, cgroup: Cgroup | None) -> PodFacts:
    if cgroup is not None:
        return replace(pod.facts, cgroup=cgroup.path, cgroup_id=cgroup.id, inner_cgroups=cgroup.inner)
    if not pod.facts.host_network or not pod.is_running:
        return pod.facts
    pending = info(
        "pod-cgroup-missing",
        pod.facts.subject,
        "the cgroup of this host-network pod was not found; its traffic counts as host traffic",
        hint="check that the host's cgroup tree is mounted at paths.cgroup",
    )
    return replace(pod.facts, findings=(*pod.facts.findings, pending))


def merge(
    api: Sequence[KubePod] | None, kubelet: Sequence[KubePod] | None, *, is_api_current: bool
) -> tuple[KubePod, ...] | None:
    """Merge the two pod lists by UID. Return None if neither source has delivered.

    A fresh API server list is authoritative for its pods, and the kubelet only adds others (static pods without a
    mirror, newly bound pods). While that list is stale, the kubelet decides which pods exist, and their labels and
    annotations still come from the API server.
    """
    if api is not None:
        api = _without_foreign_cgroups(api, kubelet or ())
    if api is None or kubelet is None:
        delivered_pods = api if kubelet is None else kubelet
        return None if delivered_pods is None else tuple(delivered_pods)
    known = {pod.cgroup_uid: pod for pod in api}
    from_kubelet = {pod.cgroup_uid: pod for pod in kubelet}
    kept = (
        api
        if is_api_current
        else [
            _with_kubelet_status(pod, from_kubelet[uid]) for uid, pod in known.items() if uid in from_kubelet
        ]
    )
    return (*kept, *(pod for pod in kubelet if pod.cgroup_uid not in known))


def add_earlier_pods(pods: Sequence[KubePod], earlier: Sequence[KubePod]) -> tuple[KubePod, ...]:
    """Return `pods` plus the `earlier` pods that share no UID or address with them."""
    uids = {pod.facts.uid for pod in pods}
    taken = {address for pod in pods for address in pod.facts.addresses}
    kept = (pod for pod in earlier if pod.facts.uid not in uids and taken.isdisjoint(pod.facts.addresses))
    return tuple(_without_foreign_cgroups((*pods, *kept), ()))


def _without_foreign_cgroups(pods: Sequence[KubePod], kubelet: Sequence[KubePod]) -> Sequence[KubePod]:
    """Ignore a mirror annotation that names the cgroup of another pod.

    A cgroup belongs to the pod that has its UID, or else to its oldest mirror. A static pod and its mirror have the
    same name.
    """
    mirrors = sorted((pod for pod in pods if pod.cgroup_uid != pod.facts.uid), key=lambda pod: pod.created)
    if not mirrors:
        return pods
    owners = {pod.facts.uid: pod.facts.full_name for pod in (*pods, *kubelet)}
    for pod in mirrors:
        owners.setdefault(pod.cgroup_uid, pod.facts.full_name)
    return [
        pod if owners[pod.cgroup_uid] == pod.facts.full_name else replace(pod, cgroup_uid=pod.facts.uid)
        for pod in pods
    ]


def resolve_address_conflicts(
    pods: Iterable[KubePod],
    *,
    node_addresses: frozenset[str] = frozenset(),
    confirmed: Mapping[str, PodUid] | None = None,
) -> tuple[KubePod, ...]:
    """Give each address to its `confirmed` owner, or else prefer a running and newer pod. The others get a finding.

    No pod may claim one of the node's own addresses, `node_addresses`.
    """
    listed = tuple(pods)
    if _has_no_conflict(listed, node_addresses):
        return listed
    owners: dict[str, KubePod] = {}
    for pod in sorted(listed, key=_ownership_rank, reverse=True):
        for address in () if pod.facts.host_network else pod.facts.addresses:
            if address not in owners or (confirmed and confirmed.get(address) == pod.facts.uid):
                owners[address] = pod
    return tuple(_without_lost_addresses(pod, owners, node_addresses) for pod in listed)


def _has_no_conflict(pods: tuple[KubePod, ...], node_addresses: frozenset[str]) -> bool:
    """Return whether there is no conflict, which is the usual case and cheap to check."""
    seen = set(node_addresses)
    count = len(seen)
    for pod in pods:
        if not pod.facts.host_network:
            seen.update(pod.facts.addresses)
            count += len(pod.facts.addresses)
    return len(seen) == count


def _ownership_rank(pod: KubePod) -> tuple[bool, bool, str, PodUid]:
    """Return a sort key that puts the preferred owner of an address last."""
    return (pod.is_running, not pod.is_terminating, pod.created, pod.facts.uid)


def _without_lost_addresses(
    pod: KubePod, owners: dict[str, KubePod], node_addresses: frozenset[str]
) -> KubePod:
    facts = pod.facts
    if facts.host_network:
        return pod
    kept = tuple(
        address for address in facts.addresses if owners[address] is pod and address not in node_addresses
    )
    if kept == facts.addresses:
        return pod
    findings = [
        _conflict_finding(pod, address, owners[address], node_addresses)
        for address in facts.addresses
        if address not in kept
    ]
    return replace(pod, facts=replace(facts, addresses=kept, findings=(*facts.findings, *findings)))


def _conflict_finding(pod: KubePod, address: str, owner: KubePod, node_addresses: frozenset[str]) -> Finding:
    if address in node_addresses:
        return warning(
            "address-of-node",
            pod.facts.subject,
            f"{address} is an address of this node; it is ignored because it would match the node's own traffic",
            hint="find out why the pod's status lists it",
        )
    return warning(
        "address-conflict",
        pod.facts.subject,
        f"{address} is also claimed by {owner.facts.full_name}, which takes precedence",
        hint="delete the outdated pod, or wait until it is gone",
    )


def _with_kubelet_status(pod: KubePod, from_kubelet: KubePod) -> KubePod:
    """Update the API server's pod with the kubelet's addresses and phase."""
    addresses = from_kubelet.facts.addresses or pod.facts.addresses
    if addresses == pod.facts.addresses and from_kubelet.is_running == pod.is_running:
        return pod
    return replace(pod, facts=replace(pod.facts, addresses=addresses), is_running=from_kubelet.is_running)

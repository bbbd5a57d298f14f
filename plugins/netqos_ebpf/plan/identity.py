"""Decide which addresses and cgroups identify each workload's packets."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from netqos.backend.identity import Claims, depth_finding, is_matched_by_address, pending, subject_of
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, warning
from netqos_ebpf.kernel.values import CRITICAL_SLOT
from netqos_ebpf.plan.objects import AddressKey, CgroupKey, Layout

MAX_CGROUP_DEPTH: Final = 10


def identifiable(desired: DesiredState, findings: list[Finding]) -> list[DesiredPod]:
    """Return the workloads that have valid addresses of their own or a cgroup v2, and report the others.

    A returned workload without addresses is identified by its cgroup. On a conflict the first owner keeps its key.
    """
    claims = Claims(findings)
    identifiable_pods = []
    for number in {number for _path, number in desired.critical_cgroups}:
        claims.claim(number, "the critical services", "")
    for pod in desired.pods:
        if is_matched_by_address(pod):
            if addresses := claims.addresses(pod):
                identifiable_pods.append(
                    pod if addresses == pod.addresses else replace(pod, addresses=addresses)
                )
        elif problem := _cgroup_problem(pod):
            findings.append(problem)
        elif claims.claim(pod.cgroup_id, subject_of(pod), f"cgroup {pod.cgroup}"):
            identifiable_pods.append(replace(pod, addresses=()))
    return identifiable_pods


def add_lookups(desired: DesiredState, layout: Layout) -> None:
    """Map the critical cgroups, and the addresses or the cgroup of each workload that has a slot."""
    for path, number in desired.critical_cgroups:
        layout.add(CgroupKey(number), CRITICAL_SLOT, f"cgroup {path}")
    for slot, pod in layout.pods.items():
        for address in pod.addresses:
            layout.add(AddressKey(address), slot, subject_of(pod))
        if not pod.addresses and pod.cgroup_id is not None:
            layout.add(CgroupKey(pod.cgroup_id), slot, subject_of(pod))


def _cgroup_problem(pod: DesiredPod) -> Finding | None:
    if pod.cgroup is None or not pod.host_network:
        return pending(pod)
    if pod.cgroup_id is None:
        return warning(
            "not-enforced-cgroup",
            subject_of(pod),
            f"not enforced: the ebpf backend identifies sockets by cgroup v2, and {pod.cgroup} has none",
            hint="boot with systemd.unified_cgroup_hierarchy=1",
        )
    return depth_finding(subject_of(pod), pod.cgroup, MAX_CGROUP_DEPTH)

"""Decide which addresses and cgroups identify each workload's packets."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from typing import Final

from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, error, info, warning
from netqos.model.ids import canonical_address
from netqos_ebpf.kernel.values import CRITICAL_SLOT
from netqos_ebpf.plan.objects import AddressKey, CgroupKey, Layout, subject_of

MAX_CGROUP_DEPTH: Final = 10


def identifiable(desired: DesiredState, findings: list[Finding]) -> list[DesiredPod]:
    """Return the workloads that have valid addresses of their own or a cgroup v2, and report the others.

    A returned workload without addresses is identified by its cgroup. On a conflict the first owner keeps its key.
    """
    owners: dict[object, str] = {number: "the critical services" for _, number in desired.critical_cgroups}
    found = []
    for pod in desired.pods:
        if pod.addresses and not pod.host_network:
            valid = dict.fromkeys(_valid_addresses(pod, findings))
            addresses = tuple(one for one in valid if _claim(owners, one, pod, findings))
            if addresses:
                found.append(pod if addresses == pod.addresses else replace(pod, addresses=addresses))
        elif problem := _cgroup_problem(pod):
            findings.append(problem)
        elif _claim(owners, pod.cgroup_id, pod, findings):
            found.append(replace(pod, addresses=()))
    return found


def add_lookups(desired: DesiredState, layout: Layout) -> None:
    """Map the critical cgroups, and the addresses or the cgroup of each workload that has a slot."""
    for path, number in desired.critical_cgroups:
        layout.add(CgroupKey(number), CRITICAL_SLOT, f"cgroup {path}")
    for slot, pod in layout.pods.items():
        for address in pod.addresses:
            layout.add(AddressKey(address), slot, subject_of(pod))
        if not pod.addresses and pod.cgroup_id is not None:
            layout.add(CgroupKey(pod.cgroup_id), slot, subject_of(pod))


def _valid_addresses(pod: DesiredPod, findings: list[Finding]) -> Iterator[str]:
    for text in pod.addresses:
        if address := _parse(text):
            yield address
        else:
            findings.append(
                error(
                    "bad-address",
                    subject_of(pod),
                    f"{text[:48]!r} is not a valid workload address",
                    hint="correct the address in the pod or the workload's configuration",
                )
            )


@lru_cache(maxsize=4096)
def _parse(text: str) -> str:
    """Return the canonical form of an address, or an empty string if a workload cannot have it."""
    try:
        address = ipaddress.ip_address(canonical_address(text))
    except ValueError:
        return ""
    is_reserved = address.is_unspecified or address.is_multicast or address.is_loopback or "%" in text
    return "" if is_reserved else str(address)


def _claim(owners: dict[object, str], key: object, pod: DesiredPod, findings: list[Finding]) -> bool:
    if key not in owners:
        owners[key] = subject_of(pod)
        return True
    label = f"address {key}" if isinstance(key, str) else f"cgroup {pod.cgroup}"
    findings.append(
        error(
            "claimed-twice",
            subject_of(pod),
            f"{label} already belongs to {owners[key]}; its traffic is counted there",
            hint="give each address and cgroup to one workload only",
        )
    )
    return False


def _cgroup_problem(pod: DesiredPod) -> Finding | None:
    subject = subject_of(pod)
    if pod.cgroup is None:
        return info(
            "pending", subject, "pod has no IP address or cgroup v2 yet; its traffic is not classified"
        )
    if pod.cgroup_id is None:
        return warning(
            "not-enforced-cgroup",
            subject,
            f"not enforced: the ebpf backend identifies sockets by cgroup v2, and {pod.cgroup} has none",
            hint="boot with systemd.unified_cgroup_hierarchy=1, or use the tc backend",
        )
    depth = sum(map(bool, pod.cgroup.split("/")))
    if not 1 <= depth <= MAX_CGROUP_DEPTH:
        message = f"not enforced: cgroup {pod.cgroup} is at depth {depth}; allowed: 1 to {MAX_CGROUP_DEPTH}"
        return warning("not-enforced-cgroup", subject, message)
    return None

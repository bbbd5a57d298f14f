"""Decide which cgroups stay in the critical class."""

from __future__ import annotations

from collections.abc import Iterable

from netqos.model.ids import DISTRIBUTION_UNITS, RUNTIME_UNITS, CgroupPath
from netqos.model.inputs import NodeFacts, PodFacts


def critical_cgroups(node: NodeFacts, pods: Iterable[PodFacts]) -> tuple[tuple[CgroupPath, int], ...]:
    """Return the node's critical cgroups, except a container runtime's that a workload names.

    That workload puts image pulls in a level. sshd, the kubelet and netqosd cannot be moved: the node needs them.
    """
    named = {pod.cgroup_id for pod in pods if not pod.namespace}
    return tuple(
        (path, number)
        for path, number in sorted(node.critical_cgroups)
        if number not in named or not is_runtime(path)
    )


def is_runtime(path: CgroupPath) -> bool:
    """Check for the unit of a container runtime that has no kubelet in it."""
    return path.rpartition("/")[2] in RUNTIME_UNITS


def has_runtime(path: CgroupPath) -> bool:
    """Check for a unit that contains a container runtime, with or without a kubelet."""
    return path.rpartition("/")[2] in {*RUNTIME_UNITS, *DISTRIBUTION_UNITS}

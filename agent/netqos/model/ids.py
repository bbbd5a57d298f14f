"""Identifiers of pods, interfaces and cgroups, and the canonical form of IP addresses."""

from __future__ import annotations

import ipaddress
from typing import Final, NewType

PodUid = NewType("PodUid", str)
"""A Kubernetes pod UID, or `workload:NAME` for a workload of the configuration file."""

IfName = NewType("IfName", str)
"""A network interface name, at most 15 bytes."""

CgroupPath = NewType("CgroupPath", str)
"""A cgroup below the hierarchy's mount point, with a leading slash: `/system.slice/nginx.service`."""

WORKLOAD_PREFIX = "workload:"

RUNTIME_UNITS: Final = (
    *("containerd.service", "crio.service", "docker.service", "cri-docker.service"),
    "snap.microk8s.daemon-containerd.service",
)
"""The systemd units that run a container runtime and no kubelet."""

DISTRIBUTION_UNITS: Final = (
    *("k3s.service", "k3s-agent.service", "rke2-server.service", "rke2-agent.service"),
    *("k0scontroller.service", "k0sworker.service"),
)
"""The systemd units that run both, and perhaps a control plane."""


def canonical_address(text: str) -> str:
    """Return the canonical form of an IP address, with IPv4-mapped addresses as IPv4. Other text is unchanged."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return text
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return str(mapped or address)


def workload_uid(name: str) -> PodUid:
    """Return the UID of a workload from the configuration file."""
    return PodUid(WORKLOAD_PREFIX + name)

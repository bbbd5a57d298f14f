"""Which of the host's connections share a bound for their receive windows."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from netqos.model.ids import PodUid
from netqos.model.windows import Group

UNSHAPED_UID: Final = PodUid("host:unshaped")
"""The receiver of the host's downloads that no backend shapes. No pod or workload has this UID."""

ANY_CGROUP: Final = 0
"""Stands for the cgroups that are not listed, and for all sockets under cgroup v1."""


class Service(enum.IntEnum):
    """What a connection's ports say about it: `enum service` of bpf/windows/host.h."""

    OTHER = 0
    PULL = 1
    """Its remote port is one of `netqos.model.host_ingress.PULL_PORTS`."""
    CONTROL = 2
    """It has a port of etcd, the API server or the kubelet at either end, or the node has accepted it for SSH."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostReceivers:
    """The receivers among the host's sockets, each with its group.

    `owners` gives a connection's receiver by cgroup id and service, or None to leave it alone. The deepest listed
    cgroup around its socket counts.
    """

    groups: Mapping[PodUid, Group] = field(default_factory=dict)
    owners: Mapping[tuple[int, Service], PodUid | None] = field(default_factory=dict)

"""Which of the host's connections share a bound for their receive windows."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Final

from netqos.model.ids import PodUid

ANY_CGROUP: Final = 0
"""Stands for the cgroups that are not listed, and for all sockets under cgroup v1."""


class PortKind(enum.IntEnum):
    """What a connection's ports say about it: `enum port_kind` of bpf/windows/ports.h."""

    OTHER = 0
    PULL = 1
    """Its remote port is one of `netqos.model.host_ingress.PULL_PORTS`."""
    CONTROL = 2
    """It has a port of etcd, the API server or the kubelet at either end, or the node has accepted it for SSH."""


Owners = Mapping[tuple[int, PortKind], PodUid | None]
"""A connection's receiver by cgroup id and port kind, or None to leave it alone. The deepest listed cgroup counts."""

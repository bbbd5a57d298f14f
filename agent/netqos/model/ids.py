"""Identifiers with a meaning of their own.

Addresses as texts: one form for each, so that equal ones are equal texts.

Kinds of links, as the kernel names them.
"""

from __future__ import annotations

import ipaddress
from typing import Final, NewType


def plain(text: str) -> str:
    """The address in its shortest form, a v4 one that is written as v6 as v4; what is no address as it is."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return text
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return str(mapped or address)


PodUid = NewType("PodUid", str)
"""A Kubernetes pod UID, or `workload:NAME` for a workload of the configuration file."""

IfName = NewType("IfName", str)
"""A network interface by its name (at most 15 bytes)."""

CgroupPath = NewType("CgroupPath", str)
"""A cgroup below the hierarchy's mount point, with a leading slash: `/system.slice/nginx.service`."""

WORKLOAD_PREFIX = "workload:"


def workload_uid(name: str) -> PodUid:
    """The uid under which a workload of the configuration file is known."""
    return PodUid(WORKLOAD_PREFIX + name)


TUNNELS: Final = frozenset(
    {
        *("vxlan", "geneve", "bareudp", "gtp", "wireguard", "xfrm", "vti", "vti6", "ipip", "sit", "ip6tnl"),
        *("gre", "gretap", "erspan", "ip6gre", "ip6gretap", "ip6erspan"),
    }
)
"""Links that wrap packets into others for another node."""

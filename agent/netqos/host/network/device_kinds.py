"""Expand the patterns in `node.uplinks`, and recognise devices that a pattern or routing rule must not select."""

from __future__ import annotations

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase

from netqos.host.network.stacking import TUNNELS, carriers
from netqos.linux.links import IFF_LOOPBACK, IFF_UP, Link

_CNI_NAME = re.compile(
    r"cilium_.*|lxc.*|cali.*|antrea-.*|ovn-k8s-.*|ovn0|kube-.*|cni\d+|docker\d+|weave"
    r"|(veth|eni|azv|gke|vlan)[0-9a-f]{7,}"
)
"""A CNI's gateway devices and the host ends of pods' veth pairs. The kind alone does not identify them: the uplink of
a node that runs in a container is a veth too.
"""


def is_external(link: Link) -> bool:
    """Check that a device is neither loopback, dummy, IFB, a tunnel nor a CNI's own device."""
    if link.flags & IFF_LOOPBACK or link.kind in TUNNELS or link.kind in {"dummy", "ifb"}:
        return False
    return not link.kind or _CNI_NAME.fullmatch(link.name) is None


def is_pattern(name: str) -> bool:
    """Check for the wildcards `*`, `?` and `[`."""
    return any(wildcard in name for wildcard in "*?[")


def expand(pattern: str, links: Sequence[Link]) -> list[Link]:
    """Select the devices that match, are administratively up and lead outside, in name order.

    Where one match carries another (`eth0` and its VLAN `eth0.7`), only the carrier is selected.
    """
    known = {link.index: link for link in links}
    matches = {
        link.index: link
        for link in links
        if fnmatchcase(link.name, pattern) and link.flags & IFF_UP and is_external(link)
    }
    selected = (link for link in matches.values() if matches.keys().isdisjoint(carriers(link, known)))
    return sorted(selected, key=lambda link: link.name)

"""Recognise devices that a routing rule or a name pattern must not turn into uplinks. Pure."""

from __future__ import annotations

import re

from netqos.host.places import TUNNELS
from netqos.host.rtwire import IFF_LOOPBACK, Link

_CNI_NAME = re.compile(
    r"cilium_.*|lxc.*|cali.*|antrea-.*|ovn-k8s-.*|ovn0|kube-.*|cni\d+|docker\d+|weave"
    r"|(veth|eni|azv|gke|vlan)[0-9a-f]{7,}"
)
"""A CNI's gateway devices and the host ends of pods' veth pairs. The kind alone does not identify them: the uplink of
a node that runs in a container is a veth too.
"""


def leads_outside(link: Link) -> bool:
    """Check that a device is neither loopback, dummy, IFB, a tunnel nor a CNI's own device."""
    if link.flags & IFF_LOOPBACK or link.kind in TUNNELS or link.kind in {"dummy", "ifb"}:
        return False
    return not link.kind or _CNI_NAME.fullmatch(link.name) is None

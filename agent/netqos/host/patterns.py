"""Expand the shell patterns in `node.uplinks`, such as `eth*`. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase

from netqos.host.devicekinds import leads_outside
from netqos.host.places import carriers
from netqos.host.rtwire import IFF_UP, Link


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
        if fnmatchcase(link.name, pattern) and link.flags & IFF_UP and leads_outside(link)
    }
    selected = (link for link in matches.values() if matches.keys().isdisjoint(carriers(link, known)))
    return sorted(selected, key=lambda link: link.name)

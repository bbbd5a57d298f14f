"""Keys that identify kernel objects in the desired and the observed state.

Keys are named tuples because those hash and compare in C, and a plan for 500 workloads makes about 20,000 lookups.
The `tag` field keeps keys of different types from comparing equal.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from netqos.model.levels import Direction


class RootKey(NamedTuple):
    """The root qdisc of one device."""

    ifindex: int
    tag: str = "root"


class ClassKey(NamedTuple):
    """A class in a device's managed tree."""

    ifindex: int
    minor: int
    tag: str = "class"


class QueueKey(NamedTuple):
    """The leaf qdisc of a class."""

    ifindex: int
    minor: int
    tag: str = "queue"


class FilterKey(NamedTuple):
    """The filters at one preference in a managed tree. `minor` is the class they are attached to, 0 for the root."""

    ifindex: int
    preference: int
    minor: int = 0
    chain: int = 0
    tag: str = "filter"


class LinkKey(NamedTuple):
    """A device that the backend creates: the IFB."""

    ifindex: int
    tag: str = "link"


class RedirectKey(NamedTuple):
    """The clsact egress filter that redirects a device's packets to the IFB."""

    ifindex: int
    tag: str = "redirect"


class LimiterKey(NamedTuple):
    """The limiter for one direction of all the traffic of the workload behind a device."""

    ifindex: int
    direction: Direction
    tag: str = "limiter"


class ProgramKey(NamedTuple):
    """A BPF program on a device's clsact egress hook."""

    ifindex: int
    name: str
    tag: str = "program"


class TableKey(NamedTuple):
    """The nft table of this network namespace."""

    tag: str = "table"


class EdgeKey(NamedTuple):
    """The netdev table at the uplinks' edge, with all its contents."""

    tag: str = "edge"


class ElementMap(enum.Enum):
    """The maps that assign addresses and cgroups to workload classes.

    `direction` selects the tree that the classids belong to. `depth` is the cgroup depth, None for other maps. NC
    is not an nft map: it stands for the cgroup v1 directories whose `net_cls.classid` the backend manages.
    """

    direction: Direction
    depth: int | None

    TX4 = "tx4"
    TX6 = "tx6"
    RX4 = "rx4"
    RX6 = "rx6"
    RX_OTHER4 = "rx_other4"
    RX_OTHER6 = "rx_other6"
    CG1 = "cg1"
    CG2 = "cg2"
    CG3 = "cg3"
    CG4 = "cg4"
    CG5 = "cg5"
    CG6 = "cg6"
    NC = "nc"

    def __init__(self, name: str) -> None:
        """Derive direction and depth from the map's name."""
        self.direction = Direction.RX if name.startswith("rx") else Direction.TX
        self.depth = int(name[2:]) if name.startswith("cg") else None

    # Members are singletons, and Enum's own __hash__ costs a Python call per lookup.
    __hash__ = object.__hash__


ADDRESS_MAPS = {
    (Direction.TX, 4): ElementMap.TX4,
    (Direction.TX, 6): ElementMap.TX6,
    (Direction.RX, 4): ElementMap.RX4,
    (Direction.RX, 6): ElementMap.RX6,
}
"""The address maps by direction and IP version."""

OTHER_NIC_MAPS = {4: ElementMap.RX_OTHER4, 6: ElementMap.RX_OTHER6}
"""The destinations that are limited on the NICs that are no uplinks, by IP version."""

CGROUP_MAPS = {element_map.depth: element_map for element_map in ElementMap if element_map.depth is not None}


class ElementKey(NamedTuple):
    """A map element: an address, a cgroup's key (`netqos_tc.classifier.unnamed.cgroup_key`), or a net_cls path."""

    map: ElementMap
    value: str | int
    tag: str = "element"


class SetKey(NamedTuple):
    """A constant set used by workload rules. Its name is a digest of its values."""

    name: str
    tag: str = "set"


class RulesKey(NamedTuple):
    """A workload's rule chain for one direction and the verdict map element that jumps to it, by leaf minor."""

    direction: Direction
    minor: int
    tag: str = "rules"


Key = (
    LinkKey
    | RootKey
    | ClassKey
    | QueueKey
    | FilterKey
    | RedirectKey
    | LimiterKey
    | ProgramKey
    | TableKey
    | EdgeKey
    | ElementKey
    | SetKey
    | RulesKey
)


def chain_name(key: RulesKey) -> str:
    """Return the name of a workload's rule chain, such as `r1001tx`."""
    return f"r{key.minor:x}{key.direction.value}"

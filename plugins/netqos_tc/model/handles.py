"""Handles and names of the managed kernel objects. Other versions adopt them, so never change or reuse one.

A handle is `major << 16 | minor`. Each uplink has an egress tree with major 4e51, and the IFB has the ingress tree
with major 4e52. A minor means the same in both, so a workload has one minor for both directions.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from netqos.model.levels import Direction, Level, PerDirection

MAJOR: Final = 0x4E51
INGRESS_MAJOR: Final = 0x4E52
ROOT: Final = MAJOR << 16
RESERVED_MAJORS_MASK: Final = 0xFFFC0000
RESERVED_MAJORS: Final = 0x4E500000
"""A packet priority that equals this under `RESERVED_MAJORS_MASK` has a reserved major: 4e50 to 4e53, two of them
in use.
"""

IFB_INDEX: Final = 0x4E520000
"""The IFB's fixed ifindex, which lets a plan refer to the device before it exists.

It is far above the indexes that the kernel allocates and does not advance the kernel's counter (checked on 6.18).
"""

IFB_NAME: Final = "netqos-ifb"
MARK: Final = "netqos"
"""The IFB's alias."""

REDIRECT_PREFERENCE: Final = 0xFE52
"""The tc preference of the IFB redirect.

A redirected packet skips all later filters, so the redirect comes after automatic preferences (0xc000 and below)
and those of other agents (small numbers).
"""

REDIRECT_HANDLE: Final = 0x4E52
"""The handle of a redirect with a BPF classifier. Without one, the kernel would choose `tc.SHARED_HANDLE`."""

LIMITER_PREFERENCE: Final = 0xFE53
"""The preference of a limiter's redirect. u32 would list filters of one preference under both hooks of a clsact."""

LIMITER_ROOT: Final = 0x4E540000
"""The handle of the tbf that limits a workload's traffic within the node (`netqos_tc.plan.within_node`)."""

LIMITER_IFB_BASE: Final = 0x50000000
"""Added to the ifindex of a workload's device, it gives the ifindex of the IFB that limits the workload's egress."""

SAVE_CLASS: Final = "netqos_tc_save"
RESTORE_CLASS: Final = "netqos_tc_restore"
"""The programs that carry a packet's class through WireGuard (`netqos_tc.plan.tunnels`)."""

TOTAL: Final = 0x1
LEVELS: Final = {Level.L0: 0x10, Level.L1: 0x11, Level.L2: 0x12}
CONTROL: Final = 0xC
"""Leaf under the total for frames that bypass nftables (ARP, LLDP, LACP) and packets without a source address."""

DROP: Final = 0xD
"""Leaf beside the total that drops the packets above a packet rate or a policer's, while a workload has either."""

LOCAL: Final = 0xE
"""Unlimited leaf beside the total on the IFB, and HTB's default there, for traffic within the node."""

OTHER_NICS: Final = 0xF
OTHER_NIC_LEAVES: Final = range(0x200, 0xC00)
"""An unlimited class beside the total on the IFB, and below it the pods' limits for NICs that are no uplinks."""

SHARED_LIMITS: Final = range(0xC00, 0x1000)
"""The classes between a level and the pods of one namespace, whose ceilings are its shared limit."""

CRITICAL_THIN: Final = 0x10C
"""Leaf under L0 for the critical services' thin flows. In `HOST_THIN`, their connections would count as downloads."""

HOST_THIN: Final = 0x10D
"""Leaf under L0 for the host's other thin flows."""

CRITICAL: Final = 0x10E
"""Leaf under L0 for the services that keep the node reachable: sshd, kubelet, the container runtime, netqosd."""

HOST: Final = 0x10F
"""Leaf under L0 for all other traffic that the host sends."""

THIN_LEAVES: Final = {CRITICAL: CRITICAL_THIN, HOST: HOST_THIN}
HOST_LEAVES: Final = (*THIN_LEAVES, *THIN_LEAVES.values())

UNKNOWN: Final = 0x11F
"""Leaf under L1 for unclassified traffic. It is HTB's default on uplinks, which cannot be changed in place."""

FROM_OTHER_NIC: Final = RESERVED_MAJORS | UNKNOWN
"""The priority of an unshaped packet from a NIC that is no uplink. With 0, an overlay would make it the host's."""

DOWNLOADS: Final = {Level.L1: 0x11E, Level.L2: 0x12E}
"""The IFB's leaf for the host's downloads. Each level has its own minor, because HTB cannot move a class."""

FIXED_LEVELS: Final = {**dict.fromkeys(HOST_LEAVES, Level.L0), UNKNOWN: Level.L1} | {
    minor: level for level, minor in DOWNLOADS.items()
}
L0: Final = LEVELS[Level.L0]
INNER: Final = frozenset({TOTAL, *LEVELS.values()})

FIRST_POD: Final = 0x1000
LAST_POD: Final = 0xFFFE
TRANSIENT: Final = 0xFFFF
"""A class that exists only within one batch of writes (`netqos_tc.kernel.tc.htb.reset_leaf`)."""

PARENT_ROOT: Final = 0xFFFFFFFF
"""TC_H_ROOT: the parent of a root qdisc, and in dumps also of a top-level class."""

TABLE: Final = "netqos"
EDGE_TABLE: Final = "netqos_edge"
NFT_DEVICE_NAME: Final = re.compile(r"[A-Za-z0-9_.:@-]{1,15}")
"""The device names that can be quoted safely in an nft command."""

RULES_MAP: Final = "rules"
"""The verdict map from a workload's classid to its rule chain."""

SET_NAME: Final = "s[0-9a-f]{16}"
"""The pattern of the names of sets used by workload rules (`netqos_tc.classifier.matches`)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeKind:
    """Constants shared by all trees of one direction. `fixed` holds the minors that every such tree has."""

    direction: Direction
    major: int
    default_minor: int
    fixed: frozenset[int]

    @property
    def root(self) -> int:
        """The handle of the root qdisc."""
        return self.major << 16

    def class_id(self, minor: int) -> int:
        """Return the classid for a minor."""
        return self.root | minor


KINDS: Final = PerDirection(
    tx=TreeKind(
        direction=Direction.TX,
        major=MAJOR,
        default_minor=UNKNOWN,
        fixed=frozenset({*INNER, CONTROL, *HOST_LEAVES, UNKNOWN}),
    ),
    rx=TreeKind(
        direction=Direction.RX,
        major=INGRESS_MAJOR,
        default_minor=LOCAL,
        fixed=frozenset({*INNER, LOCAL, UNKNOWN}),
    ),
)
FIXED: Final = KINDS.tx.fixed | KINDS.rx.fixed


def kind_on(ifindex: int) -> TreeKind:
    """Return the kind of tree for a device: ingress on the IFB, egress on any other."""
    return KINDS.rx if ifindex == IFB_INDEX else KINDS.tx


def class_id(minor: int, ifindex: int = 0) -> int:
    """Return the classid for a minor on a device, by default on an uplink."""
    return kind_on(ifindex).class_id(minor)


def limiter_device(ifindex: int, direction: Direction) -> int:
    """Return the device whose root qdisc limits one direction of the workload behind `ifindex`."""
    return ifindex if direction is Direction.RX else LIMITER_IFB_BASE + ifindex


def limiter_ifb_name(ifindex: int) -> str:
    """Return the name of the IFB that limits the egress of the workload behind `ifindex`."""
    return f"{MARK}-{ifindex:x}"


def minor_of(handle: int) -> int:
    """Return the lower 16 bits of a handle."""
    return handle & 0xFFFF


def major_of(handle: int) -> int:
    """Return the upper 16 bits of a handle."""
    return handle >> 16


def is_pod_minor(minor: int) -> bool:
    """Check whether a minor is in the range allocated to workloads."""
    return FIRST_POD <= minor <= LAST_POD


def is_allocated(minor: int) -> bool:
    """Check whether a minor is in the range of workloads or in that of shared limits."""
    return is_pod_minor(minor) or minor in SHARED_LIMITS


def is_for_other_nics(minor: int) -> bool:
    """Check whether a minor is `OTHER_NICS` or one of its leaves."""
    return minor == OTHER_NICS or minor in OTHER_NIC_LEAVES


def text(handle: int) -> str:
    """Format a handle as tc does: `4e51:1001`, or `4e51:` for a qdisc."""
    major = handle >> 16
    minor = handle & 0xFFFF
    return f"{major:x}:{minor:x}" if minor else f"{major:x}:"

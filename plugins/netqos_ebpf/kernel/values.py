"""The values that the BPF programs are configured with and report. No I/O; bandwidths are bits per second."""

from __future__ import annotations

import enum
import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal

from netqos.backend.marks import Mark
from netqos.model.desired import Band
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.rules import IpMatch, Match

SLOTS: Final = 1024
"""A slot holds the settings, clocks and counters of one pod or one rule. A packet's tag has ten bits for it."""

UNKNOWN_SLOT: Final = 1
HOST_SLOT: Final = 2
CRITICAL_SLOT: Final = 3
CONTROL_SLOT: Final = 4
DOWNLOADS_SLOT: Final = 6
FIRST_SLOT: Final = 16
"""The first slot for pods and rules. Those below are built in."""

DOMAINS: Final = 8
"""A domain is one set of three levels in each direction, for an uplink or a pool of uplinks."""

MAX_RULES: Final = 64
"""For one slot and direction."""


class Mode(enum.Enum):
    """How a direction is enforced. OFF only counts, and HOLD is for ingress."""

    OFF = "off"
    EDT = "edt"
    HOLD = "hold"
    POLICE = "police"


class Program(enum.Enum):
    """A BPF program. The value is its name in the object file."""

    FROM_POD = "netqos_from_pod"
    TO_POD = "netqos_to_pod"
    FROM_WIRE = "netqos_from_wire"
    TO_WIRE = "netqos_to_wire"
    IN_POD = "netqos_in_pod"
    TO_SIBLING = "netqos_to_sibling"

    @property
    def hook(self) -> Literal["ingress", "egress"]:
        """The side of a device on which the program runs."""
        return "egress" if self in {Program.TO_POD, Program.TO_WIRE, Program.TO_SIBLING} else "ingress"


class Tunnel(enum.Enum):
    """What a device above an uplink does to packets. The values are those of `enum tunnel` in bpf/maps.h."""

    OVERLAY = 1
    """Adds headers. Packets are tagged again there, in case another program erased their tag."""
    WIREGUARD = 2
    """Encrypts. Packets are shaped there, and pass the uplink uncharged."""
    PROCESS = 3
    """Hands packets to a process. Limits apply there, and what the process sends is its own."""
    OTHER_NIC = 4
    """Is above no uplink, and has no programs. Only limits apply to what pods receive from it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """One direction of a domain. Without `levels` and `total_bps`, only limits apply.

    `horizon_ns` is the longest wait in a level; None selects a default for the mode and the total.
    """

    mode: Mode
    total_bps: int | None = None
    levels: PerLevel[Band] | None = None
    horizon_ns: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Uplink:
    """An uplink, or a tunnel above one, and its domains.

    With `has_flows`, its programs learn and look up the host's connections. With `has_siblings`, they look up the
    addresses of ipvlan and macvlan pods. With `has_pulls`, they look up the connections to the ports of image pulls,
    and no others count as the host's downloads. With `has_marks`, they write each slot's `mark`.
    """

    tx_domain: int = 0
    rx_domain: int = 0
    is_ethernet: bool = True
    tunnel: Tunnel | None = None
    has_flows: bool = False
    has_siblings: bool = False
    has_pulls: bool = False
    has_marks: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Slot:
    """The settings of a pod, or of a rule with its pod's slot as `parent` and its own `direction`.

    A rule is also subject to its parent's limit. Traffic within `minimum_bps` skips the queues of that limit and of
    the level. With `limits_local`, a pod's limits also cover its traffic with the node's other pods. With `by_flow`,
    the connections that it sends on are learned, and their ingress is shaped on the uplink. `owner` is free text of at
    most 64 bytes. Only a pod has a `packet_rate` and `burst_bytes`, which also cover its rules. All slots with
    one `shared_queue`, a number from 1 to below `SLOTS`, stay within `shared_bps` together. If a slot `is_overloading`,
    its ingress may wait for twice the horizon in mode HOLD. `mark` is the DSCP of its egress.
    """

    owner: str
    level: PerDirection[Level]
    limit_bps: PerDirection[int | None] = NO_LIMITS
    minimum_bps: PerDirection[int | None] = NO_LIMITS
    packet_rate: PerDirection[int | None] = NO_LIMITS
    burst_bytes: PerDirection[int | None] = NO_LIMITS
    parent: int = 0
    direction: Direction | None = None
    limits_local: bool = False
    by_flow: bool = False
    shared_bps: PerDirection[int | None] = NO_LIMITS
    shared_queue: int = 0
    is_overloading: bool = False
    mark: Mark | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Downloads:
    """The settings of the host's downloads. `is_overloading` is as in a `Slot`."""

    level: Level
    is_overloading: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class SlotRule:
    """A rule of a pod. Packets that satisfy all matches get `dscp`, and move to `slot` unless that is 0."""

    matches: tuple[Match, ...]
    slot: int = 0
    dscp: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Counters:
    """Traffic since a slot or domain was created. Packets are segments, and bytes include all their headers.

    `limit_hits` is kept apart from the others in the kernel, and comes from `Datapath.limit_hits`.
    """

    bytes: int = 0
    packets: int = 0
    drops: int = 0
    dropped_bytes: int = 0
    delayed: int = 0
    limit_hits: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Lending:
    """The rate that each level may use now, what it uses, its virtual queue, and the host's own ingress."""

    ceiling_bps: PerLevel[int]
    use_bps: PerLevel[int]
    backlog_ns: PerLevel[int]
    host_bps: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Attachment:
    """A managed program on a device. `is_current` is False if it belongs to another build or uses other maps.

    It `can_advance` if attaching it again would put it before a program or filter that now runs earlier.
    """

    ifindex: int
    program: Program
    kind: Literal["tcx", "clsact"]
    is_first: bool
    can_advance: bool
    is_current: bool
    program_id: int


def rules_digest(rules: Sequence[SlotRule]) -> str:
    """Return 32 hex digits that identify the rules, or an empty string for no rules."""
    described = [([_describe(match) for match in rule.matches], rule.slot, rule.dscp) for rule in rules]
    return hashlib.sha256(repr(described).encode()).hexdigest()[:32] if rules else ""


def _describe(match: Match) -> object:
    if isinstance(match, IpMatch):
        return match.networks
    return match.protocol and match.protocol.value, [
        (port_range.low, port_range.high) for port_range in match.ranges
    ]

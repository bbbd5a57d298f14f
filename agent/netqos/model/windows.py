"""What receive windows do on a node, and to each receiver's downloads."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from netqos.model.ids import PodUid
from netqos.model.levels import Level

REST_OF_HOST_UID: Final = PodUid("host:unshaped")
"""The receiver for the host's connections that the backend does not shape. No pod or workload has this UID."""


class Group(enum.IntEnum):
    """The receivers that share a lease and a due. The value is the key of `nq_settings` in bpf/windows/maps.h."""

    L0 = 0
    L1 = 1
    L2 = 2
    HOST = 3
    """The host's unshaped traffic."""
    UNBOUNDED = 4
    """The receivers that keep their windows for now. This group never gets a lease."""

    @classmethod
    def of(cls, level: Level) -> Group:
        """Return the group of the receivers that the backend shapes in this level."""
        return cls(level.value)

    @property
    def level(self) -> Level:
        """The level in which the group's traffic counts."""
        return Level.L0 if self >= Group.HOST else Level(self.value)


class GroupRates(NamedTuple):
    """The rates of `struct settings` in bpf/windows/maps.h, which `netqos.engine.windows.level_rates` estimates."""

    level_bps: int
    link_bps: int
    sure_bps: int = 0
    queue_part: float = 1
    """The group's part of the short queue that the windows allow for."""


class Treatment(enum.Enum):
    """Whether a download is bounded, or why it is left alone."""

    BOUNDED = "bounded"
    NO_SERVICE = "no-service"
    """No other receiver in the same or a higher level is active."""
    NOT_TCP = "not-tcp"
    UNKNOWN_SCALE = "unknown-scale"
    """The programs have missed the handshake, and have not read the socket."""
    TABLE_FULL = "table-full"
    OPTIONS = "options"
    """The connection has TCP-MD5, TCP-AO or MPTCP, or lacks SACK."""
    IGNORED = "ignored"
    """The sender has sent beyond its window."""
    STALLED = "stalled"
    HOST = "host"
    """The connections are the host's, which a setting leaves alone."""
    RULE = "rule"
    """An ingress rule moves some of the pod's traffic to another level."""
    UNSEEN = "unseen"
    """The programs are not on the pod's device, or the traffic does not pass them."""


COUNTED: Final = tuple(Treatment)[: list(Treatment).index(Treatment.HOST)]
"""The treatments that the programs count: `enum treatment` of bpf/windows/maps.h, in its order."""

Downloads = Mapping[Treatment, float]
"""A receiver's recent bytes from the uplinks, by their treatment."""


class State(enum.Enum):
    """Whether the node lowers windows."""

    ACTIVE = "active"
    STANDBY = "standby"
    """It will as soon as a download has another receiver beside it."""
    OFF = "off"
    """A setting, the mode or a missing total rules windows out."""
    UNAVAILABLE = "unavailable"
    """The kernel, the agent's rights or the backend rule them out."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WindowReport:
    """The node's state with its `reason`, and the receivers that have lately downloaded.

    While the state is active, the reason is empty unless some pods lack the programs.
    `problems` says why the windows of some or all pods cannot be lowered. With `can_adopt`, the programs can read
    the sockets of running connections. `receivers` has all whose downloads are measured, also the idle ones. With
    `only_l2`, a setting keeps the windows to the pods of L2.
    """

    state: State = State.STANDBY
    reason: str = "the agent is starting"
    problems: tuple[str, ...] = ()
    can_adopt: bool = False
    only_l2: bool = False
    receivers: frozenset[PodUid] = frozenset()
    pods: Mapping[PodUid, Downloads] = field(default_factory=dict)

    @property
    def bounded_share(self) -> float | None:
        """The part of the receivers' recent downloads that windows bound, or None without any."""
        total_bytes = sum(sum(downloads.values()) for downloads in self.pods.values())
        bounded_bytes = sum(downloads.get(Treatment.BOUNDED, 0) for downloads in self.pods.values())
        return bounded_bytes / total_bytes if total_bytes else None

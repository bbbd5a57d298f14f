"""A scenario: a node, its light services, and the bulk transfers of each phase."""

from __future__ import annotations

import enum
from dataclasses import dataclass

from netqos.model.levels import Direction, Level
from netqos.model.quantities import format_bandwidth
from testbed.namespaces.open_loop import Demand
from testbed.namespaces.rack_lines import Line

HOST = "host"
"""The name of the node's own traffic. Its downloads are in L1, and its egress is in L0."""


class Phase(enum.Enum):
    """The time before, during or after the temporary load. The steady load runs in all three."""

    BEFORE = "before"
    DURING = "during"
    AFTER = "after"


@dataclass(frozen=True, slots=True, kw_only=True)
class Transfer:
    """A pod, or the host, that moves as much as it can in one direction. `limit_bps` applies to that direction."""

    name: str
    direction: Direction
    level: Level = Level.L1
    flows: int = 1
    congestion: str = "cubic"
    has_gso: bool = True
    limit_bps: int | None = None
    is_under_shared_limit: bool = False

    def __str__(self) -> str:
        kind = "upload" if self.direction is Direction.TX else "download"
        parts = [f"{self.flows} {self.congestion} {kind}{'s' if self.flows > 1 else ''} in {self.level.name}"]
        if not self.has_gso:
            parts.append("no GSO")
        if self.limit_bps:
            parts.append(f"limit {format_bandwidth(self.limit_bps)}")
        if self.is_under_shared_limit:
            parts.append("under the shared limit")
        return f"{self.name}: {', '.join(parts)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """A light pod without a limit. Its client outside the node pauses for `gap_s` after each response."""

    name: str
    level: Level = Level.L1
    request_bytes: int
    response_bytes: int
    gap_s: float

    @property
    def peak_bps(self) -> float:
        """An upper bound of its rate in either direction, with the headers and an ACK for each segment."""
        size = max(self.request_bytes, self.response_bytes)
        return 8 * (size + 2 * 66 * (1 + size // 1448)) / self.gap_s

    def __str__(self) -> str:
        return (
            f"{self.name}: in {self.level.name}, answers {self.request_bytes} B "
            f"with {self.response_bytes} B every {1000 * self.gap_s:g} ms"
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class BusyService:
    """A pod without a limit whose requests, of mixed sizes, arrive at random times. The small ones are judged."""

    name: str = "busy"
    level: Level = Level.L1
    demand: Demand
    seed: int

    def __str__(self) -> str:
        rate = format_bandwidth(round(self.demand.rate_bps))
        return f"{self.name}: in {self.level.name}, {rate} of {self.demand.direction.pod_word}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """A node with the default policy. The total and the shared limit apply to each direction.

    The pods under the shared limit are all in one level and one namespace. Each of `own_services` runs in the pod
    of the steady upload whose name it has. A data centre's `line` replaces the usual one, whose queue holds 20 ms.
    """

    total_bps: int
    line: Line | None = None
    round_trip_ms: int = 0
    idle_pods: int = 0
    shared_limit_bps: int | None = None
    services: tuple[Service | BusyService, ...] = ()
    own_services: tuple[Service, ...] = ()
    steady: tuple[Transfer, ...] = ()
    temporary: tuple[Transfer, ...] = ()

    @property
    def all_services(self) -> tuple[Service | BusyService, ...]:
        """The light services, and those that run beside their own pod's uploads."""
        return self.services + self.own_services

    @property
    def transfers(self) -> tuple[Transfer, ...]:
        """The steady and the temporary transfers."""
        return self.steady + self.temporary

    @property
    def pods(self) -> tuple[Service | BusyService | Transfer, ...]:
        """The pods that have traffic in some phase."""
        return (*self.services, *(transfer for transfer in self.transfers if transfer.name != HOST))

    def active(self, phase: Phase) -> tuple[Transfer, ...]:
        """Return the transfers that run in a phase."""
        return self.transfers if phase is Phase.DURING else self.steady

    def __str__(self) -> str:
        path = self.line or f"round trip {self.round_trip_ms} ms"
        node = f"total {format_bandwidth(self.total_bps)}, {path}, {self.idle_pods} idle pods"
        if self.shared_limit_bps:
            node += f", shared limit {format_bandwidth(self.shared_limit_bps)}"
        groups = {
            "light": self.services,
            "own": self.own_services,
            "steady": self.steady,
            "temporary": self.temporary,
        }
        return "\n".join([node, *(f"  {kind} {pod}" for kind, pods in groups.items() for pod in pods)])

"""What runs on the node: a busy service in L1, and a job in the same direction."""

from __future__ import annotations

import enum
from dataclasses import dataclass

from netqos.model.levels import Direction, Level
from testbed.namespaces.open_loop import MEDIUM_BYTES, Demand
from testbed.namespaces.rack_lines import Line

_FAN_OUT = 16
_BURST_S = 0.04
_BURSTS_PER_SECOND = 6


class Work(enum.Enum):
    """What the service does. A gather fetches 16 answers of 32 kB at once."""

    SENDS = "sends"
    RECEIVES = "receives"
    GATHERS = "gathers"


class Neighbour(enum.Enum):
    """The kind of job.

    A steady job is four pods with eight connections in all. The same pods can fetch objects of 1 MB, 32 at a time.
    A bursty job is one pod that moves what the line carries in 40 ms, over 16 connections, about six times a second.
    """

    NONE = "alone"
    STEADY = "steady"
    FETCHING = "fetching"
    BURSTY = "bursty"


@dataclass(frozen=True, slots=True)
class Load:
    """A line, a service and its neighbour. `level`, `congestion` and `flows`, if not the usual number, are the job's.

    The `services` pods together use `percent` of the line. With `has_small_packets`, no sender's GSO packets have more
    than two segments, as if GRO hardly merged them. With `is_new_service`, the service starts with the first job.
    """

    line: Line
    work: Work
    neighbour: Neighbour = Neighbour.STEADY
    level: Level = Level.L1
    congestion: str = "cubic"
    flows: int | None = None
    percent: int = 10
    services: int = 1
    has_small_packets: bool = False
    is_new_service: bool = False

    @property
    def direction(self) -> Direction:
        """The direction of the service's data and of the job's."""
        return Direction.TX if self.work is Work.SENDS else Direction.RX

    @property
    def demand(self) -> Demand:
        """The requests to all service pods."""
        rate_bps = self.line.rate_bps * self.percent / 100
        if self.work is Work.GATHERS:
            return Demand(
                direction=self.direction, rate_bps=rate_bps, sizes={MEDIUM_BYTES: 1}, fan_out=_FAN_OUT
            )
        return Demand(direction=self.direction, rate_bps=rate_bps)

    @property
    def bursts(self) -> Demand:
        """The work of a bursty job."""
        burst_bits = self.line.rate_bps * _BURST_S
        return Demand(
            direction=self.direction,
            rate_bps=burst_bits * _BURSTS_PER_SECOND,
            sizes={round(burst_bits / 8 / _FAN_OUT): 1},
            fan_out=_FAN_OUT,
            congestion=self.congestion,
        )

    def __str__(self) -> str:
        service = f"{self.work.value} {self.percent}%"
        if self.services > 1:
            service += f" in {self.services} pods"
        if self.has_small_packets:
            service += " in small packets"
        if self.is_new_service:
            service += " from its start"
        job = self.neighbour.value
        if self.neighbour is not Neighbour.NONE:
            job += f" {self.congestion} {self.level.name}"
        if self.flows:
            job += f" with {self.flows} flows"
        return f"{self.line}, {service}, {job}"

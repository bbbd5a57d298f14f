"""The control loop's samples and decisions for each tick. Rates and ceilings are bits per second."""

from __future__ import annotations

from dataclasses import dataclass

from netqos.model.ids import IfName
from netqos.model.levels import Direction, PerLevel

ETHERNET_BYTES = 14
_TCP_HEADER_BYTES = 66
"""Ethernet, IPv4, and TCP with timestamps."""

DEVICE_WINDOW_S = 0.1
"""The shortest window over which device counters are compared with a shaping point's offered bytes.

Devices pass packets on in batches of a few hundred, so packets in flight would distort a shorter window.
"""


@dataclass(frozen=True, slots=True)
class Unit:
    """A shaping point: one direction of one device."""

    direction: Direction
    device: IfName


@dataclass(frozen=True, slots=True, kw_only=True)
class UnitSample:
    """The counters of one shaping point, read together at `taken_at_s` (monotonic seconds).

    `level_bytes` are cumulative from an arbitrary start. `backlogged` is set if any packets are queued;
    `level_backlogged` takes precedence if the backend provides it. `device_bytes` is the sum of the underlying
    devices' counters, or None if they were not read. `dropped` counts dropped packets.

    `offered_bytes` is set if only part of the devices' traffic passes the shaping point. It counts that part on
    arrival, including dropped and queued packets, with at least the devices' per-packet overhead. The loop then
    lowers the total to leave capacity for the rest (`netqos.engine.control.host_traffic`). A backend needs to read
    these two counters only once per `DEVICE_WINDOW_S`; in between it repeats `offered_bytes` and omits
    `device_bytes`.

    `arrived_bytes` counts the levels' ingress on arrival, including dropped and queued packets, with the same
    overhead as `level_bytes`. Only a `netqos.backend.Withholding` fast path sets it, and then in every sample.
    """

    unit: Unit
    taken_at_s: float
    level_bytes: PerLevel[int]
    backlogged: bool = False
    level_backlogged: PerLevel[bool] | None = None
    device_bytes: int | None = None
    offered_bytes: int | None = None
    dropped: int = 0
    arrived_bytes: int | None = None

    @property
    def has_backlog(self) -> bool:
        """Whether packets wait anywhere. A backend may report that for the unit, or only for each level."""
        return self.backlogged or any(self.level_backlogged or ())


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """The result of one tick for one shaping point. If `changed` is False, ceilings and `room_bps` are unchanged.

    `room_bps` is the capacity left for shaped traffic, or None if the total is fixed. `guarantees_bps` are the
    levels' guarantees within this point's share of a shared total, or None if it has its own total. `headroom_bps` is
    the part of `room_bps` that no level may borrow (`netqos.engine.control.headroom`).
    Only its start and end count as a change.
    """

    unit: Unit
    at_s: float
    elapsed_s: float
    rates_bps: PerLevel[int]
    backlogged: PerLevel[bool]
    contention: bool
    ceilings_bps: PerLevel[int]
    changed: bool
    room_bps: int | None = None
    guarantees_bps: PerLevel[int] | None = None
    headroom_bps: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Written:
    """The ceiling that a backend applied to a level. `reason` is shown if it differs from the loop's decision."""

    ceiling_bps: int
    reason: str


def counter_increase(before: int, now: int) -> int:
    """Return a counter's increase. One that has fallen belongs to a new object, which started at zero."""
    return now - before if now >= before else now


def wire_bytes(counted_bytes: int, packets: int, *, mtu: int) -> int:
    """Add the headers that a device's counter lacks if it counts a GSO packet once, as veth and virtio do.

    A total counts those of every segment: up to 4.6% more at an MTU of 1500.
    """
    payload_bytes = counted_bytes - packets * _TCP_HEADER_BYTES
    segments = payload_bytes // (mtu + ETHERNET_BYTES - _TCP_HEADER_BYTES)
    return counted_bytes + max(0, segments - packets) * _TCP_HEADER_BYTES

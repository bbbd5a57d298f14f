"""Combine a workload's bandwidth limit, packet rate and burst into the ceiling and cburst of its classes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos_tc.htb import params
from netqos_tc.htb.params import Shape


class Extras(NamedTuple):
    """A workload's packets per second and burst in one direction; 0 for none."""

    packet_rate: int = 0
    burst_bytes: int = 0

    @classmethod
    def of(cls, pod: DesiredPod, direction: Direction) -> Extras:
        """Return a workload's values."""
        return cls(pod.packet_rates[direction] or 0, pod.burst_bytes[direction] or 0)

    def apply(self, limit_bps: int | None, *, mtu: int) -> tuple[int | None, int]:
        """Return the workload's ceiling and burst.

        nftables counts a GSO packet once, so the ceiling holds bulk traffic to the packet rate in full frames. Where
        that is below the limit, a burst would only exceed the packet rate.
        """
        frames_bps = self.packet_rate * params.frame_bytes(mtu) * 8
        if frames_bps and (limit_bps is None or frames_bps < limit_bps):
            return frames_bps, 0
        return limit_bps, self.burst_bytes


NO_EXTRAS = Extras()


def limited_below_level(desired: DesiredState) -> Iterator[tuple[PodUid, Direction]]:
    """Yield each workload and direction whose ceiling is its own limit or packet rate, and not a class's above."""
    mtu = min((uplink.mtu for uplink in desired.uplinks), default=0)
    for direction in Direction:
        bands = desired.directions[direction].levels
        total_bps = desired.directions[direction].total_bps
        for pod in desired.pods:
            own_bps, _burst = Extras.of(pod, direction).apply(pod.limits_bps[direction], mtu=mtu)
            level_bps = bands[pod.level].ceiling_bps if bands else total_bps
            above_bps = min(filter(None, (level_bps, pod.shared_bps(direction))), default=None)
            if own_bps and (above_bps is None or own_bps < above_bps):
                yield pod.uid, direction


def with_burst(shape: Shape, burst_bytes: int) -> Shape:
    """Raise only the cburst: within its `burst`, a class sends without consulting its parents."""
    cbuffer = min(shape.cbuffer + params.burst_ticks(burst_bytes, shape.ceil), params.MAX_TICKS)
    return replace(shape, cbuffer=cbuffer) if burst_bytes else shape

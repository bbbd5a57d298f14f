"""Turn the counters of the uplinks and of the edge table into the byte counts of the control loop. No I/O.

The loop reserves capacity for the bytes that the uplinks received and that were not offered to the IFB.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from netqos.model.counter_rate import Count
from netqos_tc.kernel.received_bytes import ReceivedBytes

THIN_AVERAGE_S: Final = 2.0
"""The time over which the bytes of the host's thin connections are spread.

Every download starts as a thin connection, with a burst. Taken at once, those bursts would look like heavy unshaped
traffic, and the reserve for it would hold L0 far below its guarantee for seconds.
"""


class EdgeReading(NamedTuple):
    """Cumulative byte counts, read together.

    `mirred` and `forwarded` were redirected to the IFB by tc and by the edge table, and `accepted` were sent by the
    IFB's levels or wait there. `thin` passed the edge unshaped, and `seen` is all that reached it. `device` is
    what the uplinks' drivers have counted. `beside_total` is the part of the redirected bytes that crossed no uplink.
    """

    at_s: float
    mirred: int
    forwarded: int
    accepted: int
    thin: int
    device: int
    beside_total: int = 0
    seen: int = 0


class EdgeTotals:
    """`offered_bytes` and `device_bytes` as in `UnitSample`. They never fall, even if a kernel counter restarts."""

    def __init__(self, received: ReceivedBytes) -> None:
        """Start without a reading."""
        self.offered_bytes = self.device_bytes = 0
        self._received = received
        self._deferred_bytes = 0
        self._last: EdgeReading | None = None

    def add(self, now: EdgeReading, nics: Mapping[int, Count]) -> None:
        """Add the traffic since the last reading. `nics` is as in `ReceivedBytes.in_window`."""
        last = self._last or now
        self._last = now
        redirected = max(0, now.mirred - last.mirred) + max(0, now.forwarded - last.forwarded)
        redirected = max(0, redirected - max(0, now.beside_total - last.beside_total))
        # nftables counts one set of headers for a GRO packet. HTB counts them all, but not the packets that it drops.
        offered = max(redirected, now.accepted - last.accepted)
        self.offered_bytes += offered
        received = self._received.in_window(
            last.at_s,
            now.at_s,
            own_bytes=max(offered, now.seen - last.seen),
            counted_bytes=max(0, now.device - last.device),
            nics=nics,
        )
        thin = min(received, max(0, now.thin - last.thin))
        released = round((self._deferred_bytes + thin) * min(1.0, (now.at_s - last.at_s) / THIN_AVERAGE_S))
        self._deferred_bytes += thin - released
        self.device_bytes += received - thin + released

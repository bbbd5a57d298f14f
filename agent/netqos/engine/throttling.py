"""Count the time for which each pod is held back by its own limit.

The time between two readings counts if the pod moved at least `FULL_FRACTION` of its limit and had packets delayed
or dropped. The first condition excludes a pod that waits only because its level is short of bandwidth.

That misses a pod that waits in short bursts, or for its packet rate. Its *waiting* time is estimated from the packets
that its own limits held.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from netqos.model.ids import PodUid
from netqos.model.levels import Direction

FULL_FRACTION = 0.9

WINDOW_S = 60.0
"""The period of a pod's throttled share."""

MIN_WAITING_S = 0.01
"""A shorter wait between two readings is ignored."""

Key = tuple[PodUid, Direction]


class PodReading(NamedTuple):
    """A limited pod's counters in one direction. `held` grows whenever packets are delayed or dropped.

    `limit_hits` counts only those that the pod's own limits held. Either `limit_bps` or `packet_rate` can be 0.
    A pod that `competes` is one of the busiest in a full level. It would wait without its limits too.
    """

    limit_bps: int
    sent_bytes: int
    held: int
    has_backlog: bool
    packet_rate: int = 0
    sent_packets: int = 0
    limit_hits: int = 0
    competes: bool = False


@dataclass(frozen=True, slots=True)
class Throttled:
    """A pod's throttled time in one direction: in total, and as (start, end) of the periods in the last window."""

    since_s: float
    total_s: float = 0.0
    periods: tuple[tuple[float, float], ...] = ()

    def share(self, now_s: float) -> float:
        """Return the throttled share of the window that ends now, or of the shorter time since the first reading."""
        from_s = max(self.since_s, now_s - WINDOW_S)
        seconds = sum(max(0.0, end_s - max(start_s, from_s)) for start_s, end_s in self.periods)
        return seconds / (now_s - from_s) if seconds else 0.0

    def extended(self, start_s: float, end_s: float) -> Throttled:
        """Add a throttled period, and forget those before the window."""
        recent = tuple(one for one in self.periods if one[1] > end_s - WINDOW_S)
        return replace(self, total_s=self.total_s + end_s - start_s, periods=(*recent, (start_s, end_s)))


@dataclass(frozen=True, slots=True, kw_only=True)
class Throttling:
    """The last readings, taken at `at_s`, and the results. At `held_s`, a limited pod last had packets held."""

    at_s: float = 0.0
    held_s: float = float("-inf")
    readings: Mapping[Key, PodReading] = field(default_factory=dict)
    pods: Mapping[Key, Throttled] = field(default_factory=dict)
    waiting: Mapping[Key, Throttled] = field(default_factory=dict)

    def share(self, key: Key) -> float | None:
        """Return a pod's throttled share, or None if it has no limit or no counters."""
        has_limit = key in self.readings and self.readings[key].limit_bps
        return self.pods[key].share(self.at_s) if has_limit else None

    def waiting_share(self, key: Key) -> float | None:
        """Return the share in which a pod waited for its own limits, or None if it has none or no counters."""
        return self.waiting[key].share(self.at_s) if key in self.waiting else None


def step(
    state: Throttling, readings: Mapping[Key, PodReading], existing: frozenset[PodUid], at_s: float
) -> Throttling:
    """Add the readings of the limited pods. A pod keeps its total while it exists, also without a limit."""
    pods = {key: throttled for key, throttled in state.pods.items() if key[0] in existing}
    waiting = {key: state.waiting.get(key) or Throttled(at_s) for key in readings}
    held_s, elapsed_s = state.held_s, at_s - state.at_s
    for key, now in readings.items():
        if now.limit_bps and key not in pods:
            pods[key] = Throttled(at_s)
        before = state.readings.get(key)
        if before is None or not (now.held > before.held or now.has_backlog):
            continue
        held_s = at_s
        if 0 < FULL_FRACTION * now.limit_bps * elapsed_s <= 8 * (now.sent_bytes - before.sent_bytes):
            pods[key] = pods[key].extended(state.at_s, at_s)
        if (waiting_s := _waiting_s(before, now, elapsed_s)) >= MIN_WAITING_S:
            waiting[key] = waiting[key].extended(at_s - waiting_s, at_s)
    return Throttling(at_s=at_s, held_s=held_s, readings=readings, pods=pods, waiting=waiting)


def _waiting_s(before: PodReading, now: PodReading, elapsed_s: float) -> float:
    """Return the time that the held part of the pod's traffic takes at its limits."""
    sent_bytes, packets = now.sent_bytes - before.sent_bytes, now.sent_packets - before.sent_packets
    busy_s = max(
        8 * sent_bytes / now.limit_bps if now.limit_bps else 0.0,
        packets / now.packet_rate if now.packet_rate else 0.0,
    )
    if packets <= 0 or (now.competes and busy_s < FULL_FRACTION * elapsed_s):
        return 0.0
    return min(elapsed_s, busy_s * min(1.0, (now.limit_hits - before.limit_hits) / packets))

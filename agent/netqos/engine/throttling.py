"""Count the time for which each pod is held back by its own limit.

The time between two readings counts if the pod moved at least `FULL_FRACTION` of its limit and had packets delayed
or dropped. The first condition excludes a pod that waits only because its level is short of bandwidth.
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

Key = tuple[PodUid, Direction]


class PodReading(NamedTuple):
    """A limited pod's counters in one direction. `held` grows whenever packets are delayed or dropped."""

    limit_bps: int
    sent_bytes: int
    held: int
    has_backlog: bool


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

    def share(self, key: Key) -> float | None:
        """Return a pod's throttled share, or None if it has no limit or no counters."""
        return self.pods[key].share(self.at_s) if key in self.readings else None


def step(
    state: Throttling, readings: Mapping[Key, PodReading], existing: frozenset[PodUid], at_s: float
) -> Throttling:
    """Add the readings of the limited pods. A pod keeps its total while it exists, also without a limit."""
    pods = {key: one for key, one in state.pods.items() if key[0] in existing}
    held_s = state.held_s
    for key, now in readings.items():
        if key not in pods:
            pods[key] = Throttled(at_s)
        before = state.readings.get(key)
        if before is not None and (now.held > before.held or now.has_backlog):
            held_s = at_s
            if 8 * (now.sent_bytes - before.sent_bytes) >= FULL_FRACTION * now.limit_bps * (
                at_s - state.at_s
            ):
                pods[key] = pods[key].extended(state.at_s, at_s)
    return Throttling(at_s=at_s, held_s=held_s, readings=readings, pods=pods)

"""Add up the time for which each pod was held back: over the last minute, and since its start."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from netqos.engine.usage.record import Cause, Interval, Key, Use
from netqos.model.ids import PodUid
from netqos.model.levels import Direction

WINDOW_S: Final = 60.0

NOW_S: Final = 3.0
"""The present cause is the main one of this long, because a single reading can find a busy pod's queue empty."""


class _Wait(NamedTuple):
    start_s: float
    end_s: float
    use: Use


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """The latest interval, the start of each measured pod's counters, and its waits within `WINDOW_S`.

    `held_s` and `at_limit_s` are the totals of the pods that were ever held, by cause and at their own limit.
    """

    latest: Interval = field(default_factory=Interval)
    since_s: Mapping[Key, float] = field(default_factory=dict)
    waits: Mapping[Key, tuple[_Wait, ...]] = field(default_factory=dict)
    held_s: Mapping[tuple[Key, Cause], float] = field(default_factory=dict)
    at_limit_s: Mapping[Key, float] = field(default_factory=dict)

    def share(self, key: Key, *causes: Cause, window_s: float = WINDOW_S) -> float | None:
        """Return the share of the window in which these causes held a pod, or None if it is not measured."""
        return self._share(key, lambda use: use.cause in causes, window_s)

    def at_limit_share(self, key: Key) -> float | None:
        """Return the same for the time in which a pod was held while it moved as much as its limit allows."""
        return self._share(key, lambda use: use.is_at_limit, WINDOW_S)

    def shares(self, key: Key, window_s: float = WINDOW_S) -> dict[Cause, float]:
        """Return the share of each cause that held a pod."""
        causes = Cause if key in self.waits else ()
        return {cause: share for cause in causes if (share := self.share(key, cause, window_s=window_s))}

    def cause(self, key: Key) -> Cause | None:
        """Return what holds a pod now. A pod that was last seen to wait at quite another rate has been released."""
        shares = self.shares(key, NOW_S)
        if shares and (last := self.waits[key][-1].use).is_bulk:
            now = self.latest.uses[key[1]].get(key[0], last)
            if not now.is_bulk and not last.rate_bps / 2 < now.rate_bps < 2 * last.rate_bps:
                return None
        return max(shares, key=shares.__getitem__, default=None)

    def _share(self, key: Key, counts: Callable[[Use], bool], window_s: float) -> float | None:
        if key not in self.since_s:
            return None
        from_s = max(self.since_s[key], self.latest.end_s - window_s)
        waits = (wait for wait in self.waits.get(key, ()) if wait.end_s > from_s and counts(wait.use))
        seconds = sum(wait.use.held * (wait.end_s - max(wait.start_s, from_s)) for wait in waits)
        return min(1.0, seconds / (self.latest.end_s - from_s))


def step(state: History, interval: Interval, existing: Set[PodUid]) -> History:
    """Add an interval. A pod keeps its totals while it exists, also without counters."""
    since_s = {
        key: at_s for key, at_s in state.since_s.items() if key[0] in existing and interval.uses[key[1]]
    }
    waits = {
        key: recent
        for key, earlier in state.waits.items()
        if (recent := tuple(wait for wait in earlier if wait.end_s > interval.end_s - WINDOW_S))
    }
    held_s = {(key, cause): seconds for (key, cause), seconds in state.held_s.items() if key[0] in existing}
    at_limit_s = {key: seconds for key, seconds in state.at_limit_s.items() if key[0] in existing}
    for direction in Direction:
        for uid, use in interval.uses[direction].items():
            key = uid, direction
            since_s.setdefault(key, interval.start_s)
            if use.held and use.cause:
                waits[key] = (*waits.get(key, ()), _Wait(interval.start_s, interval.end_s, use))
                held_s[key, use.cause] = held_s.get((key, use.cause), 0) + use.held * interval.seconds
                if use.is_at_limit:
                    at_limit_s[key] = at_limit_s.get(key, 0) + interval.seconds
    return History(latest=interval, since_s=since_s, waits=waits, held_s=held_s, at_limit_s=at_limit_s)

"""Read the limited pods' counters for `netqos.engine.throttling`, outside the control loop.

A reading costs in proportion to the node's pods. So it is taken every second only while some limited pod has had
packets delayed or dropped within the last minute. A node without limits is never read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace

from netqos.backend import LeafCounters
from netqos.engine import throttling
from netqos.engine.throttling import Key, PodReading, Throttling
from netqos.host.clock import Clock
from netqos.model.composed import Composition, PodView
from netqos.model.ids import PodUid

INTERVAL_S = 1.0
QUIET_PODS_PER_S = 50
"""A quiet node waits one second for this many pods, which keeps its cost the same at any size."""

Counters = Mapping[PodUid, tuple[LeafCounters, ...]]
ReadCounters = Callable[[], Awaitable[Counters]]


class ThrottleMonitor:
    """Keeps `state` up to date."""

    def __init__(self, clock: Clock) -> None:
        """Start without a reading."""
        self.state = Throttling()
        self._clock = clock
        self._last: tuple[Sequence[PodView], Counters] = ((), {})

    async def run(self, get_composition: Callable[[], Composition | None], counters: ReadCounters) -> None:
        """Read until cancelled."""
        pods: Sequence[PodView] = ()
        while True:
            await asyncio.sleep(self.interval_s(len(pods)))
            composition = get_composition()
            pods = composition.pods if composition is not None else ()
            await self.check(pods, counters)

    def interval_s(self, pod_count: int) -> float:
        """Return the time until the next reading."""
        is_quiet = self.state.at_s - self.state.held_s > throttling.WINDOW_S
        return max(INTERVAL_S, pod_count / QUIET_PODS_PER_S) if is_quiet else INTERVAL_S

    async def check(self, pods: Sequence[PodView], counters: ReadCounters) -> None:
        """Take one reading."""
        limited = [pod for pod in pods if pod.limits.tx.bps or pod.limits.rx.bps]
        leaves = await counters() if limited else {}
        at_s = self._clock.monotonic()
        last, self._last = self._last, (pods, leaves)
        if last == self._last:  # an idle node
            self.state = replace(self.state, at_s=at_s)
            return
        readings: dict[Key, PodReading] = {}
        for pod in limited:
            for leaf in leaves.get(pod.uid, ()):
                if limit_bps := pod.limits[leaf.direction].bps:
                    key = pod.uid, leaf.direction
                    _, sent_bytes, held, has_backlog = readings.get(key, (0, 0, 0, False))
                    readings[key] = PodReading(
                        limit_bps,
                        sent_bytes + leaf.sent_bytes,
                        held + leaf.delays + leaf.drops,
                        has_backlog or leaf.backlog_bytes > 0,
                    )
        self.state = throttling.step(self.state, readings, frozenset(pod.uid for pod in pods), at_s)

"""Read the limited pods' counters for `netqos.engine.throttling`, outside the control loop.

A reading costs in proportion to the node's pods. So it is taken every second only while some limited pod has had
packets delayed or dropped within the last minute. A node without limits is never read.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from netqos.engine import throttling
from netqos.engine.bystanders import Receiver, in_full_levels
from netqos.engine.throttling import Key, PodReading, Throttling
from netqos.model.composed import PodView
from netqos.model.desired import NOTHING, DesiredState
from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.status.reading import Reading

INTERVAL_S = 1.0
QUIET_PODS_PER_S = 50
"""A quiet node waits one second for this many pods, which keeps its cost the same at any size."""

_MAX_AGE_S = 0.15
_DIRECTIONS = tuple(Direction)


class ThrottleMonitor(Monitor):
    """Keeps `state` up to date."""

    def reset(self) -> None:
        """Forget the throttled times."""
        self.state = Throttling()
        self._pods: Sequence[PodView] = ()
        self._last = Reading(at_s=0.0, leaves={})

    def interval_s(self, pod_count: int) -> float:
        """Return the time until the next reading."""
        is_quiet = self.state.at_s - self.state.held_s > throttling.WINDOW_S
        return max(INTERVAL_S, pod_count / QUIET_PODS_PER_S) if is_quiet else INTERVAL_S

    async def check(self, sources: Sources) -> float:
        """Take one reading."""
        composition = sources.reconciler.enforced_composition
        pods = composition.pods if composition is not None else ()
        if not any(_is_limited(pod, direction) for pod in pods for direction in _DIRECTIONS):
            self.add(pods, Reading(at_s=sources.clock.monotonic(), leaves={}))
        elif reading := await sources.counters.get(_MAX_AGE_S):
            self.add(pods, reading, composition.desired if composition is not None else NOTHING)
        return self.interval_s(len(pods))

    def add(self, pods: Sequence[PodView], reading: Reading, desired: DesiredState = NOTHING) -> None:
        """Add the interval since the last reading."""
        if reading.epoch != self._last.epoch:
            self.state = replace(self.state, readings={})
        elif pods == self._pods and reading.leaves == self._last.leaves:  # an idle node
            self.state = replace(self.state, at_s=reading.at_s)
            return
        competing = set(_competing(desired, self._last, reading))
        self._pods, self._last = pods, reading
        limited = {
            (pod.uid, direction): PodReading(
                limit_bps=pod.limits[direction].bps or 0,
                sent_bytes=sums.sent_bytes,
                held=sums.delays + sums.drops,
                has_backlog=sums.backlog_bytes > 0,
                packet_rate=pod.packet_rates[direction].value or 0,
                sent_packets=sums.sent_packets,
                limit_hits=sums.limit_hits,
                competes=(pod.uid, direction) in competing,
            )
            for pod in pods
            for direction in _DIRECTIONS
            if _is_limited(pod, direction) and (sums := reading.of(pod.uid, direction))
        }
        self.state = throttling.step(self.state, limited, frozenset(pod.uid for pod in pods), reading.at_s)


def _competing(desired: DesiredState, before: Reading, now: Reading) -> Iterator[Key]:
    """Yield the busiest pods of each full level. The rule for bulk receivers holds for senders too."""
    moved, elapsed_s = now.since(before), now.at_s - before.at_s
    for direction in _DIRECTIONS:
        if (bands := desired.directions[direction].levels) and elapsed_s > 0:
            active = {
                pod.uid: Receiver(pod.level, 8 * sums.sent_bytes / elapsed_s)
                for pod in desired.pods
                if (sums := moved.get((pod.uid, direction))) and sums.sent_bytes
            }
            yield from ((uid, direction) for uid in in_full_levels(active, bands))


def _is_limited(pod: PodView, direction: Direction) -> bool:
    return bool(pod.limits[direction].bps or pod.packet_rates[direction].value)

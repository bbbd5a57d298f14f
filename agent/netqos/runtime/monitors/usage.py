"""Read the pods' counters about once a second for `netqos.engine.usage`, in both modes."""

from __future__ import annotations

import math
import random
from collections.abc import Mapping, Set
from typing import Final

from netqos.engine.usage import crowding, heavy, history, observation, record
from netqos.engine.usage.crowding import Crowd
from netqos.engine.usage.full_time import User
from netqos.engine.usage.heavy import HeavyReceivers
from netqos.engine.usage.history import History
from netqos.engine.usage.observation import Moved, Observation
from netqos.engine.usage.past_pods import PastPods, PodBytes
from netqos.engine.usage.peaks import Peaks
from netqos.engine.usage.record import Cause, Interval, Key, Link, PodCounters
from netqos.engine.usage.shares import Leaf
from netqos.host.network.pod_traffic import DeviceReading
from netqos.model.composed import Composition
from netqos.model.desired import DesiredPod
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.weights import NO_WEIGHTS
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.link_bytes import LinkBytes
from netqos.status.rates.means import RateLog
from netqos.status.rates.reading import Reading, increases

SPAN_S: Final = 1.0
JITTER: Final = 0.15
"""Pauses vary by this fraction. A fixed rhythm could cut every burst of a periodic sender in half."""

PODS_PER_S, OBSERVED_PODS_PER_S = 110, 250
"""While no limit holds a pod, larger nodes are read less often, so that the cost stays that of this many pods."""

_MAX_READ_S: Final = 0.25
"""The time of a reading that took longer is too uncertain for a peak."""

_MAX_AGE_S: Final = 0.1


class UsageMonitor(Monitor):
    """Keeps `history`, `heavy`, `peaks` and `observation` up to date.

    The peaks outlast a change of the mode, and `link_bytes` also a reset.
    """

    _last: Reading | None
    _is_observing: bool

    def __init__(self, rates: RateLog) -> None:
        """`rates` has the levels' means, and gets their bytes while the agent observes."""
        super().__init__()
        self._rates = rates
        self.link_bytes = LinkBytes()
        self.covered_by_windows: Set[PodUid] = frozenset()
        """The receivers whose downloads `WindowMonitor` bounds."""
        self.weights = NO_WEIGHTS
        """The pods' weights, as `WeightMonitor` has last applied them."""

    def reset(self) -> None:
        """Forget all intervals."""
        self.peaks = Peaks()
        self._start_mode(is_observing=False)
        self._is_long_pause = False
        self._due_s = -math.inf

    async def check(self, sources: Sources) -> float:
        """Take a reading, unless another monitor has asked for one meanwhile."""
        if sources.clock.monotonic() + _MAX_AGE_S >= self._due_s:
            await self.refresh(sources, 0)
        pause_s = self._due_s - sources.clock.monotonic()
        return pause_s if pause_s > 0 else SPAN_S

    async def refresh(self, sources: Sources, max_age_s: float) -> None:
        """End the current interval if it has lasted for `max_age_s`."""
        last = self._last
        if last is not None and sources.clock.monotonic() - last.at_s < max_age_s:
            return
        reading = await sources.counters.get(_MAX_AGE_S, with_devices=bool(self.link_bytes.new_pods))
        composition = sources.reconciler.composition
        if reading is None or composition is None or last is not self._last:
            return
        moved = reading.since(last) if last is not None else {}
        if last is not None and reading.at_s > last.at_s:
            self.link_bytes.add(sources, last, reading, moved)
        if sources.reconciler.mode.is_observing != self._is_observing:
            self._start_mode(is_observing=not self._is_observing)
        elif last is not None and reading.at_s > last.at_s:
            links = (
                self._observe(composition, last.devices, reading.devices)
                if self._is_observing and last.devices and reading.devices
                else {direction: self._link(sources, direction) for direction in Direction}
            )
            self._add(composition, last, reading, links, moved=moved)
        self._full_bytes = self._rates.full_ingress_bytes()
        self._last, self._due_s = reading, reading.at_s + self._pause_s(len(reading.leaves))

    def new_full_bytes(self) -> PerLevel[int]:
        """Return what each level has received on a full link in the current interval."""
        return PerLevel(*map(int.__sub__, self._rates.full_ingress_bytes(), self._full_bytes))

    def leaves_of(self, pod: DesiredPod, direction: Direction) -> list[Leaf]:
        """Return the traffic of each of a pod's leaves in the latest interval."""
        if self._latest_readings is None:
            return []
        start, end = self._latest_readings
        leaves = []
        for leaf in end.leaves.get(pod.uid, ()):
            if moved := increases(start.leaves, {pod.uid: (leaf,)}).get((pod.uid, direction)):
                rate_bps = 8 * moved.sent_bytes / (end.at_s - start.at_s)
                level = pod.level if leaf.level is None else leaf.level
                leaves.append(Leaf(level, leaf.rule, leaf.has_own_share, rate_bps, moved))
        return leaves

    def history_in(self, *, is_observing: bool) -> History:
        """Return the history, unless it is still that of the other mode."""
        return self.history if is_observing == self._is_observing else History()

    def _start_mode(self, *, is_observing: bool) -> None:
        self.history = History()
        self.heavy = HeavyReceivers()
        self._full_bytes = PerLevel(0, 0, 0)
        self.observation = Observation()
        self.observed_bps: dict[Direction, dict[User, float]] = {direction: {} for direction in Direction}
        """The rates of the link's users in the last observed interval."""
        self.findings = ()
        self._is_observing = is_observing
        self._last = None
        self._latest_readings: tuple[Reading, Reading] | None = None
        self.held_by_windows: set[PodUid] = set()
        """The pods that `WindowMonitor` has reported in the current interval."""
        self._past_pods = PerDirection(tx=PastPods[PodUid](), rx=PastPods[PodUid]())
        self._crowds: dict[Direction, Crowd | None] = dict.fromkeys(Direction)

    def _pause_s(self, pod_count: int) -> float:
        """Every second pause stays short, or it would flatten the peaks."""
        is_limited = any(waits[-1].use.cause is not Cause.LEVEL for waits in self.history.waits.values())
        self._is_long_pause = not self._is_long_pause and (self._is_observing or not is_limited)
        pods_per_s = OBSERVED_PODS_PER_S if self._is_observing else PODS_PER_S
        pause_s = max(SPAN_S, 2 * pod_count / pods_per_s - SPAN_S) if self._is_long_pause else SPAN_S
        return pause_s * random.uniform(1 - JITTER, 1 + JITTER)  # noqa: S311 no secret

    def _add(
        self,
        composition: Composition,
        last: Reading,
        now: Reading,
        links: Mapping[Direction, Link],
        *,
        moved: Mapping[Key, PodCounters],
    ) -> None:
        desired = composition.desired
        self._latest_readings = last, now
        ingress = links[Direction.RX]._replace(held_by_windows=frozenset(self.held_by_windows))
        links = {**links, Direction.RX: ingress}
        self.held_by_windows.clear()
        tx, rx = (
            record.uses(desired, direction, moved, now.at_s - last.at_s, link=links[direction])
            for direction in Direction
        )
        interval = Interval(start_s=last.at_s, end_s=now.at_s, uses=PerDirection(tx=tx, rx=rx))
        self.history = history.step(
            self.history, interval, {DOWNLOADS_UID, *(pod.uid for pod in desired.pods)}
        )
        total_bps = desired.directions.rx.total_bps
        if total_bps and not self._is_observing:
            full_bps = self.new_full_bytes().map(lambda count: 8 * count / interval.seconds)
            self.heavy = heavy.step(
                self.heavy,
                now.at_s,
                heavy.find(rx, full_bps=full_bps, total_bps=total_bps, bands=desired.directions.rx.levels),
            )
        self.peaks.add(interval, has_exact_end=now.took_s <= _MAX_READ_S)
        for direction, crowd in self._crowds.items():
            self._crowds[direction] = crowding.step(
                crowd, desired, direction, interval, link=links[direction]
            )
        self.findings = tuple(crowd.finding for crowd in self._crowds.values() if crowd and crowd.finding)

    def _link(self, sources: Sources, direction: Direction) -> Link:
        decisions = [context.decision for context in sources.decisions(direction)]
        if not any(decision.contention for decision in decisions):
            return Link(weights=self.weights[direction])
        means = [self._rates.around(decision).rates_bps for decision in decisions]
        level_bps = PerLevel(*map(sum, zip(*means, strict=True)))
        return Link(is_full=True, level_bps=level_bps, weights=self.weights[direction])

    def _observe(
        self, composition: Composition, last: DeviceReading, now: DeviceReading
    ) -> dict[Direction, Link]:
        moved = PerDirection(tx=self._moved(last, now, Direction.TX), rx=self._moved(last, now, Direction.RX))
        earlier = self.observation
        links = {}
        self.observation = observation.step(
            earlier, composition.desired, moved, now.at_s - last.at_s, baseline_bps=composition.baseline_bps
        )
        for direction in Direction:
            old = earlier.links[direction]
            new = self.observation.links[direction]
            links[direction] = Link(new.full_s > old.full_s, new.rates_bps, observed_bps=sum(new.rates_bps))
            user_bytes = observation.user_bytes(composition.desired, direction, moved[direction])
            self.observed_bps[direction] = {
                user: 8 * count / (now.at_s - last.at_s) for user, count in user_bytes.items()
            }
            for level in Level:
                self._rates.add_bytes(direction, level, new.sent_bytes[level] - old.sent_bytes[level])
        return links

    def _moved(self, last: DeviceReading, now: DeviceReading, direction: Direction) -> Moved:
        moved = moved_between(last, now, direction)
        interval = PodBytes(last.at_s, now.at_s, moved.pods or {})
        past_pods = self._past_pods[direction].add(interval, now.slow_rates.get(direction))
        return moved._replace(past_pods=past_pods)


def moved_between(before: DeviceReading, now: DeviceReading, direction: Direction) -> Moved:
    """Return the bytes of the uplinks and of the pods between two readings."""
    is_egress = direction is Direction.TX
    # The host's end of a pod's link receives what the pod sends.
    pods = {uid: now.since(before.traffic, own, is_sent=not is_egress)[0] for uid, own in now.devices.items()}
    return Moved(
        uplinks={index: now.since(before.traffic, (index,), is_sent=is_egress)[0] for index in now.uplinks},
        pods=pods if is_egress or not now.hides_ingress else None,
    )

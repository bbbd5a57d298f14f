"""Sample the uplinks' counters at random times for `netqos.engine.usage.short_intervals`, while the agent observes."""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from netqos.engine.usage import full_time, observation, short_intervals
from netqos.engine.usage.full_time import User
from netqos.engine.usage.observation import SHORT_INTERVAL_S
from netqos.engine.usage.short_intervals import HALF_FULL_FRACTION, Estimate, Sample
from netqos.linux.network.links import LinkTraffic
from netqos.model.desired import DesiredState
from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.usage import UsageMonitor, moved_between

_PAUSE_RANGE_S: Final = (0.25, 0.75)
"""Five minutes then have almost 600 samples, so a share of 20% has a standard error of under 2 points."""

_IDLE_PAUSE_S: Final = 2.0
_IDLE_AFTER_S: Final = 120.0
"""Sampling goes on for this long on a quiet link, so that it meets the next burst of a periodic job."""

_HALF_S: Final = SHORT_INTERVAL_S / 2
_MAX_LATE_S: Final = 0.01
"""On busy CPUs, the agent often waits for a few time slices. That only lengthens an interval, to 40 ms at most."""

_MAX_WEIGHT_S: Final = 2.0
"""A sample also stands for the late ones before it, but for no longer than this."""

_PODS_PER_S: Final = 25
"""Two readings of a burst's users are a second apart for this many pods, which bounds their cost."""


class _Reading(NamedTuple):
    """The uplinks' counters at some moment between two monotonic times."""

    earliest_s: float
    traffic: Mapping[int, LinkTraffic]
    latest_s: float


class ShortIntervalMonitor(Monitor):
    """Keeps `estimates` up to date. It reads nothing while the link is idle."""

    def __init__(self, usage: UsageMonitor) -> None:
        """`usage` tells whether the link is idle."""
        super().__init__()
        self._usage = usage

    def reset(self) -> None:
        """Forget all samples."""
        self.estimates = dict.fromkeys(Direction, Estimate())
        self._counted_until_s: dict[Direction, float] = {}
        self._sample_due_s: float | None = None
        self._users_due_s = -math.inf

    async def check(self, sources: Sources) -> float:
        """Take the sample that is due, and draw the time of the next."""
        composition = sources.reconciler.composition
        if composition is None or not sources.reconciler.mode.is_observing:
            self.reset()
            return _IDLE_PAUSE_S
        desired = composition.desired
        links = self._usage.observation.links
        with_total = [direction for direction in Direction if desired.directions[direction].total_bps]
        for direction in with_total:
            estimate = self.estimates[direction]
            minutes = full_time.under_total(estimate.minutes, desired.directions[direction].uncut_total_bps)
            self.estimates[direction] = replace(estimate, minutes=minutes)
        busy = [direction for direction in with_total if links[direction].idle_s < _IDLE_AFTER_S]
        if busy and self._sample_due_s is not None:
            await self._sample(sources, desired, busy, self._sample_due_s)
        now_s = sources.clock.monotonic()
        for direction in set(with_total).difference(busy):
            seconds = self._take_uncounted_s(direction, now_s)
            self.estimates[direction] = short_intervals.with_idle_time(self.estimates[direction], seconds)
        if not busy:
            self._sample_due_s = None
            return _IDLE_PAUSE_S
        pause_s = random.uniform(*_PAUSE_RANGE_S)  # noqa: S311 no secret
        self._sample_due_s = now_s + pause_s
        return pause_s

    async def _sample(
        self, sources: Sources, desired: DesiredState, directions: Sequence[Direction], due_s: float
    ) -> None:
        readings = await _read_halves(sources, desired, due_s)
        if readings is None:
            for direction in directions:
                self.estimates[direction] = short_intervals.with_late_sample(self.estimates[direction])
            return
        samples = {direction: _sample_of(desired, direction, readings) for direction in directions}
        full = [direction for direction, sample in samples.items() if sample.is_full]
        users = {}
        if full and due_s >= self._users_due_s:
            self._users_due_s = due_s + len(desired.pods) / _PODS_PER_S
            users = await _read_users(sources, desired, full)
        for direction, sample in samples.items():
            seconds = self._take_uncounted_s(direction, due_s)
            self.estimates[direction] = short_intervals.with_sample(
                self.estimates[direction], sample, seconds, users.get(direction, {})
            )

    def _take_uncounted_s(self, direction: Direction, now_s: float) -> float:
        seconds = now_s - self._counted_until_s.get(direction, now_s)
        self._counted_until_s[direction] = now_s
        return min(seconds, _MAX_WEIGHT_S)


async def _read_halves(sources: Sources, desired: DesiredState, due_s: float) -> list[_Reading] | None:
    """Read the uplinks at an interval's start, middle and end. Return None if a reading is late.

    A late start matters too: if the whole machine has stalled, its backlog arrives now.
    """
    indexes = [uplink.index for uplink in desired.uplinks if uplink.index > 0]
    readings: list[_Reading] = []
    for _ in range(3):
        if readings:
            due_s = readings[-1].earliest_s + _HALF_S
            await asyncio.sleep(due_s - sources.clock.monotonic())
        earliest_s = sources.clock.monotonic()
        traffic = await sources.counters.raw_links(indexes)
        latest_s = sources.clock.monotonic()
        if latest_s > due_s + _MAX_LATE_S:
            return None
        readings.append(_Reading(earliest_s, traffic, latest_s))
    return readings


def _sample_of(desired: DesiredState, direction: Direction, readings: Sequence[_Reading]) -> Sample:
    is_sent = direction is Direction.TX

    def load(before: _Reading, after: _Reading) -> float:
        uplink_bytes = {}
        for index in before.traffic.keys() & after.traffic.keys():
            earlier_bytes, _packets = before.traffic[index][is_sent]
            later_bytes, _packets = after.traffic[index][is_sent]
            uplink_bytes[index] = later_bytes - earlier_bytes
        # With the longest possible time, a slow read can only lower the load.
        return observation.load(desired, direction, uplink_bytes, after.latest_s - before.earliest_s) or 0

    start, middle, end = readings
    return Sample(load=load(start, end), quieter_half=min(load(start, middle), load(middle, end)))


async def _read_users(
    sources: Sources, desired: DesiredState, directions: Sequence[Direction]
) -> dict[Direction, dict[User, int]]:
    """Read all devices for another half interval, and return the users of each direction whose burst goes on.

    A second's means would blame a steady service for the short bursts of a job.
    """
    before = await sources.counters.devices()
    await asyncio.sleep(_HALF_S)
    after = await sources.counters.devices()
    if before is None or after is None:
        return {}
    users = {}
    for direction in directions:
        moved = moved_between(before, after, direction)
        load = observation.load(desired, direction, moved.uplinks, after.at_s - before.at_s)
        if load and load >= HALF_FULL_FRACTION:
            users[direction] = observation.user_bytes(desired, direction, moved)
    return users

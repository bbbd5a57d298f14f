"""Store each pod's counters from its last explain request, so that the next response can show the increase.

Clients are not distinguished: two that explain the same pod shorten each other's interval. The response states it.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final

from netqos.backend import LeafCounters
from netqos.model.ids import PodUid
from netqos.status.rates.reading import increase

MAX_PODS: Final = 256
"""The number of pods tracked. The least recently explained one is evicted."""


@dataclass(frozen=True, slots=True)
class CounterReading:
    """A pod's counters and the monotonic time at which they were read."""

    at_s: float
    counters: tuple[LeafCounters, ...]

    @classmethod
    def of(cls, at_s: float, counters: Iterable[LeafCounters]) -> CounterReading:
        """Create a reading without the `way` callbacks, which would keep the whole observed state alive."""
        return cls(at_s, tuple(replace(counter, way=None) for counter in counters))

    def find(self, now: LeafCounters) -> LeafCounters | None:
        """Return this reading's value of the counter `now`, or None if it was missing or has been reset since."""
        earlier = next((counter for counter in self.counters if counter.where == now.where), None)
        return earlier if earlier is not None and increase(earlier, now) is not None else None


class LastReadings:
    """The latest reading of each pod."""

    def __init__(self) -> None:
        """Start empty."""
        self._readings: OrderedDict[PodUid, CounterReading] = OrderedDict()

    def swap(self, uid: PodUid, reading: CounterReading) -> CounterReading | None:
        """Store a reading and return the previous one, if any."""
        previous = self._readings.pop(uid, None)
        self._readings[uid] = reading
        if len(self._readings) > MAX_PODS:
            self._readings.popitem(last=False)
        return previous

"""Make the uplinks' counters rise evenly, so that any two readings give a rate. No I/O.

A live counter stays as it is. A slow one (`netqos.model.counter_rate`) rises at the rate of its last period,
and so shows the traffic of one period ago. While that rate is unknown, it rises at the lowest possible one.
A bond rises with its members. A VLAN gets back the Ethernet headers that its received bytes lack.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from netqos.linux.network.links import LinkTraffic
from netqos.linux.network.topology import Device, members_by_bond
from netqos.model.counter_rate import Count, CounterRate, Rate, State
from netqos.model.levels import Direction
from netqos.model.traffic import ETHERNET_BYTES, counter_increase

PROOF_S: Final = 0.1
"""If a counter proves live this soon after a move without a rate, that move counts after all."""

_NOTHING: Final = Count(0, 0)


class _Key(NamedTuple):
    ifindex: int
    direction: Direction


class _Counter:
    """One direction of a link. `rise` is the traffic since the previous reading, or None if that is unknown.

    `withheld` is the increase at an unknown rate within `PROOF_S`, which counts only if the counter proves live.
    After that time, `least_rise` stands in for an unknown `rise`.
    """

    def __init__(self, at_s: float, count: Count) -> None:
        self.rate = CounterRate()
        self.evened = count
        self.rise: Count | None = _NOTHING
        self.least_rise = _NOTHING
        self.withheld = _NOTHING
        self._withheld_s = -math.inf
        self._count = count
        self._read_s = at_s

    def increase_to(self, count: Count) -> Count:
        return Count(*map(counter_increase, self._count, count))

    def add(self, at_s: float, count: Count, *, opposite_bytes: int) -> None:
        counted = self.increase_to(count)
        self.rate.add(at_s, count, opposite_bytes=opposite_bytes)
        seconds = at_s - self._read_s
        self.rise = self.rate.carried(counted, seconds)
        self._count = count
        self._read_s = at_s
        if not self.withheld.bytes or at_s - self._withheld_s > PROOF_S:
            self.withheld = _NOTHING
            self._withheld_s = at_s
        if self.rate.state is State.LIVE:
            self.rise = _sum((counted, self.withheld))
            self.withheld = _NOTHING
        elif self.rise is None or self.withheld.bytes:
            self.rise = None
            self.withheld = _sum((counted, self.withheld))
        self.least_rise = _NOTHING if self.withheld.bytes else self.rate.least_carried(seconds)


class EvenCounters:
    """Follows the links in `indexes`."""

    def __init__(self) -> None:
        """Follow no link yet."""
        self.indexes: frozenset[int] = frozenset()
        self._bonds: Mapping[int, tuple[int, ...]] = {}
        self._vlans: set[int] = set()
        self._counters: dict[_Key, _Counter] = {}

    def set_devices(self, devices: Mapping[int, Device]) -> None:
        """Note which of the node's devices are bonds, their members, and VLANs."""
        self._bonds = members_by_bond(devices)
        self._vlans = {index for index, device in devices.items() if device.kind == "vlan"}

    def follow(self, uplinks: Iterable[int]) -> None:
        """Follow these uplinks and the members of all bonds from the next reading on."""
        self.indexes = frozenset(uplinks).union(*self._bonds.values())

    def add(self, at_s: float, traffic: Mapping[int, LinkTraffic]) -> None:
        """Add a reading. A link that it lacks is forgotten."""
        earlier = self._counters
        self._counters = {}
        for index in self.indexes.intersection(traffic):
            received, sent = (Count(*count) for count in traffic[index])
            counts = {_Key(index, Direction.RX): received, _Key(index, Direction.TX): sent}
            self._counters |= {
                key: earlier.get(key) or _Counter(at_s, count) for key, count in counts.items()
            }
            increases = {key: self._counters[key].increase_to(count).bytes for key, count in counts.items()}
            for key, count in counts.items():
                self._counters[key].add(at_s, count, opposite_bytes=sum(increases.values()) - increases[key])
        for key, counter in self._counters.items():
            rise = _sum(source.rise or source.least_rise for source in self._sources(key))
            if key.ifindex in self._vlans and key.direction is Direction.RX:
                rise = Count(rise.bytes + ETHERNET_BYTES * rise.packets, rise.packets)
            counter.evened = _sum((counter.evened, rise))

    @property
    def traffic(self) -> dict[int, LinkTraffic]:
        """The evened counters."""
        counters = self._counters
        return {
            key.ifindex: (received.evened, counters[_Key(key.ifindex, Direction.TX)].evened)
            for key, received in counters.items()
            if key.direction is Direction.RX
        }

    @property
    def are_live(self) -> bool:
        """Whether all followed links have proved live."""
        return self.indexes <= {
            key.ifindex for key, counter in self._counters.items() if counter.rate.state is State.LIVE
        }

    @property
    def needs_polling(self) -> bool:
        """Whether a counter needs frequent readings."""
        return any(counter.rate.needs_polling for counter in self._counters.values())

    @property
    def awaits_proof(self) -> bool:
        """Whether a counter has just moved at an unknown rate. A few quick readings may prove it live."""
        return any(counter.withheld.bytes for counter in self._counters.values())

    def is_known(self, index: int, direction: Direction) -> bool:
        """Return whether a link's present rate is known."""
        sources = self._sources(_Key(index, direction))
        return bool(sources) and all(source.rise is not None for source in sources)

    def slow_rate(self, indexes: Iterable[int], direction: Direction) -> Rate | None:
        """Return the highest rate of these links' slow counters, or None if all show the present traffic."""
        sources = (source for index in indexes for source in self._sources(_Key(index, direction)))
        rates = (source.rate.between_moves() for source in sources if source.rate.state.may_lag)
        return max((rate for rate in rates if rate and rate.bps), key=lambda rate: rate.bps, default=None)

    def _sources(self, key: _Key) -> list[_Counter]:
        """Return the counters that give a link's rate: its own, unless it is a bond with a slow member."""
        keys = (_Key(index, key.direction) for index in self._bonds.get(key.ifindex, ()))
        members = [self._counters[member] for member in keys if member in self._counters]
        if any(member.rate.state.may_lag for member in members):
            return members
        return [self._counters[key]] if key in self._counters else []


def _sum(counts: Iterable[Count]) -> Count:
    return Count(*map(sum, zip(*counts, strict=True)))

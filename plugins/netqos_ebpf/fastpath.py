"""The control loop's access to the levels. The kernel lends, so the loop writes only the ingress headroom."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final

from netqos.errors import Retryable
from netqos.model.levels import Direction, PerLevel
from netqos.model.traffic import Unit, UnitSample, Written
from netqos_ebpf.handle import DatapathHandle

PACE_S: Final = 0.1
_HEADROOM_LIFETIME_S: Final = 2.0
_BACKLOG_NS: Final = 1_000_000
"""A level whose virtual queue is longer than one lending period counts as backlogged."""
_REASON: Final = "lent by the kernel every millisecond"
_IN_TRANSIT_BYTES: Final = 256 << 10  # as in bpf/lending.h


class HostBytes:
    """Turns the kernel's count of the host's unshaped ingress into one that never falls.

    The kernel's count falls briefly when packets in transit reach a pod, and for good when a slot is offered more than
    the uplink received, as when a bridge floods a packet. Only the former is made up for by later bytes.
    """

    def __init__(self) -> None:
        self._highest: int | None = None
        self._total = 0

    def update(self, count: int) -> int:
        """Take the kernel's count, and return the bytes since the first call."""
        highest = count if self._highest is None else self._highest
        self._total += max(count - highest, 0)
        self._highest = min(max(highest, count), count + _IN_TRANSIT_BYTES)
        return self._total


class LendingMonitor:
    """A `Rewriting` and `Withholding` fast path whose applied ceilings are those that the kernel computed."""

    lends = True

    def __init__(
        self,
        handle: DatapathHandle,
        domains: Mapping[Unit, int],
        monotonic: Callable[[], float],
        *,
        policed: Collection[Unit] = (),
    ) -> None:
        """`domains` gives the domain of each shaping point. Those in `policed` have no queue, and get no headroom."""
        self._handle = handle
        self._domains = dict(domains)
        self._monotonic = monotonic
        self._ceilings_bps: dict[Unit, PerLevel[int]] = {}
        self._host_bytes = {unit: HostBytes() for unit in domains if unit.direction is Direction.RX}
        self._headroom_bps = {unit: 0 for unit in self._host_bytes if unit not in policed}
        self._is_backlogged: dict[Unit, bool] = {}

    @property
    def units(self) -> tuple[Unit, ...]:
        """One shaping point for each direction of each domain with levels."""
        return tuple(self._domains)

    def pace_s(self, unit: Unit) -> float:
        """Return the interval of the samples. Only the headroom of busy ingress needs the loop's full speed."""
        is_busy = unit in self._headroom_bps and (self._headroom_bps[unit] or self._is_backlogged.get(unit))
        return 0.0 if is_busy else PACE_S

    def sample(self, units: Collection[Unit] | None = None) -> tuple[UnitSample, ...]:
        """Read the levels' counters and ceilings."""
        return tuple(self._sample(unit) for unit in self._domains if units is None or unit in units)

    def current_ceilings(self, unit: Unit) -> PerLevel[int] | None:
        """Return the ceilings of the last sample."""
        return self._ceilings_bps.get(unit)

    def current_room(self, unit: Unit) -> int | None:  # noqa: ARG002 - the kernel subtracts host traffic itself
        """Return None."""
        return None

    def adjust(self, unit: Unit, ceilings_bps: PerLevel[int], **_shares: object) -> int:  # noqa: ARG002
        """Write nothing."""
        return 0

    def withhold(self, unit: Unit, headroom_bps: int) -> int:
        """Write the headroom, or renew it before it expires, and return the number of writes."""
        if not headroom_bps and not self._headroom_bps[unit]:
            return 0
        with self._handle.opened() as datapath:
            datapath.set_headroom(self._domains[unit], headroom_bps, lifetime_s=_HEADROOM_LIFETIME_S)
        self._headroom_bps[unit] = headroom_bps
        return 1

    def written(self, unit: Unit) -> PerLevel[Written] | None:
        """Return the ceilings of the last sample."""
        ceilings = self._ceilings_bps.get(unit)
        return (
            None if ceilings is None else ceilings.map(lambda bps: Written(ceiling_bps=bps, reason=_REASON))
        )

    def close(self) -> None:
        """Do nothing: the backend owns the descriptors."""

    def _sample(self, unit: Unit) -> UnitSample:
        with self._handle.opened() as datapath:
            counters = datapath.level_counters(self._domains[unit], unit.direction)
            host = self._host_bytes.get(unit)
            host_bytes = host.update(datapath.host_ingress_bytes(self._domains[unit])) if host else None
            taken_at_s = self._monotonic()
            lending = datapath.lending(self._domains[unit], unit.direction)
        if lending is None:
            raise Retryable(f"the {unit.direction.pod_word} levels of {unit.device} are gone")
        self._ceilings_bps[unit] = lending.ceiling_bps
        backlogged = lending.backlog_ns.map(lambda backlog_ns: backlog_ns > _BACKLOG_NS)
        self._is_backlogged[unit] = any(backlogged)
        arrived_bytes = sum(level.bytes + level.dropped_bytes for level in counters)
        return UnitSample(
            unit=unit,
            taken_at_s=taken_at_s,
            level_bytes=counters.map(lambda level_counters: level_counters.bytes),
            backlogged=any(backlogged),
            level_backlogged=backlogged,
            # The loop uses only the difference of these two, which the kernel has already taken.
            device_bytes=host_bytes,
            offered_bytes=None if host_bytes is None else 0,
            dropped=sum(level.drops for level in counters),
            arrived_bytes=arrived_bytes if unit in self._headroom_bps else None,
        )

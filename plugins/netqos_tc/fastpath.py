"""The fast loop's grip on the trees: counters in (`gauge`), ceilings out, on one socket (`hotline`)."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Final

from netqos.linux import netlink
from netqos.model.levels import PerLevel
from netqos.model.quantities import bits_per_s, bytes_per_s
from netqos.model.traffic import Glance, Unit, UnitSample
from netqos_tc.kernel import tc
from netqos_tc.sampler import Ask, Gauge, Question, Shaped, open_line


class TcFastPath:
    """`netqos.backend.FastPath` on our trees."""

    def __init__(self, shaped: Sequence[Shaped], monotonic: Callable[[], float]) -> None:
        """Open the socket in the namespace of the calling thread; the kernel tells others by its `port` who wrote."""
        self._shaped = {one.unit: one for one in shaped}
        self._written = {one.unit: one.left for one in shaped}
        self._line = open_line()
        self._gauges = {one.unit: Gauge(self._line, one, monotonic) for one in shaped}
        self.port: Final[int] = self._line.getsockname()[0]

    @property
    def units(self) -> tuple[Unit, ...]:
        """One for each tree."""
        return tuple(self._shaped)

    @property
    def lends(self) -> bool:
        """HTB lends unused bandwidth at once."""
        return True

    def pace_s(self, unit: Unit) -> float:
        """A changed ceiling holds from the next packet on."""
        del unit
        return 0.0

    def glance(self, units: Collection[Unit]) -> tuple[Glance, ...]:
        """What the trees' totals have sent; on the IFB also what the devices have received, for the node as well."""
        return tuple([self._gauges[unit].glance() for unit in units])

    def sample(self, units: Collection[Unit] | None = None) -> tuple[UnitSample, ...]:
        """The counters of trees; `Retryable` when a tree or a device is gone, or others moved what is moved here."""
        samples: tuple[UnitSample, ...] = ()
        for unit in self._shaped if units is None else units:
            samples += (self._gauges[unit].sample(self._written[unit]),)
        return samples

    def current_ceilings(self, unit: Unit) -> PerLevel[int] | None:
        """The ceilings that the kernel has now, None for a unit that is not ours."""
        return self._gauges[unit].ceils().map(bits_per_s) if unit in self._gauges else None

    def current_room(self, unit: Unit) -> int | None:
        """The total, where it is moved, as it was written last."""
        shaped = self._shaped.get(unit)
        if shaped is None or not (shaped.steered.has_room or shaped.steered.parts > 1):
            return None
        return bits_per_s(self._written[unit].total.ceil)

    def adjust(
        self,
        unit: Unit,
        ceilings_bps: PerLevel[int],
        *,
        room_bps: int | None = None,
        guarantees_bps: PerLevel[int] | None = None,
    ) -> int:
        """Write the classes that change whole, with the bursts that belong to them; HTB does the rest."""
        shaped = self._shaped[unit]
        ceils = ceilings_bps.map(bytes_per_s)
        steered = shaped.steered
        if room_bps is not None and guarantees_bps is not None and steered.parts > 1:
            steered = steered.in_part(bytes_per_s(room_bps), guarantees_bps.map(bytes_per_s), ceils)
        elif room_bps is not None and steered.has_room:
            steered = steered.in_room(bytes_per_s(room_bps))
        wanted = steered.with_ceiling(ceils.l0)
        met = self._written[unit].classes
        requests = [
            replace(tc.make_class(shaped.ifindex, minor, spec, create=False), flags=netlink.ACK)
            for minor, spec in wanted.classes.items()
            if spec != met[minor]
        ]
        if requests:
            Question(self._line, *map(Ask, requests)).messages()
            self._written[unit] = wanted
        return len(requests)

    def close(self) -> None:
        """Close the socket; the ceilings stay."""
        self._line.close()

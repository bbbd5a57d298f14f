"""A fast path with given rates, and a policy for it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection

from netqos.engine.control.state import LoopPolicy
from netqos.model.ids import IfName
from netqos.model.levels import Direction, PerLevel
from netqos.model.traffic import Unit, UnitSample
from netqos.settings.values import LoopSettings
from netqos.testing import states
from netqos.testing.states import M

TX, RX = Unit(Direction.TX, IfName("up0")), Unit(Direction.RX, IfName("netqos-ifb"))
TOTAL_BPS = 1000 * M
LOOP = LoopSettings()
Rates = Callable[[float], PerLevel[int]]


def constant(l0: int = 0, l1: int = 0, l2: int = 0) -> Rates:
    return lambda _now_s: PerLevel(l0 * M, l1 * M, l2 * M)


class VirtualPath:
    """A fast path that integrates given rates over virtual time and counts the samples of each unit."""

    lends = True

    def __init__(self, rates: dict[Unit, Rates], *, paces: dict[Unit, float] | None = None) -> None:
        self.rates = rates
        self.now_s = 0.0
        self.samples: Counter[Unit] = Counter()
        self.sampled_units: list[set[Unit]] = []
        self._paces = paces or {}
        self._bits = {unit: [0.0, 0.0, 0.0] for unit in rates}

    @property
    def units(self) -> tuple[Unit, ...]:
        return tuple(self.rates)

    def advance_to(self, now_s: float) -> None:
        for unit, rates in self.rates.items():
            for place, bps in enumerate(rates(self.now_s)):
                self._bits[unit][place] += bps * (now_s - self.now_s)
        self.now_s = now_s

    def pace_s(self, unit: Unit) -> float:
        return self._paces.get(unit, 0.0)

    def sample(self, units: Collection[Unit] | None = None) -> tuple[UnitSample, ...]:
        requested = tuple(self.rates if units is None else units)
        self.samples.update(requested)
        self.sampled_units.append(set(requested))
        return tuple(map(self._sample, requested))

    def current_ceilings(self, unit: Unit) -> PerLevel[int] | None:
        return PerLevel(TOTAL_BPS, 800 * M, TOTAL_BPS)

    def current_room(self, unit: Unit) -> int | None:
        return None

    def adjust(
        self,
        unit: Unit,
        ceilings_bps: PerLevel[int],
        *,
        room_bps: int | None = None,
        guarantees_bps: PerLevel[int] | None = None,
    ) -> int:
        return 1

    def close(self) -> None:
        pass

    def _sample(self, unit: Unit) -> UnitSample:
        l0, l1, l2 = (int(bits / 8) for bits in self._bits[unit])
        return UnitSample(unit=unit, taken_at_s=self.now_s, level_bytes=PerLevel(l0, l1, l2))


def policy(*, is_shared: bool = False) -> LoopPolicy:
    levels = states.TX.levels
    assert levels is not None
    return LoopPolicy(total_bps=TOTAL_BPS, bands=levels, lends=True, headroom=0.0, is_shared=is_shared)

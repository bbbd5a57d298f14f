"""Run the capacity monitor on a fake clock."""

from __future__ import annotations

from collections.abc import Mapping

from netqos.backend import LeafCounters
from netqos.engine.capacity.limits import Limits
from netqos.engine.control.reasons import DecisionContext
from netqos.engine.control.state import LoopPolicy, UnitState
from netqos.model.composed import EMPTY_LAST_GOOD, Composition
from netqos.model.ids import IfName, PodUid
from netqos.model.levels import Direction, PerDirection, PerLevel
from netqos.model.traffic import Decision, Unit, UnitSample
from netqos.runtime.loop.capacity import CapacityMonitor
from netqos.settings.values import Settings
from netqos.sources.base import Cell, Wake
from netqos.testing import states
from netqos.testing.clock import FakeClock
from netqos.testing.states import M

UNIT = Unit(Direction.TX, IfName("up0"))
NODE = states.node((), uplinks=(states.uplink("up0", tx_bps=1000 * M, rx_bps=600 * M),))
COMPOSED = Composition(
    desired=NODE,
    total_sources=PerDirection(tx="file", rx="nic"),
    pods=(),
    findings=(),
    last_good=EMPTY_LAST_GOOD,
)
AUTO = Settings(follows=PerDirection(tx=True, rx=True))


async def no_counters() -> Mapping[PodUid, tuple[LeafCounters, ...]]:
    return {}


class Harness:
    """A capacity monitor on a fake clock."""

    def __init__(self, settings: Settings = AUTO, limits: Limits | None = None) -> None:
        self.clock, wake = FakeClock(), Wake()
        self.limits: Cell[Limits] = Cell(limits or {}, wake=wake)
        self.settings = Cell(settings, wake=wake)
        self.capacity = CapacityMonitor(
            limits=self.limits,
            settings=self.settings,
            clock=self.clock,
            counter=lambda: None,
            was_faster=lambda _direction: False,
        )

    async def pass_time(self, seconds: float, rates: PerLevel[int], *, waits: bool, headroom_bps=0) -> None:
        for _ in range(round(seconds * 2)):
            for _ in range(10):
                rates_bps = rates.map(lambda mbps: mbps * M)
                self.capacity.tick((ground(rates_bps, waits=waits, headroom_bps=headroom_bps),))
            self.clock.advance(0.5)
            await self.capacity.process_window(COMPOSED, no_counters)


def ground(rates_bps: PerLevel[int], *, waits: bool, headroom_bps=0) -> DecisionContext:
    levels = NODE.directions.tx.levels
    assert levels is not None
    sample = UnitSample(unit=UNIT, taken_at_s=0.0, level_bytes=PerLevel(0, 0, 0), backlogged=waits)
    decision = Decision(
        unit=UNIT,
        at_s=0.0,
        elapsed_s=0.05,
        rates_bps=rates_bps,
        backlogged=PerLevel(l0=False, l1=False, l2=False),
        contention=False,
        ceilings_bps=levels.map(lambda band: band.ceiling_bps),
        changed=False,
        headroom_bps=headroom_bps,
    )
    policy = LoopPolicy(total_bps=1000 * M, bands=levels, lends=True, headroom=0.0)
    return DecisionContext(decision, policy, UnitState(base=sample))

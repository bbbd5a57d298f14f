"""Pass the other monitors' readings to `enforced_link` and `steady_rate` of `netqos.engine.usage`."""

from __future__ import annotations

from typing import Final

from netqos.engine.sustained import Interval
from netqos.engine.usage import enforced_link, full_time, steady_rate
from netqos.engine.usage.enforced_link import Carried
from netqos.engine.usage.full_time import Minutes
from netqos.engine.usage.steady_rate import SteadyRate
from netqos.model.composed import Composition
from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.sustained import INTERVAL_S, SustainedMonitor, UplinkBytes
from netqos.runtime.monitors.usage import UsageMonitor
from netqos.status.rates.means import RateLog

_MOSTLY_HELD: Final = 0.8
"""If the pods that netqos holds back have this part of the traffic, their limits and ceilings explain its rate."""


class EnforcedLinkMonitor(Monitor):
    """Keeps each direction's full time in `minutes` while the agent enforces, and `steady_rates` in both modes.

    It needs no backend, so it also sees a link that none shapes.
    """

    def __init__(self, uplinks: SustainedMonitor, usage: UsageMonitor, rates: RateLog) -> None:
        """`usage` has the pods' rates, and `rates` those of the host and the headroom."""
        super().__init__()
        self._uplinks = uplinks
        self._usage = usage
        self._rates = rates

    def reset(self) -> None:
        """Forget all intervals."""
        self.minutes: dict[Direction, Minutes] = {}
        self.steady_rates: dict[Direction, SteadyRate] = {}
        self._added: UplinkBytes | None = None
        self._is_observing: bool | None = None

    async def check(self, sources: Sources) -> float:
        """Add the uplinks' latest interval, once."""
        composition = sources.reconciler.composition
        latest = self._uplinks.latest
        is_observing = sources.reconciler.mode.is_observing
        if composition is None or latest is None or is_observing != self._is_observing:
            self.reset()
            self._is_observing = is_observing
        elif latest is not self._added:
            self._added = latest
            for direction in Direction:
                self._add(composition, direction, self._carried(sources, latest, direction))
        return INTERVAL_S

    def _add(self, composition: Composition, direction: Direction, carried: Carried) -> None:
        judged = enforced_link.judge(composition.desired, direction, carried)
        if judged is None:
            self.minutes.pop(direction, None)
            self.steady_rates.pop(direction, None)
            return
        interval = Interval(carried.seconds, 8 * sum(carried.uplink_bytes.values()))
        held_bps = 0.0
        if not self._is_observing:
            minutes = full_time.under_total(
                self.minutes.get(direction, ()), composition.desired.directions[direction].uncut_total_bps
            )
            self.minutes[direction] = full_time.extended(minutes, judged)
            history = self._usage.history
            held_bps = sum(
                use.rate_bps for uid, use in carried.uses.items() if history.cause((uid, direction))
            )
        self.steady_rates[direction] = steady_rate.step(
            self.steady_rates.get(direction, SteadyRate()),
            interval,
            is_explained=judged.full_s > 0 or held_bps >= _MOSTLY_HELD * interval.bps,
            reached_bps=max((rate.bps for rate in self._uplinks.reached.get(direction, ())), default=0),
            baseline_bps=composition.baseline_bps,
        )

    def _carried(self, sources: Sources, latest: UplinkBytes, direction: Direction) -> Carried:
        means = [self._rates.around(context.decision) for context in sources.decisions(direction)]
        return Carried(
            seconds=latest.seconds,
            uplink_bytes=latest.moved[direction],
            uses=self._usage.history.latest.uses[direction],
            headroom_bps=sum(mean.headroom_bps for mean in means),
            l0_bps=sum(mean.rates_bps.l0 + mean.host_bps for mean in means),
        )

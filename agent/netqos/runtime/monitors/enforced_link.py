"""Pass the other monitors' readings to `netqos.engine.usage.enforced_link`, while the agent enforces."""

from __future__ import annotations

from netqos.engine.usage import enforced_link, full_time
from netqos.engine.usage.enforced_link import Carried
from netqos.engine.usage.full_time import Minutes
from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.sustained import INTERVAL_S, SustainedMonitor, UplinkBytes
from netqos.runtime.monitors.usage import UsageMonitor
from netqos.status.rates.means import RateLog


class EnforcedLinkMonitor(Monitor):
    """Keeps each direction's full time in `minutes`. It needs no backend, so it also sees a link that none shapes."""

    def __init__(self, uplinks: SustainedMonitor, usage: UsageMonitor, rates: RateLog) -> None:
        """`usage` has the pods' rates, and `rates` those of the host and the headroom."""
        super().__init__()
        self._uplinks = uplinks
        self._usage = usage
        self._rates = rates

    def reset(self) -> None:
        """Forget all intervals."""
        self.minutes: dict[Direction, Minutes] = {}
        self._added: UplinkBytes | None = None

    async def check(self, sources: Sources) -> float:
        """Add the uplinks' latest interval, once."""
        composition = sources.reconciler.composition
        latest = self._uplinks.latest
        if composition is None or latest is None or sources.reconciler.mode.is_observing:
            self.reset()
        elif latest is not self._added:
            self._added = latest
            for direction in Direction:
                interval = enforced_link.judge(
                    composition.desired, direction, self._carried(sources, latest, direction)
                )
                earlier = self.minutes.get(direction, ())
                self.minutes[direction] = full_time.extended(earlier, interval) if interval else ()
        return INTERVAL_S

    def _carried(self, sources: Sources, latest: UplinkBytes, direction: Direction) -> Carried:
        means = [self._rates.around(context.decision) for context in sources.decisions(direction)]
        return Carried(
            seconds=latest.seconds,
            uplink_bytes=latest.moved[direction],
            uses=self._usage.history.latest.uses[direction],
            headroom_bps=sum(mean.headroom_bps for mean in means),
            l0_bps=sum(mean.rates_bps.l0 + mean.host_bps for mean in means),
        )

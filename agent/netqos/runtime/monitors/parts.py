"""Keep the teams' parts of the full levels up to date, with `policy.shareBy: namespace`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from netqos.engine.usage import parts, record, team_loads
from netqos.engine.usage.parts import Capacity, Division
from netqos.model.desired import NO_PARTS, DesiredState
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.controls import Controls
from netqos.runtime.monitors.usage import UsageMonitor
from netqos.status.rates.means import RateLog

INTERVAL_S, QUIET_INTERVAL_S, UNUSED_INTERVAL_S = 0.25, 0.5, 2.0
"""The pause between two checks: with a ceiling or contention, with neither, and while the levels are shared by pod."""

DIVIDED_SPAN_S: Final = 0.75
"""How long an interval lasts while a team has a ceiling.

It takes up to two intervals to see that a team has stopped, and the others must have its part within 3 s.
"""

_UNDIVIDED: Final = PerDirection(tx=Division(), rx=Division())


class PartsMonitor(Monitor):
    """Steps `netqos.engine.usage.parts` after each interval of `UsageMonitor`, and tells that monitor the result."""

    def __init__(self, usage: UsageMonitor, rates: RateLog, controls: Controls) -> None:
        """`usage` has the pods' rates, and `rates` those of the levels."""
        super().__init__()
        self._usage = usage
        self._rates = rates
        self._controls = controls
        self.on_new_ingress_part: Callable[[], None] = lambda: None
        """Lets the receive windows follow at once. Within half a second, the old ones would fill the link's queue."""

    def reset(self) -> None:
        """Have the next check lift all parts first, also those that an earlier daemon has left."""
        self._divisions: PerDirection[Division] | None = None
        self._divided_s = 0.0

    @property
    def holds_steady_downloads(self) -> bool:
        """Whether a team's downloads would keep the link full, if its part did not hold them back."""
        return self._divisions is not None and self._divisions.rx.is_load_steady

    async def check(self, sources: Sources) -> float:
        """Divide the levels, if there is a new interval."""
        composition = sources.reconciler.enforced_composition
        if self._divisions is None or composition is None or not composition.desired.shares_by_namespace:
            if self._divisions != _UNDIVIDED:
                await self._apply(_UNDIVIDED)
            return UNUSED_INTERVAL_S
        if self._usage.parts != NO_PARTS:
            await self._usage.refresh(sources, DIVIDED_SPAN_S)
        end_s = self._usage.history.latest.end_s
        if end_s > self._divided_s:
            self._divided_s = end_s
            earlier = self._divisions
            tx, rx = (
                self._divide(sources, composition.desired, direction, earlier[direction])
                for direction in Direction
            )
            await self._apply(PerDirection(tx=tx, rx=rx))
        is_contended = any(context.decision.contention for context in sources.decisions(*Direction))
        return INTERVAL_S if is_contended or self._usage.parts != NO_PARTS else QUIET_INTERVAL_S

    async def _apply(self, divisions: PerDirection[Division]) -> None:
        new_parts = divisions.map(lambda division: division.parts)
        is_applied = await self._controls.set_parts(new_parts)
        if is_applied and new_parts.rx.keys() - self._usage.parts.rx.keys():
            self.on_new_ingress_part()
        self._usage.parts = new_parts if is_applied else NO_PARTS
        self._divisions = divisions if is_applied else _UNDIVIDED

    def _divide(
        self, sources: Sources, desired: DesiredState, direction: Direction, earlier: Division
    ) -> Division:
        node = desired.directions[direction]
        contexts = sources.decisions(direction)
        means = [self._rates.around(context.decision) for context in contexts]
        if not (means and node.levels and node.total_bps and desired.has_one_total(direction)):
            return Division()
        # The means leave out the headroom that stands by for a job's next burst, but no team can use it.
        headroom_bps = max(
            sum(mean.headroom_bps for mean in means),
            sum(context.state.headroom.standby_bps for context in contexts),
        )
        capacity = Capacity(
            room_bps=node.total_bps - headroom_bps - sum(mean.host_bps for mean in means),
            bands=node.levels,
            level_bps=PerLevel(*(sum(mean.rates_bps[level] for mean in means) for level in Level)),
        )
        leaves = {
            pod.uid: self._usage.leaves_of(pod, direction) for pod in desired.pods if pod.rules[direction]
        }
        uses = self._usage.history.latest.uses[direction]
        loads = team_loads.loads(record.pods_and_downloads(desired), direction, uses, leaves=leaves)
        return parts.divide(earlier, loads, capacity)

"""Count the time for which each pod is held back by its shared limit. A node without one is never read."""

from __future__ import annotations

from collections.abc import Mapping

from netqos.engine.shared_use import held_pods
from netqos.engine.throttling import Key, Throttled
from netqos.model.desired import DesiredState
from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.throttling import INTERVAL_S, QUIET_PODS_PER_S
from netqos.status.reading import Reading


class SharedLimitMonitor(Monitor):
    """Keeps `shares` up to date: the share of the last minute, for each pod and direction with a shared limit."""

    def reset(self) -> None:
        """Forget the throttled times."""
        self.shares: Mapping[Key, float] = {}
        self._pods: dict[Key, Throttled] = {}
        self._last: Reading | None = None

    async def check(self, sources: Sources) -> float:
        """Take one reading. As for the pods' own limits, a large node is read less often while none is reached."""
        composition = sources.reconciler.enforced_composition
        if composition is None or not composition.desired.shared_limits:
            self.reset()
            return INTERVAL_S
        if reading := await sources.counters.get(INTERVAL_S / 2):
            self.add(composition.desired, reading)
        is_reached = any(self.shares.values())
        return INTERVAL_S if is_reached else max(INTERVAL_S, len(composition.pods) / QUIET_PODS_PER_S)

    def add(self, desired: DesiredState, reading: Reading) -> None:
        """Add the interval since the last reading."""
        last, self._last = self._last, reading
        if last is None or reading.at_s <= last.at_s:
            return
        moved = reading.since(last)
        keys = (
            (pod.uid, direction)
            for pod in desired.pods
            for direction in Direction
            if pod.shared_bps(direction)
        )
        self._pods = {key: self._pods.get(key) or Throttled(last.at_s) for key in keys}
        rates_bps = {key: 8 * sums.sent_bytes / (reading.at_s - last.at_s) for key, sums in moved.items()}
        for key in held_pods(desired, rates_bps):
            if moved[key].delays or moved[key].drops or moved[key].backlog_bytes:
                self._pods[key] = self._pods[key].extended(last.at_s, reading.at_s)
        self.shares = {key: throttled.share(reading.at_s) for key, throttled in self._pods.items()}

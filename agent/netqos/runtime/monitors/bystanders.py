"""Read the pods' counters for `netqos.engine.bystanders`, and allow the control loops to take ingress headroom."""

from __future__ import annotations

from netqos.engine import bystanders
from netqos.engine.bystanders import Bystanders, Receiver
from netqos.engine.shared_use import held_pods
from netqos.model.desired import DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.status.reading import Reading

INTERVAL_S, QUIET_INTERVAL_S = 0.5, 10.0
"""The shortest time between two readings in contention, and the time otherwise."""

PODS_PER_S = 50
"""A reading costs in proportion to the pods, so in contention the interval is one second for this many."""


class BystanderMonitor(Monitor):
    """Keeps `FastLoop.has_bystanders` up to date, and `job_pods`, the number of pods that last filled the ingress."""

    def reset(self) -> None:
        """Forget the pods' traffic."""
        self._state = Bystanders()
        self._last: Reading | None = None
        self.job_pods = 0

    async def check(self, sources: Sources) -> float:
        """Take a reading if one is due."""
        composition = sources.reconciler.enforced_composition
        loops = [runner.loop for runner in sources.reconciler.backend_set.runners.values()]
        can_take_headroom = any(
            policy.max_headroom_bps for loop in loops for policy in loop.policies.values()
        )
        if composition is None or not can_take_headroom:
            return INTERVAL_S
        is_contended = any(
            decision.contention and unit.direction is Direction.RX
            for loop in loops
            for unit, decision in loop.view().decisions.items()
        )
        interval_s = len(composition.pods) / PODS_PER_S if is_contended else QUIET_INTERVAL_S
        if is_contended and self._state.light_at_s and not self._state.is_present:
            interval_s = 0.0  # the first bystander awaits its confirmation
        is_due = self._last is None or sources.clock.monotonic() - self._last.at_s >= interval_s
        if is_due and (reading := await sources.counters.get(interval_s / 2)):
            self._add(reading, composition.desired, is_contended=is_contended)
        for loop in loops:
            loop.has_bystanders = self._state.is_present
        return INTERVAL_S

    def _add(self, reading: Reading, desired: DesiredState, *, is_contended: bool) -> None:
        last, self._last, bands = self._last, reading, desired.directions.rx.levels
        if last is None or bands is None or reading.at_s <= last.at_s:
            return
        receivers = _receivers(last, reading, desired)
        bulk: set[PodUid] = set()
        if is_contended:
            rates_bps = {(uid, Direction.RX): pod.rate_bps for uid, pod in receivers.items()}
            held = {uid for uid, _direction in held_pods(desired, rates_bps)}
            bulk = bystanders.bulk_receivers(receivers, bands) | held
        if bulk:
            self.job_pods = bystanders.count_job_pods(receivers)
        self._state = bystanders.step(self._state, reading.at_s, active=receivers.keys(), bulk=bulk)


def _receivers(last: Reading, reading: Reading, desired: DesiredState) -> dict[PodUid, Receiver]:
    settings = {pod.uid: (pod.level, pod.limits_bps.rx) for pod in desired.pods}
    if desired.host_ingress is not None:
        settings[DOWNLOADS_UID] = desired.host_ingress, None
    receivers = {}
    for (uid, direction), increase in reading.since(last).items():
        if direction is Direction.RX and increase.sent_bytes and uid in settings:
            level, limit_bps = settings[uid]
            receivers[uid] = Receiver(level, 8 * increase.sent_bytes / (reading.at_s - last.at_s), limit_bps)
    return receivers

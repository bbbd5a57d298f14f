"""Tell the control loops for whom ingress headroom is worth taking, and the reconciler which pods need long queues.

`netqos.engine.bystanders` and `netqos.engine.overload` decide, from the pods' counters that are read here.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from netqos.engine import bystanders, overload
from netqos.engine.bystanders import Bystanders, Receiver
from netqos.engine.overload import Overload, Symptoms
from netqos.engine.shared_use import held_pods
from netqos.model.desired import DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.runtime.loop.thread import FastLoop
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.status.reading import Reading

INTERVAL_S, QUIET_INTERVAL_S = 0.25, 0.5
"""The pause between two checks, with and without contention."""

MIN_READING_S, QUIET_READING_S = 0.45, 2.0
"""The shortest time between two readings, with and without contention."""

PODS_PER_S = 50
"""A reading costs in proportion to the pods, so readings are one second apart for this many."""


class HeadroomMonitor(Monitor):
    """Keeps `FastLoop.has_bystanders` and the reconciler's input `overloading` up to date."""

    def reset(self) -> None:
        """Forget the pods' traffic."""
        self._bystanders = Bystanders()
        self._overload = Overload()
        self._receivers: Mapping[PodUid, Receiver] = {}
        self._last: Reading | None = None

    async def check(self, sources: Sources) -> float:
        """Check the control loops' latest decisions, and take a reading if one is due."""
        composition = sources.reconciler.enforced_composition
        loops = [runner.loop for runner in sources.reconciler.backend_set.runners.values()]
        contexts = [
            context
            for loop in loops
            for unit, context in loop.view().newest.items()
            if unit.direction is Direction.RX
        ]
        is_contended = any(context.decision.contention for context in contexts)
        if composition is not None and any(map(_can_take_headroom, loops)):
            interval_s = self._interval_s(
                len(composition.pods), sources.clock.monotonic(), is_contended=is_contended
            )
            is_due = self._last is None or sources.clock.monotonic() - self._last.at_s >= interval_s
            if is_due and (reading := await sources.counters.get(interval_s / 2)):
                self._add(reading, composition.desired, loops, is_contended=is_contended)
        for loop in loops:
            loop.has_bystanders = self._bystanders.is_present
        self._overload = overload.step(
            self._overload,
            sources.clock.monotonic(),
            max(map(Symptoms.of, contexts), default=Symptoms()),
            receivers=self._receivers,
            bulk=self._bystanders.bulk_at_s.keys() if self._bystanders.is_present else set(),
        )
        sources.reconciler.inputs.overloading.set(self._overload.pods)
        return INTERVAL_S if is_contended else QUIET_INTERVAL_S

    def _interval_s(self, pod_count: int, now_s: float, *, is_contended: bool) -> float:
        if not is_contended:
            return max(QUIET_READING_S, pod_count / PODS_PER_S)
        awaits_bystander = self._bystanders.has_candidate and not self._bystanders.is_present
        heavy_since_s = self._overload.heavy_since_s
        awaits_causes = heavy_since_s is not None and now_s - heavy_since_s < 2 * overload.CONFIRMATION_S
        return (
            MIN_READING_S if awaits_bystander or awaits_causes else max(MIN_READING_S, pod_count / PODS_PER_S)
        )

    def _add(
        self, reading: Reading, desired: DesiredState, loops: Sequence[FastLoop], *, is_contended: bool
    ) -> None:
        last, self._last, bands = self._last, reading, desired.directions.rx.levels
        if last is None or bands is None or reading.at_s <= last.at_s:
            return
        self._receivers = receivers = _receivers(last, reading, desired)
        busy: set[PodUid] = set()
        limited: set[PodUid] = set()
        if is_contended:
            rates_bps = {(uid, Direction.RX): pod.rate_bps for uid, pod in receivers.items()}
            limited = bystanders.at_limit(receivers) | {uid for uid, _ in held_pods(desired, rates_bps)}
            busy = bystanders.in_full_levels(receivers, bands) - limited
        before = self._bystanders
        self._bystanders = bystanders.step(before, reading.at_s, receivers, busy=busy, limited=limited)
        if before.bulk_at_s.keys() - self._bystanders.bulk_at_s.keys():
            for loop in loops:
                loop.forget_senders()


def _can_take_headroom(loop: FastLoop) -> bool:
    return any(policy.max_headroom_bps for policy in loop.policies.values())


def _receivers(last: Reading, reading: Reading, desired: DesiredState) -> dict[PodUid, Receiver]:
    settings = {pod.uid: (pod.level, pod.limits_bps.rx) for pod in desired.pods}
    if desired.host_ingress is not None:
        settings[DOWNLOADS_UID] = desired.host_ingress, None
    receivers = {}
    for (uid, direction), increase in reading.since(last).items():
        if direction is Direction.RX and increase.sent_bytes and uid in settings:
            level, limit_bps = settings[uid]
            rate_bps = 8 * increase.sent_bytes / (reading.at_s - last.at_s)
            receivers[uid] = Receiver(level, rate_bps, limit_bps, increase.drops)
    return receivers

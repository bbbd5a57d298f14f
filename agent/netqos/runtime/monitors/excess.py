"""Read the pods' devices for `netqos.engine.excess`, while terway-qos enforces. It has no counters."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from netqos.engine import excess
from netqos.engine.debounce import Debounce, Streak
from netqos.engine.excess import Use
from netqos.host.network.pod_traffic import DeviceReading
from netqos.model.desired import DesiredState
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level
from netqos.runtime.backends.choice import TERWAY
from netqos.runtime.monitors.base import Monitor, Sources

INTERVAL_S: Final = 5.0
_DEBOUNCE: Final = Debounce(raise_hits=4, clear_s=12.0)
"""A pod's limit can lapse for 5 s at an update of the Pod, and a lowered ceiling takes some seconds to apply."""

_Key = tuple[PodUid | Level, Direction]


class ExcessMonitor(Monitor):
    """`escapes` has the warnings for pods, and `findings` those for levels."""

    def reset(self) -> None:
        """Forget the readings."""
        self.findings = ()
        self.escapes: Mapping[tuple[PodUid, Direction], Finding] = {}
        self._last: DeviceReading | None = None
        self._streaks: dict[_Key, Streak] = {}
        self._ceilings: dict[_Key, int] = {}

    async def check(self, sources: Sources) -> float:
        """Compare the interval since the last reading with the limits and ceilings."""
        composition = sources.reconciler.enforced_composition
        is_due = composition is not None and TERWAY in sources.reconciler.choice.names
        now = await sources.counters.devices() if is_due else None
        if composition is None or now is None:
            self.reset()
            return INTERVAL_S
        last = self._last
        self._last = now
        desired = composition.desired
        earlier_ceilings = self._ceilings
        self._ceilings = _applied_ceilings(sources)
        if last is None or now.at_s <= last.at_s:
            return INTERVAL_S
        ceilings = {key: max(bps, earlier_ceilings.get(key, 0)) for key, bps in self._ceilings.items()}
        hits = dict.fromkeys(_exceeding(desired, last, now, ceilings), 1)
        self._streaks = _DEBOUNCE.step(self._streaks, hits, now.at_s)
        raised = {key for key, streak in self._streaks.items() if streak.is_raised}
        self.findings = tuple(
            excess.finding(f"{direction.pod_word} {level.name}", direction.pod_word, None)
            for direction in Direction
            for level in Level
            if (level, direction) in raised
        )
        subjects = {pod.uid: pod.subject for pod in composition.pods}
        self.escapes = {
            (pod.uid, direction): excess.finding(subjects[pod.uid], direction.pod_word, limit_bps)
            for pod in desired.pods
            for direction in Direction
            if (pod.uid, direction) in raised and (limit_bps := pod.limits_bps[direction])
        }
        return INTERVAL_S


def _applied_ceilings(sources: Sources) -> dict[_Key, int]:
    """Return the ceilings that the backend has written. With several uplinks, it writes one for all."""
    return {
        (level, unit.direction): written[level].ceiling_bps
        for unit, written in sources.view().loop.written.items()
        if written is not None
        for level in (Level.L1, Level.L2)
    }


def _exceeding(
    desired: DesiredState, last: DeviceReading, now: DeviceReading, ceilings: Mapping[_Key, int]
) -> Iterator[_Key]:
    bps_per_byte = 8 / (now.at_s - last.at_s)
    pods = [pod for pod in desired.pods if pod.uid in now.devices]
    for direction in Direction:
        is_egress = direction is Direction.TX
        uplink_bps = now.since(last.traffic, now.uplinks, is_sent=is_egress)[0] * bps_per_byte
        rates = {
            pod.uid: now.since(last.traffic, now.devices[pod.uid], is_sent=not is_egress)[0] * bps_per_byte
            for pod in pods
        }
        limits = {
            pod.uid: max(limit_bps, excess.SMALLEST_LIMIT_BPS)
            for pod in pods
            if (limit_bps := pod.limits_bps[direction])
        }
        by_pod = {uid: Use(rate_bps, limits.get(uid)) for uid, rate_bps in rates.items()}
        by_level = {
            level: Use(
                sum(rates[pod.uid] for pod in pods if pod.level is level), ceilings.get((level, direction))
            )
            for level in Level
        }
        yield from ((uid, direction) for uid in excess.exceeding(by_pod, uplink_bps))
        yield from ((level, direction) for level in excess.exceeding(by_level, uplink_bps))

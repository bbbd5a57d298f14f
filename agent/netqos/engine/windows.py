"""Choose the pods whose receive windows are lowered, estimate their due, and sum up how their downloads are treated."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Final

from netqos.engine.usage.record import Interval, Use
from netqos.model.desired import Band, DesiredPod, DesiredState
from netqos.model.ids import PodUid
from netqos.model.levels import Level
from netqos.model.traffic import counter_increase
from netqos.model.windows import Downloads, Treatment

MEMORY_S: Final = 10.0
"""A byte's weight in a pod's recent downloads falls to about a third in this time."""

MIN_DOWNLOAD_BYTES: Final = 1_000_000
"""A pod with fewer recent bytes has no download to speak of."""


def batch_pods(desired: DesiredState) -> frozenset[PodUid]:
    """Return the pods of L2 that get the window programs."""
    if desired.directions.rx.levels is None:
        return frozenset()
    return frozenset(pod.uid for pod in desired.pods if pod.level is Level.L2 and not exclusion_of(pod))


def exclusion_of(pod: DesiredPod) -> Treatment | None:
    """Return why a pod of L2 is left alone, if it is. The programs cannot tell which traffic a rule moves elsewhere."""
    if not pod.addresses:
        return Treatment.HOST
    return None if all(rule.level in {None, Level.L2} for rule in pod.rules.rx) else Treatment.RULE


def left_for(pods: Set[PodUid], uses: Mapping[PodUid, Use], *, total_bps: int, band: Band) -> int:
    """Return the rate that all other receivers leave for these pods, within their level's band."""
    others_bps = sum(use.rate_bps for uid, use in uses.items() if uid not in pods)
    return min(max(round(total_bps - others_bps), band.guarantee_bps), band.ceiling_bps)


Counters = Mapping[tuple[PodUid, int], Mapping[Treatment, int]]
"""The window programs' running totals of bytes, by pod and ifindex."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Coverage:
    """The L2 pods' recent bytes at the monotonic time `at_s`, as the backend and the programs have counted them.

    `downloads` combines both, for the pods that have received enough to speak of.
    """

    at_s: float = -math.inf
    counters: Counters = field(default_factory=dict)
    shaped_bytes: Mapping[PodUid, float] = field(default_factory=dict)
    seen_bytes: Mapping[PodUid, Downloads] = field(default_factory=dict)
    downloads: Mapping[PodUid, Downloads] = field(default_factory=dict)


def step(before: Coverage, interval: Interval, pods: Sequence[DesiredPod], counters: Counters) -> Coverage:
    """Add the backend's next interval, and the counters that were read just after it.

    A pod's first interval is left out, because the programs were not yet on its device.
    """
    weight = math.exp((before.at_s - interval.end_s) / MEMORY_S)
    new_bytes = {uid: use.rate_bps * interval.seconds / 8 for uid, use in interval.uses.rx.items()}
    shaped_bytes = dict.fromkeys((pod.uid for pod in pods), 0.0)
    for uid in shaped_bytes.keys() & before.shaped_bytes.keys():
        shaped_bytes[uid] = weight * before.shaped_bytes[uid] + new_bytes.get(uid, 0)
    seen_bytes = {
        pod.uid: {
            treatment: weight * amount
            for treatment, amount in before.seen_bytes.get(pod.uid, {}).items()
            if amount > 1
        }
        for pod in pods
    }
    for (uid, index), totals in counters.items():
        earlier = before.counters.get((uid, index), {})
        seen = seen_bytes.get(uid, {})
        for treatment, total in totals.items():
            if added_bytes := counter_increase(earlier.get(treatment, 0), total):
                seen[treatment] = seen.get(treatment, 0) + added_bytes
    downloads = {pod.uid: _combine(pod, shaped_bytes[pod.uid], seen_bytes[pod.uid]) for pod in pods}
    return Coverage(
        at_s=interval.end_s,
        counters=counters,
        shaped_bytes=shaped_bytes,
        seen_bytes=seen_bytes,
        downloads={uid: own for uid, own in downloads.items() if sum(own.values()) >= MIN_DOWNLOAD_BYTES},
    )


def _combine(pod: DesiredPod, shaped_bytes: float, seen: Downloads) -> Downloads:
    """Add the bytes that missed the programs. The two counts are not read together, so a small difference is none."""
    unseen_bytes = shaped_bytes - sum(seen.values())
    if unseen_bytes <= shaped_bytes / 2:
        return seen
    return {**seen, exclusion_of(pod) or Treatment.UNSEEN: unseen_bytes}

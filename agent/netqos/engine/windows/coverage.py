"""Sum up how the receivers' recent downloads were treated.

The backend has no counter for the rest of the host. So that receiver's downloads are only what the programs count:
the TCP connections that have been fast, and that `host_owners` does not spare.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from netqos.engine.usage.record import Interval
from netqos.engine.windows.receivers import Receiver
from netqos.model.ids import PodUid
from netqos.model.traffic import counter_increase
from netqos.model.windows import Downloads, Treatment

MEMORY_S: Final = 10.0
"""A byte's weight in a pod's recent downloads falls to about a third in this time."""

MIN_DOWNLOAD_BYTES: Final = 1_000_000
"""A pod with fewer recent bytes has no download to speak of."""

COVERED_SHARE: Final = 0.9
"""A receiver is covered if windows have bounded this part of its recent downloads."""


Counters = Mapping[tuple[PodUid, int], Mapping[Treatment, int]]
"""The window programs' running totals of bytes, by receiver and its key in the programs' map."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Coverage:
    """The receivers' recent bytes at the monotonic time `at_s`, as the backend and the programs have counted them.

    `downloads` combines both, for the receivers that have received enough to speak of.
    """

    at_s: float = -math.inf
    counters: Counters = field(default_factory=dict)
    shaped_bytes: Mapping[PodUid, float] = field(default_factory=dict)
    seen_bytes: Mapping[PodUid, Downloads] = field(default_factory=dict)
    downloads: Mapping[PodUid, Downloads] = field(default_factory=dict)

    @property
    def covered(self) -> set[PodUid]:
        """The receivers whose recent downloads were nearly all bounded."""
        return {
            uid
            for uid, own in self.downloads.items()
            if own.get(Treatment.BOUNDED, 0) >= COVERED_SHARE * sum(own.values())
        }


def step(
    before: Coverage, interval: Interval, receivers: Mapping[PodUid, Receiver], counters: Counters
) -> Coverage:
    """Add the backend's next interval, and the counters that were read just after it.

    A pod's first interval is left out, because the programs were not yet on its device.
    """
    weight = math.exp((before.at_s - interval.end_s) / MEMORY_S)
    new_bytes = {uid: use.rate_bps * interval.seconds / 8 for uid, use in interval.uses.rx.items()}
    shaped_bytes = dict.fromkeys(receivers, 0.0)
    for uid in shaped_bytes.keys() & before.shaped_bytes.keys():
        shaped_bytes[uid] = weight * before.shaped_bytes[uid] + new_bytes.get(uid, 0)
    seen_bytes = {
        uid: {
            treatment: weight * amount
            for treatment, amount in before.seen_bytes.get(uid, {}).items()
            if amount > 1
        }
        for uid in receivers
    }
    for (uid, key), totals in counters.items():
        earlier = before.counters.get((uid, key), {})
        seen = seen_bytes.get(uid, {})
        for treatment, total in totals.items():
            if added_bytes := counter_increase(earlier.get(treatment, 0), total):
                seen[treatment] = seen.get(treatment, 0) + added_bytes
    downloads = {uid: _combine(own, shaped_bytes[uid], seen_bytes[uid]) for uid, own in receivers.items()}
    return Coverage(
        at_s=interval.end_s,
        counters=counters,
        shaped_bytes=shaped_bytes,
        seen_bytes=seen_bytes,
        downloads={uid: own for uid, own in downloads.items() if sum(own.values()) >= MIN_DOWNLOAD_BYTES},
    )


def _combine(receiver: Receiver, shaped_bytes: float, seen: Downloads) -> Downloads:
    """Add the bytes that missed the programs. The two counts are not read together, so a small difference is none."""
    if receiver.exclusion:
        return {receiver.exclusion: shaped_bytes}
    unseen_bytes = shaped_bytes - sum(seen.values())
    if unseen_bytes <= shaped_bytes / 2:
        return seen
    return {**seen, Treatment.UNSEEN: unseen_bytes}

"""Tell the bulk receivers, which fill the ingress, from the bystanders, whose packets wait behind theirs.

Ingress headroom costs the former and helps only the latter.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from netqos.engine.usage.record import Cause, Use
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Level

MIN_ACTIVE_S, MAX_ACTIVE_S = 5.0, 60.0
"""A pod stays a bystander for twice the longest pause in its traffic, within these bounds.

So a service with rare requests stays one, and a transfer that looked light is soon forgotten.
"""

BULK_TAIL_S = 5.0
"""A pod stays a bulk receiver for this long and one more interval, because the end of a download looks light."""


class LightTraffic(NamedTuple):
    """A pod's level, the time of its last light traffic, and for how long after that it counts as a bystander."""

    level: Level
    at_s: float
    active_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Bystanders:
    """Each pod's last `light` traffic in the `MAX_ACTIVE_S` up to `at_s`, and its last bulk traffic in `BULK_TAIL_S`.

    `is_present` says whether there is a bystander for which headroom is taken. It must not be in a lower level than the
    pods that would give up that bandwidth. With `has_candidate`, the next interval can confirm a new bystander.
    """

    at_s: float = 0.0
    light: Mapping[PodUid, LightTraffic] = field(default_factory=dict)
    bulk_at_s: Mapping[PodUid, float] = field(default_factory=dict)
    is_present: bool = False
    has_candidate: bool = False

    @property
    def bulk(self) -> set[PodUid]:
        """The pods that still count as bulk receivers."""
        return set(self.bulk_at_s)

    @property
    def active(self) -> set[PodUid]:
        """The pods that still count as receiving, be it little or much."""
        return self.bulk | {uid for uid, last in self.light.items() if self.at_s - last.at_s < last.active_s}


def step(
    state: Bystanders, now_s: float, uses: Mapping[PodUid, Use], *, heavy: Set[PodUid], is_contended: bool
) -> Bystanders:
    """Add an interval. Bulk receivers exist only in contention. `heavy` has the interval's heavy receivers.

    A pod counts as a bystander only from the next interval, because the start of a download looks light too.
    """
    receivers = {uid: use for uid, use in uses.items() if use.rate_bps}
    bulk = {uid for uid, use in receivers.items() if use.is_bulk} if is_contended else set()
    busy = {uid for uid in bulk if receivers[uid].cause is Cause.LEVEL}
    if is_contended and not busy:
        # A pod that fills the link for only a part of the interval has no cause, although its senders were slowed.
        busy = {
            uid for uid, use in receivers.items() if uid in heavy and use.cause is None and use.was_slowed
        }
        bulk |= busy
    bulk_at_s = {uid: at_s for uid, at_s in state.bulk_at_s.items() if now_s - at_s < BULK_TAIL_S}
    bulk_at_s |= dict.fromkeys(bulk, now_s)
    known = {
        uid: last for uid, last in state.light.items() if now_s - last.at_s < MAX_ACTIVE_S and uid not in bulk
    }
    light = dict(known)
    for uid in receivers.keys() - bulk - state.bulk - {DOWNLOADS_UID}:
        last = known.get(uid)
        active_s = MIN_ACTIVE_S if last is None else max(last.active_s, 2 * (now_s - last.at_s))
        light[uid] = LightTraffic(receivers[uid].level, now_s, active_s)
    highest_busy = min((receivers[uid].level.value for uid in busy), default=Level.L2.value)
    is_present = any(
        now_s - light[uid].at_s < light[uid].active_s and light[uid].level.value <= highest_busy
        for uid in known
    )
    return Bystanders(
        at_s=now_s,
        light=light,
        bulk_at_s=bulk_at_s,
        is_present=is_present,
        has_candidate=len(light) > len(known),
    )

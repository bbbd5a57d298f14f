"""Tell the bulk receivers, which fill the ingress, from the bystanders, whose packets wait behind theirs.

Ingress headroom costs the former and helps only the latter. Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from netqos.model.desired import Band
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Level, PerLevel

MIN_ACTIVE_S, MAX_ACTIVE_S = 5.0, 60.0
"""A pod stays a bystander for twice the longest pause in its traffic, within these bounds.

So a service with rare requests stays one, and a transfer that looked light is soon forgotten.
"""

BULK_TAIL_S = 5.0
"""A pod stays a bulk receiver for this long and one more interval, because the end of a download looks light."""

REACHED, EXCEEDED = 0.9, 1.1
"""The fractions from which a guarantee or a limit counts as reached, and as exceeded."""

BULK_SHARE = 0.2
"""A bulk receiver gets at least this fraction of its level's highest rate, also beside the host's fourfold weight."""


class Receiver(NamedTuple):
    """A pod that had ingress traffic in an interval."""

    level: Level
    rate_bps: float
    limit_bps: int | None = None
    drops: int = 0


class LightTraffic(NamedTuple):
    """A pod's level, the time of its last light traffic, and for how long after that it counts as a bystander."""

    level: Level
    at_s: float
    active_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Bystanders:
    """The pods' `light` traffic, and when each was last a bulk receiver.

    `is_present` says whether there is a bystander for which headroom is taken. It must not be in a lower level than the
    pods that would give up that bandwidth. With `has_candidate`, the next interval can confirm a new bystander.
    """

    light: Mapping[PodUid, LightTraffic] = field(default_factory=dict)
    bulk_at_s: Mapping[PodUid, float] = field(default_factory=dict)
    is_present: bool = False
    has_candidate: bool = False


def in_full_levels(receivers: Mapping[PodUid, Receiver], bands: PerLevel[Band]) -> set[PodUid]:
    """Return the busy pods of the levels that would receive more on a contended link."""
    rates = {level: [pod.rate_bps for pod in receivers.values() if pod.level is level] for level in Level}

    def is_full(level: Level) -> bool:
        # A lower level borrows only what this one leaves. If it does, only this level's ceiling can be in the way.
        lower = (other for other in Level if other.value > level.value)
        is_lending = any(sum(rates[other]) > EXCEEDED * bands[other].guarantee_bps for other in lower)
        return sum(rates[level]) >= REACHED * (
            bands[level].ceiling_bps if is_lending else bands[level].guarantee_bps
        )

    bulk_bps = {level: BULK_SHARE * max(rates[level], default=0) for level in Level if is_full(level)}
    return {
        uid for uid, pod in receivers.items() if pod.level in bulk_bps and pod.rate_bps >= bulk_bps[pod.level]
    }


def at_limit(receivers: Mapping[PodUid, Receiver]) -> set[PodUid]:
    """Return the pods that have reached their own limit."""
    return {
        uid for uid, pod in receivers.items() if pod.limit_bps and pod.rate_bps >= REACHED * pod.limit_bps
    }


def step(
    state: Bystanders,
    now_s: float,
    receivers: Mapping[PodUid, Receiver],
    *,
    busy: Set[PodUid],
    limited: Set[PodUid],
) -> Bystanders:
    """Add an interval, whose bulk receivers are `busy` in a full level or `limited`.

    A pod counts as a bystander only from the next interval, because the start of a download looks light too.
    """
    bulk = busy | limited
    bulk_at_s = {uid: at_s for uid, at_s in state.bulk_at_s.items() if now_s - at_s < BULK_TAIL_S}
    bulk_at_s |= dict.fromkeys(bulk, now_s)
    known = {
        uid: last for uid, last in state.light.items() if now_s - last.at_s < MAX_ACTIVE_S and uid not in bulk
    }
    light = dict(known)
    for uid in receivers.keys() - bulk - state.bulk_at_s.keys() - {DOWNLOADS_UID}:
        last = known.get(uid)
        active_s = MIN_ACTIVE_S if last is None else max(last.active_s, 2 * (now_s - last.at_s))
        light[uid] = LightTraffic(receivers[uid].level, now_s, active_s)
    highest_busy = min((receivers[uid].level.value for uid in busy), default=Level.L2.value)
    is_present = any(
        now_s - light[uid].at_s < light[uid].active_s and light[uid].level.value <= highest_busy
        for uid in known
    )
    return Bystanders(
        light=light, bulk_at_s=bulk_at_s, is_present=is_present, has_candidate=len(light) > len(known)
    )

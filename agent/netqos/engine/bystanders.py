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

ACTIVE_S = 60.0
"""A pod stays a bystander for this long after its last traffic."""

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


@dataclass(frozen=True, slots=True, kw_only=True)
class Bystanders:
    """When each pod last had light traffic, or was a bulk receiver, and whether a bystander `is_present`."""

    light_at_s: Mapping[PodUid, float] = field(default_factory=dict)
    bulk_at_s: Mapping[PodUid, float] = field(default_factory=dict)
    is_present: bool = False


def bulk_receivers(receivers: Mapping[PodUid, Receiver], bands: PerLevel[Band]) -> set[PodUid]:
    """Return the pods that would receive more on a contended link: those at a limit, or busy in a full level."""
    rates = {level: [pod.rate_bps for pod in receivers.values() if pod.level is level] for level in Level}

    def is_full(level: Level) -> bool:
        # A lower level borrows only what this one leaves. If it does, only this level's ceiling can be in the way.
        lower = (other for other in Level if other.value > level.value)
        is_lending = any(sum(rates[other]) > EXCEEDED * bands[other].guarantee_bps for other in lower)
        return sum(rates[level]) >= REACHED * (
            bands[level].ceiling_bps if is_lending else bands[level].guarantee_bps
        )

    bulk_bps = {level: BULK_SHARE * max(rates[level], default=0) for level in Level if is_full(level)}
    busy = {
        uid for uid, pod in receivers.items() if pod.level in bulk_bps and pod.rate_bps >= bulk_bps[pod.level]
    }
    limited = {
        uid for uid, pod in receivers.items() if pod.limit_bps and pod.rate_bps >= REACHED * pod.limit_bps
    }
    return busy | limited


def count_job_pods(receivers: Mapping[PodUid, Receiver]) -> int:
    """Count the pods of L1 and L2 that receive a real part of what the busiest of them does."""
    rates = [pod.rate_bps for pod in receivers.values() if pod.level is not Level.L0]
    threshold_bps = BULK_SHARE * max(rates, default=0)
    return sum(rate_bps >= threshold_bps for rate_bps in rates)


def step(state: Bystanders, now_s: float, *, active: Set[PodUid], bulk: Set[PodUid]) -> Bystanders:
    """Add an interval. A pod counts only from the next one, because the start of a download looks light too."""
    bulk_at_s = {uid: at_s for uid, at_s in state.bulk_at_s.items() if now_s - at_s < BULK_TAIL_S}
    bulk_at_s |= dict.fromkeys(bulk, now_s)
    known = {
        uid: at_s for uid, at_s in state.light_at_s.items() if now_s - at_s < ACTIVE_S and uid not in bulk
    }
    light = dict.fromkeys(active - bulk - state.bulk_at_s.keys() - {DOWNLOADS_UID}, now_s)
    return Bystanders(light_at_s=known | light, bulk_at_s=bulk_at_s, is_present=bool(known))

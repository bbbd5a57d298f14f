"""Compute each pod's rate over an interval, and what held it back. Every output and monitor takes its answer from here.

Rates are bits per second. docs/usage.md states the rules for users.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Final, NamedTuple

from netqos.engine.usage.light import LIGHT_SHARE, busy_rate, unit_rate
from netqos.model.desired import Band, DesiredPod, DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.weights import Sharer

REACHED, EXCEEDED = 0.9, 1.1
"""The fractions from which a guarantee or a limit counts as reached, and as exceeded."""

BUSY_SHARE: Final = 0.2
"""From this fraction of its share, a pod is busy if it has drops, and can be held by a shared limit."""

MIN_DELAYED: Final = 0.1
"""A pod without a queue of its own waits for its group if that delays more than this fraction of its packets."""

MIN_HELD: Final = 0.01
"""A shorter part of an interval is ignored."""

Key = tuple[PodUid, Direction]


class Cause(enum.Enum):
    """What can hold a pod back. The values appear in JSON and in metrics."""

    LIMIT = "limit"
    PACKET_RATE = "packet-rate"
    SHARED_LIMIT = "shared-limit"
    LEVEL = "level"


class PodCounters(NamedTuple):
    """The sums over a pod's `LeafCounters` in one direction, or their increases. Backlogs are the current ones."""

    sent_bytes: int = 0
    sent_packets: int = 0
    drops: int = 0
    delays: int = 0
    backlog_bytes: int = 0
    limit_hits: int = 0
    limit_backlog_bytes: int = 0

    @property
    def has_waited(self) -> bool:
        """Whether packets were dropped, are queued, or were often delayed by more than the pod's own limit."""
        is_delayed = self.delays - self.limit_hits > MIN_DELAYED * self.sent_packets
        return bool(is_delayed or self.drops or self.backlog_bytes)


class Use(NamedTuple):
    """One pod's traffic in one direction. It waited for `cause` during the fraction `held` of the interval.

    A pod that `is_bulk` took all that `cause` allows, even if it was not seen to wait. A pod that `is_at_limit` has
    reached its own limit, although a shared limit that is no higher may be the cause. A pod that
    `is_held_by_windows` took all that was due to it at some time, and lowered receive windows kept the rest away.
    `weight` is the one that the pod had in its level (`netqos.model.weights`), and `share_bps` is what a busy pod
    of that weight got there.
    """

    level: Level
    rate_bps: float
    drops: int = 0
    cause: Cause | None = None
    held: float = 0.0
    is_bulk: bool = False
    is_at_limit: bool = False
    is_held_by_windows: bool = False
    weight: float = 1
    share_bps: float = 0

    @property
    def is_light(self) -> bool:
        """Whether the pod got clearly less than the busy pods of its level."""
        return self.rate_bps < LIGHT_SHARE * self.share_bps

    @property
    def was_slowed(self) -> bool:
        """Whether the node has slowed the pod's senders, by drops or by windows."""
        return self.drops > 0 or self.is_held_by_windows


class Link(NamedTuple):
    """One direction of the uplinks. `level_bps` includes traffic that belongs to no pod, such as the host's.

    `observed_bps` is their rate while the agent observes, and else None. See `Use` for `held_by_windows`.
    `weights` has those that the pods had.
    """

    is_full: bool = False
    level_bps: PerLevel[int] = PerLevel(0, 0, 0)
    observed_bps: float | None = None
    held_by_windows: frozenset[PodUid] = frozenset()
    weights: Mapping[Sharer, float] = MappingProxyType({})


@dataclass(frozen=True, slots=True, kw_only=True)
class Interval:
    """The use of every pod that has counters, between two monotonic times."""

    start_s: float = 0.0
    end_s: float = 0.0
    uses: PerDirection[Mapping[PodUid, Use]] = field(default_factory=lambda: PerDirection(tx={}, rx={}))

    @property
    def seconds(self) -> float:
        """Its length."""
        return self.end_s - self.start_s


def uses(
    desired: DesiredState,
    direction: Direction,
    moved: Mapping[Key, PodCounters],
    seconds: float,
    *,
    link: Link,
) -> dict[PodUid, Use]:
    """Judge the increases of an interval. While the agent observes, a pod is held by a limit that it exceeds."""
    measured = [
        (pod, counters)
        for pod in pods_and_downloads(desired)
        if (counters := moved.get((pod.uid, direction)))
    ]
    pod_uses = {
        pod.uid: Use(
            pod.level,
            8 * sums.sent_bytes / seconds,
            sums.drops,
            is_held_by_windows=pod.uid in link.held_by_windows,
            weight=link.weights.get(Sharer(pod.uid, pod.level), 1) if link.weights else 1,
        )
        for pod, sums in measured
    }
    pod_uses = with_shares(pod_uses, link)
    bands = desired.directions[direction].levels
    bulk = _in_full_levels(pod_uses, bands, link) if bands else set()
    group_causes = dict.fromkeys(bulk, Cause.LEVEL)
    for limit, pods in desired.shared_limits.items():
        held = _at_group_limit(pod_uses, pods, limit.bps[direction] or math.inf, link=link)
        bulk |= _busy_among(pod_uses, held)
        group_causes |= dict.fromkeys(held, Cause.SHARED_LIMIT)
    for pod, counters in measured:
        cause = group_causes.get(pod.uid)
        if cause or pod.limits_bps[direction] or pod.packet_rates[direction]:
            use = pod_uses[pod.uid]._replace(cause=cause, is_bulk=pod.uid in bulk)
            pod_uses[pod.uid] = (
                _enforced(use, pod, direction, counters, seconds=seconds)
                if link.observed_bps is None
                else _observed(use, pod, direction)
            )
        # A queue that overflows on a full link shows the level, unless a limit or a rule's maximum explains it.
        is_overflowing = link.is_full and pod_uses[pod.uid].was_slowed and counters.backlog_bytes
        if is_overflowing and pod_uses[pod.uid].cause is None and not pod.rules[direction]:
            pod_uses[pod.uid] = pod_uses[pod.uid]._replace(cause=Cause.LEVEL, held=1.0)
    return pod_uses


def pods_and_downloads(desired: DesiredState) -> Sequence[DesiredPod]:
    """Return the pods, and the class of the host's downloads as one more, if there is one."""
    if desired.host_ingress is None:
        return desired.pods
    downloads = DesiredPod(
        uid=DOWNLOADS_UID,
        name=DOWNLOADS_UID,
        level=desired.host_ingress,
        limits_bps=NO_LIMITS,
        rules=PerDirection(tx=(), rx=()),
        weight=int(desired.shares_by_namespace),
    )
    return (*desired.pods, downloads)


def with_shares(pod_uses: Mapping[PodUid, Use], link: Link) -> dict[PodUid, Use]:
    """Give each pod that had traffic its share of its level."""
    judged = dict(pod_uses)
    for level in Level:
        members = {uid: use for uid, use in pod_uses.items() if use.level is level and use.rate_bps}
        pod_rates = {uid: (use.rate_bps, use.weight) for uid, use in members.items()}
        # This is the host's traffic, or that of a pod without counters, as when it has just changed its level.
        other_bps = max(link.level_bps[level] - sum(use.rate_bps for use in members.values()), 0)
        host_rates = [(other_bps, 1), pod_rates.pop(DOWNLOADS_UID, (0, 1))]
        unit_bps = unit_rate(pod_rates.values(), host_rates=host_rates)
        judged |= {uid: use._replace(share_bps=use.weight * unit_bps) for uid, use in members.items()}
    return judged


def _in_full_levels(pod_uses: Mapping[PodUid, Use], bands: PerLevel[Band], link: Link) -> set[PodUid]:
    """Return the busy pods of the levels that would take more."""
    if link.observed_bps is not None:
        return set()

    def level_bps(level: Level) -> float:
        pods_bps = sum(use.rate_bps for use in pod_uses.values() if use.level is level)
        return max(pods_bps, link.level_bps[level])

    full = full_levels(PerLevel(*map(level_bps, Level)), bands, is_link_full=link.is_full)
    return {uid for uid, use in pod_uses.items() if use.level in full and is_busy(use, use.share_bps)}


def full_levels(rates_bps: PerLevel[float], bands: PerLevel[Band], *, is_link_full: bool) -> set[Level]:
    """Return the levels that have all that they can get."""

    def is_full(level: Level) -> bool:
        # A lower level borrows only what this one leaves. If it does, only this level's ceiling can be in the way.
        lower = (other for other in Level if other.value > level.value)
        is_lending = any(rates_bps[other] > EXCEEDED * bands[other].guarantee_bps for other in lower)
        band = bands[level]
        return rates_bps[level] >= REACHED * (
            band.guarantee_bps if is_link_full and not is_lending else band.ceiling_bps
        )

    return set(filter(is_full, Level))


def is_busy(use: Use, share_bps: float) -> bool:
    """Check that a pod is not light. Drops can keep a job well below its share, as with a policer or a long path."""
    least_bps = (BUSY_SHARE if use.was_slowed else LIGHT_SHARE) * share_bps
    return use.rate_bps > 0 and use.rate_bps >= least_bps


def _busy_among(pod_uses: Mapping[PodUid, Use], uids: Sequence[PodUid]) -> set[PodUid]:
    """Return those of a group's pods that are not light. A light one may wait too, but would take no more."""
    share_bps = busy_rate((pod_uses[uid].rate_bps for uid in uids), host_rates=())
    return {uid for uid in uids if is_busy(pod_uses[uid], share_bps)}


def _at_group_limit(
    pod_uses: Mapping[PodUid, Use], pods: Sequence[DesiredPod], limit_bps: float, *, link: Link
) -> list[PodUid]:
    """Return the pods that a reached shared limit may hold. It covers only what the uplinks carry."""
    rates_bps = {pod.uid: use.rate_bps for pod in pods if (use := pod_uses.get(pod.uid)) and use.rate_bps}
    sum_bps = sum(rates_bps.values())
    is_reached = (
        sum_bps >= REACHED * limit_bps
        if link.observed_bps is None
        else min(sum_bps, link.observed_bps) > limit_bps
    )
    return [
        uid for uid, bps in rates_bps.items() if is_reached and bps >= BUSY_SHARE * limit_bps / len(rates_bps)
    ]


def _enforced(
    use: Use, pod: DesiredPod, direction: Direction, counters: PodCounters, *, seconds: float
) -> Use:
    """`use.cause` is that of the pod's group. The pod's own limits come first if it has reached one."""
    limit_bps = pod.limits_bps[direction]
    packet_rate = pod.packet_rates[direction]
    was_limited = counters.limit_hits or counters.drops or (counters.delays and counters.backlog_bytes)
    if pod.burst_bytes[direction] and not was_limited:
        limit_bps = None  # within its burst, a pod reaches that rate unhindered
    loads = {
        Cause.LIMIT: use.rate_bps / limit_bps if limit_bps else 0.0,
        Cause.PACKET_RATE: counters.sent_packets / seconds / packet_rate if packet_rate else 0.0,
    }
    own = max(loads, key=loads.__getitem__)
    if loads[own] >= REACHED and (own is Cause.PACKET_RATE or not _is_shared_lower(use, pod, direction)):
        use = use._replace(cause=own, is_bulk=True)
    if use.cause is not None:
        # A packet that only used up the tokens of the pod's own limit shows no wait for its group.
        waits_for_own = counters.delays > 0 and loads[own] >= REACHED
        has_waited = waits_for_own or counters.has_waited or use.is_held_by_windows
        return use._replace(held=float(has_waited), is_at_limit=loads[Cause.LIMIT] >= REACHED)
    held = _held_in_bursts(counters, loads[own])
    return use._replace(cause=own, held=held) if held >= MIN_HELD else use


def _observed(use: Use, pod: DesiredPod, direction: Direction) -> Use:
    is_above = 0 < (pod.limits_bps[direction] or 0) < use.rate_bps
    cause = Cause.LIMIT if is_above and not _is_shared_lower(use, pod, direction) else use.cause
    return use._replace(cause=cause, held=1.0, is_bulk=True, is_at_limit=is_above) if cause else use


def _is_shared_lower(use: Use, pod: DesiredPod, direction: Direction) -> bool:
    return use.cause is Cause.SHARED_LIMIT and (pod.shared_bps(direction) or 0) <= (
        pod.limits_bps[direction] or 0
    )


def _held_in_bursts(counters: PodCounters, load: float) -> float:
    """Return the part of the interval that the delayed packets take at the pod's limits.

    Where those packets are not counted, the queue at the interval's end is a sample, which is right on average.
    """
    if counters.limit_backlog_bytes and counters.delays:
        return 1.0
    return load * min(1.0, counters.limit_hits / counters.sent_packets) if counters.sent_packets else 0.0

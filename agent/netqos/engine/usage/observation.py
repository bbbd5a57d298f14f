"""Work out from device counters what enforcement would change: who exceeds a limit, and who fills the link.

A pod's device also counts traffic within the node, so the levels' rates are scaled down to what the uplinks carried.
Uplink traffic that no pod's device explains is the host's. Until the list of pods has arrived, that would be all of
it, so the traffic of that time counts in no level and for no user.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from netqos.engine.capacity.baseline import is_near
from netqos.engine.usage.crowding import namespace_of
from netqos.engine.usage.full_time import FULL_FRACTION, HOST, User
from netqos.engine.usage.record import Key
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.ids import WORKLOAD_PREFIX, PodUid
from netqos.model.levels import Direction, Level, PerDirection, PerLevel

SHORT_INTERVAL_S = 0.02
"""The length of a sample of `netqos.engine.usage.short_intervals`."""

_ZEROS = PerLevel(0, 0, 0)

SharedKey = tuple[str, Level, Direction]
"""A shared limit's namespace, level and direction."""


class Moved(NamedTuple):
    """The bytes of one direction in one interval, by uplink ifindex and by pod. Pods without a device are left out.

    `pods` is None if their devices do not see this direction. If the uplinks' counters lag, `past_pods` has the pods'
    bytes of the time that they show.
    """

    uplinks: Mapping[int, int]
    pods: Mapping[PodUid, int] | None
    past_pods: Mapping[PodUid, int] | None = None

    @property
    def link_pods(self) -> Mapping[PodUid, int]:
        """The pods' bytes to compare with the uplinks'."""
        return self.past_pods if self.past_pods is not None else self.pods or {}


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkUse:
    """One direction: the levels' latest rates, all their bytes, and their bytes while the link was full.

    The levels get nothing unless `has_levels`. `baseline_s` is the time near the baseline. `total_known_s` is the
    time with a total, in which alone the link can count as full. `idle_s` is the time since an interval last had
    enough bytes to fill the link for `SHORT_INTERVAL_S`.
    """

    rates_bps: PerLevel[int] = _ZEROS
    sent_bytes: PerLevel[int] = _ZEROS
    full_s: float = 0.0
    full_bytes: PerLevel[int] = _ZEROS
    has_levels: bool = True
    baseline_s: float = 0.0
    total_known_s: float = 0.0
    idle_s: float = math.inf


class Excess(NamedTuple):
    """The time for which a pod or namespace was above its current limit, and its highest rate then."""

    limit_bps: int
    seconds: float
    peak_bps: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """The results of `observed_s` seconds."""

    observed_s: float = 0.0
    links: PerDirection[LinkUse] = field(default=PerDirection(tx=LinkUse(), rx=LinkUse()))
    excesses: Mapping[Key, Excess] = field(default_factory=dict)
    measured: frozenset[PodUid] = frozenset()
    shared_excesses: Mapping[SharedKey, Excess] = field(default_factory=dict)


def step(
    state: Observation,
    desired: DesiredState,
    moved: PerDirection[Moved],
    elapsed_s: float,
    *,
    baseline_bps: int | None = None,
) -> Observation:
    """Add an interval of `elapsed_s` seconds."""
    tx, rx = (
        _link_use(
            state.links[direction],
            desired,
            direction,
            moved[direction],
            elapsed_s=elapsed_s,
            baseline_bps=baseline_bps,
        )
        for direction in Direction
    )
    return Observation(
        observed_s=state.observed_s + elapsed_s,
        links=PerDirection(tx=tx, rx=rx),
        excesses={
            key: _extended(state.excesses.get(key), limit_bps, count, elapsed_s)
            for key, limit_bps, count in _limited_pods(desired, moved)
        },
        measured=frozenset(moved.tx.pods or ()),
        shared_excesses={
            key: _extended(state.shared_excesses.get(key), limit_bps, count, elapsed_s)
            for key, limit_bps, count in _shared_limits(desired, moved)
        },
    )


def load(
    desired: DesiredState, direction: Direction, uplink_bytes: Mapping[int, int], seconds: float
) -> float | None:
    """Return the highest fraction of its total that an uplink, or all together, carried; None without a total."""
    carried = [(uplink_bytes.get(uplink.index, 0), uplink.total_bps[direction]) for uplink in desired.uplinks]
    carried.append((sum(uplink_bytes.values()), desired.directions[direction].total_bps))
    return max((8 * count / (total_bps * seconds) for count, total_bps in carried if total_bps), default=None)


def awaits_pods(desired: DesiredState) -> bool:
    """Check whether the node's pods are still unknown, both from the API server and from the checkpoint."""
    return not desired.complete and all(pod.uid.startswith(WORKLOAD_PREFIX) for pod in desired.pods)


def user_bytes(desired: DesiredState, direction: Direction, moved: Moved) -> dict[User, int]:
    """Divide the uplinks' bytes among the pods and the host. The result is empty if the pods are not measured."""
    if moved.pods is None or awaits_pods(desired):
        return {}
    link_bytes = sum(moved.uplinks.values())
    by_pod = {User(namespace_of(pod), pod.level, pod.uid): count for pod, count in _pod_bytes(desired, moved)}
    pod_bytes = sum(by_pod.values())
    if pod_bytes > link_bytes:
        return {user: count * link_bytes // pod_bytes for user, count in by_pod.items()}
    return by_pod | {User(HOST, host_level(desired, direction)): link_bytes - pod_bytes}


def _extended(excess: Excess | None, limit_bps: int, moved_bytes: int, elapsed_s: float) -> Excess:
    rate_bps = round(8 * moved_bytes / elapsed_s)
    if excess is None or excess.limit_bps != limit_bps:
        excess = Excess(limit_bps, 0.0, 0)
    if rate_bps <= limit_bps:
        return excess
    return Excess(limit_bps, excess.seconds + elapsed_s, max(excess.peak_bps, rate_bps))


def _shared_limits(desired: DesiredState, moved: PerDirection[Moved]) -> Iterator[tuple[SharedKey, int, int]]:
    """Yield the key, the rate and the bytes of each shared limit. It covers only what the uplinks carried."""
    for limit, pods in desired.shared_limits.items():
        for direction in Direction:
            if limit_bps := limit.bps[direction]:
                pod_bytes = sum(moved[direction].link_pods.get(pod.uid, 0) for pod in pods)
                link_bytes = sum(moved[direction].uplinks.values())
                yield (limit.namespace, limit.level, direction), limit_bps, min(pod_bytes, link_bytes)


def _limited_pods(desired: DesiredState, moved: PerDirection[Moved]) -> Iterator[tuple[Key, int, int]]:
    """Yield the key, the limit and the bytes of each measured pod and direction that has a limit."""
    for direction in Direction:
        pods = moved[direction].pods or {}
        for pod in desired.pods:
            if (limit_bps := pod.limits_bps[direction]) and pod.uid in pods:
                yield (pod.uid, direction), limit_bps, pods[pod.uid]


def _link_use(
    use: LinkUse,
    desired: DesiredState,
    direction: Direction,
    moved: Moved,
    *,
    elapsed_s: float,
    baseline_bps: int | None,
) -> LinkUse:
    level_bytes = _level_bytes(desired, direction, moved)
    link_load = load(desired, direction, moved.uplinks, elapsed_s)
    has_total = link_load is not None
    is_full = (link_load or 0) >= FULL_FRACTION
    could_hold_a_burst = (link_load or 0) * elapsed_s >= FULL_FRACTION * SHORT_INTERVAL_S
    rate_bps = 8 * sum(moved.uplinks.values()) / elapsed_s
    is_at_baseline = is_near(rate_bps, baseline_bps)
    return LinkUse(
        has_levels=moved.pods is not None,
        baseline_s=use.baseline_s + elapsed_s if is_at_baseline else use.baseline_s,
        rates_bps=level_bytes.map(lambda count: round(8 * count / elapsed_s)),
        sent_bytes=_add(use.sent_bytes, level_bytes),
        total_known_s=use.total_known_s + elapsed_s if has_total else use.total_known_s,
        full_s=use.full_s + elapsed_s if is_full else use.full_s,
        full_bytes=_add(use.full_bytes, level_bytes) if is_full else use.full_bytes,
        idle_s=0 if could_hold_a_burst else use.idle_s + elapsed_s,
    )


def _level_bytes(desired: DesiredState, direction: Direction, moved: Moved) -> PerLevel[int]:
    """Divide the uplinks' bytes among the levels."""
    if moved.pods is None or awaits_pods(desired):
        return _ZEROS
    link_bytes = sum(moved.uplinks.values())
    by_level = dict.fromkeys(Level, 0)
    for pod, count in _pod_bytes(desired, moved):
        by_level[pod.level] += count
    pod_bytes = sum(by_level.values())
    if pod_bytes > link_bytes:
        return PerLevel(*(count * link_bytes // pod_bytes for count in by_level.values()))
    by_level[host_level(desired, direction)] += link_bytes - pod_bytes
    return PerLevel(*by_level.values())


def _pod_bytes(desired: DesiredState, moved: Moved) -> Iterator[tuple[DesiredPod, int]]:
    """Yield the active pods. None sent more through the link than it carried, however busy it is within the node."""
    link_bytes = sum(moved.uplinks.values())
    for pod in desired.pods:
        if count := moved.link_pods.get(pod.uid):
            yield pod, min(link_bytes, count)


def host_level(desired: DesiredState, direction: Direction) -> Level:
    """Return the level of the host's traffic. The devices' counters do not separate pulls from the rest."""
    level = desired.host_ingress if direction is Direction.RX and not desired.has_only_pulls else None
    return level or Level.L0


def _add(first: PerLevel[int], second: PerLevel[int]) -> PerLevel[int]:
    return PerLevel(*(first[level] + second[level] for level in Level))

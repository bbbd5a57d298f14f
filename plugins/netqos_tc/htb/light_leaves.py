"""Find the light leaves of a tree: those that wait for their turn although they use less than their share.

`netqos_tc.htb.own_rates` gives them a rate of their own. Rates are bytes per second.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import fmean
from typing import Final, NamedTuple

from netqos.engine.usage.light import LIGHT_SHARE, busy_rate
from netqos_tc.htb.hierarchy import Hierarchy
from netqos_tc.model import handles

REACHED: Final = 0.9
"""The fraction from which a ceiling or a guarantee counts as reached."""

HALF_LIFE_S: Final = 2.0
"""A leaf's recent rate follows a rise at once, and a fall at this pace.

So a pod that has used its own rate on top of its share loses as much again before it counts as light.
"""

HOLD_S: Final = 4.0
"""A class counts as full for this long after its leaves last waited, because their queues are only sampled."""

KEEP_S: Final = 60.0
"""A light leaf stays so for this long after its class was last full, so that it is ready for a job's next burst."""

WEIGHTED: Final = frozenset({*handles.HOST_LEAVES, *handles.DOWNLOADS.values()})
"""The host's leaves, which have the share of several pods."""

_NEAR_SHARE: Final = 0.25
"""Above this fraction of its share, a leaf's turns and the rate of a light leaf can add up to more than the share."""

_IDLE_RATE: Final = 100
_TOLERANCE: Final = 0.03


class LeafTraffic(NamedTuple):
    """A leaf's rate over an interval, whether it dropped packets or had a backlog at the end, and its own rate."""

    rate: float
    has_waited: bool
    own_rate: float = 0


class RecentShare(NamedTuple):
    """What a busy leaf got below a class that was last full at `full_at_s`."""

    rate: float
    full_at_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """The state of one tree, by minor: each active leaf's recent rate, and when each full class was last seen so.

    `light_rates` are the recent rates of the light leaves. `shortfalls` has the leaves with a limit, and how far each
    is below its share, or above if negative. A low limit has a short queue or quantum, and so short turns.
    `recent_shares` has the classes that were full within `KEEP_S`.
    """

    recent_rates: Mapping[int, float] = field(default_factory=dict)
    full_at_s: Mapping[int, float] = field(default_factory=dict)
    recent_shares: Mapping[int, RecentShare] = field(default_factory=dict)
    light_rates: Mapping[int, float] = field(default_factory=dict)
    shortfalls: Mapping[int, float] = field(default_factory=dict)


def step(
    history: History, tree: Hierarchy, traffic: Mapping[int, LeafTraffic], *, now_s: float, interval_s: float
) -> History:
    """Add an interval. `traffic` has the leaves that sent or waited in it."""
    traffic = {leaf: moved for leaf, moved in traffic.items() if leaf in tree.ancestors}
    decay = 0.5 ** (interval_s / HALF_LIFE_S)
    recent = {
        leaf: rate * decay
        for leaf, rate in history.recent_rates.items()
        if rate * decay >= _IDLE_RATE and leaf in tree.ancestors
    }
    recent |= {leaf: max(moved.rate, recent.get(leaf, 0)) for leaf, moved in traffic.items()}
    below: dict[int, dict[int, float]] = defaultdict(dict)
    for leaf, moved in traffic.items():
        for minor in (leaf, *tree.ancestors[leaf]):
            below[minor][leaf] = moved.rate
    full_at_s = {minor: at_s for minor, at_s in history.full_at_s.items() if now_s - at_s < HOLD_S}
    causes = {leaf: _cause_of_wait(leaf, tree, below) for leaf, moved in traffic.items() if moved.has_waited}
    full_at_s |= {minor: now_s for minor in causes.values() if minor is not None}
    busy_rates = {minor: _share(minor, {leaf: traffic[leaf] for leaf in below[minor]}) for minor in full_at_s}
    recent_shares = _recent_shares(history, busy_rates, full_at_s, now_s=now_s, decay=decay)
    light, shortfalls = {}, {}
    for leaf, rate in recent.items():
        if history.full_at_s and leaf not in history.recent_rates and traffic[leaf].has_waited:
            continue  # a job that began during the interval looks slower than it is
        share = min((busy_rates[minor] for minor in tree.ancestors[leaf] if minor in busy_rates), default=0)
        if rate < LIGHT_SHARE * share and not _is_slowed_by_its_quantum(leaf, tree, traffic, share):
            light[leaf] = rate
        elif leaf in history.light_rates:
            # A leaf that waits for a full class may be a job, so only the present share counts for it.
            is_competing = causes.get(leaf) is not None
            shares = [recent_shares[minor].rate for minor in tree.ancestors[leaf] if minor in recent_shares]
            if not is_competing and rate < LIGHT_SHARE * min(shares, default=0):
                light[leaf] = rate
        if share and leaf in traffic and tree.is_limited(leaf):
            shortfalls[leaf] = _shortfall(traffic[leaf], min(share, tree.classes[leaf].ceil))
    return History(
        recent_rates=recent,
        full_at_s=full_at_s,
        recent_shares=recent_shares,
        light_rates=light,
        shortfalls=shortfalls,
    )


def _recent_shares(
    history: History,
    busy_rates: Mapping[int, float],
    full_at_s: Mapping[int, float],
    *,
    now_s: float,
    decay: float,
) -> dict[int, RecentShare]:
    """Follow a share's rise at once, and its fall only in a full class, because a burst's end understates it."""
    shares = {
        minor: share for minor, share in history.recent_shares.items() if now_s - share.full_at_s < KEEP_S
    }
    for minor, rate in busy_rates.items():
        earlier_rate = shares[minor].rate if minor in shares else 0
        if full_at_s[minor] == now_s:
            earlier_rate *= decay
        shares[minor] = RecentShare(max(rate, earlier_rate), full_at_s[minor])
    return shares


def _is_slowed_by_its_quantum(
    leaf: int, tree: Hierarchy, traffic: Mapping[int, LeafTraffic], share: float
) -> bool:
    """Check for a busy leaf that only looks light, because a shared limit shortens its turns.

    It gets just its shortfall. Twice its rate, on top of its turns, would exceed its share.
    """
    moved = traffic.get(leaf)
    if moved is None or not moved.has_waited or moved.own_rate or moved.rate <= _NEAR_SHARE * share:
        return False
    level, quantum = tree.ancestors[leaf][-1], tree.classes[leaf].quantum or 0
    neighbours = (other for other in traffic.keys() - WEIGHTED if tree.ancestors[other][-1] == level)
    return any((tree.classes[other].quantum or 0) > quantum for other in neighbours)


def _shortfall(moved: LeafTraffic, share: float) -> float:
    missing = share - moved.rate
    is_served = missing > 0 and not moved.has_waited
    return 0 if is_served or abs(missing) < _TOLERANCE * share else missing


def _cause_of_wait(leaf: int, tree: Hierarchy, below: Mapping[int, Mapping[int, float]]) -> int | None:
    """Return the lowest class above a leaf that is full. Return None if there is none, or the leaf is at its limit."""
    level = tree.ancestors[leaf][-1]
    for minor, parent in pairwise((leaf, *tree.ancestors[leaf])):
        ceil = tree.classes[minor].ceil
        if ceil < tree.classes[parent].ceil and sum(below[minor].values()) >= REACHED * ceil:
            return None if minor == leaf else minor
    # Within its guarantee a level waits only for its own bursts.
    return level if sum(below[level].values()) >= REACHED * tree.classes[level].rate else None


def _share(minor: int, traffic: Mapping[int, LeafTraffic]) -> float:
    """Return the share of a busy leaf below a full class. In a level, that is what it gets by taking turns.

    Below a limit, own rates can be most of the traffic, so the share is the mean rate of the leaves that take turns.
    """
    borrowed = {leaf: max(moved.rate - moved.own_rate, 0) for leaf, moved in traffic.items()}
    pod_rates = [rate for leaf, rate in borrowed.items() if leaf not in WEIGHTED]
    host_rates = [rate for leaf, rate in borrowed.items() if leaf in WEIGHTED]
    by_turns = busy_rate(pod_rates, host_rates=host_rates)
    if minor in handles.INNER:
        return by_turns
    busy = [traffic[leaf].rate for leaf, rate in borrowed.items() if rate >= LIGHT_SHARE * by_turns]
    return fmean(busy) if busy else by_turns

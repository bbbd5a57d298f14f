"""Find the leaves of an HTB tree that wait for their turn although they use less than their share.

Each pod has a leaf class in a priority level, either directly or below a class with a limit. When such a parent has no
bandwidth to spare, its leaves take turns, and a service's message waits behind every batch job. This module tells the
two apart from the leaves' counters, about once a second. `netqos_tc.htb.own_rates` then gives the service an *own
rate*, which HTB serves before the turns.

- A leaf *waits* if it drops packets or has a backlog. Its *recent rate* is its peak rate, fading over a few seconds.
- A level or a class with a limit is *full* if it has reached its guarantee or limit, and a leaf below it waits.
- The *share* of a full class is the rate that a busy leaf of weight 1 gets in it.
- A leaf is *light* if its recent rate is below three quarters of its share (`LIGHT_SHARE`).
- A leaf *works in bursts* if it has paused after a large transfer, until it sends for a few seconds without a pause.
- The *shortfall* of a leaf with a limit is how far it is below its share. A low limit gives the leaf a short queue or
  a small quantum, so it sends less in a turn than the others.

Example: a level is guaranteed 7.5 MB/s of a link of 25 MB/s. Two jobs send 12 MB/s each and have a backlog, and a
service sends 1 MB/s. The jobs wait while the level is beyond its guarantee, so the level is full, with a share of
12 MB/s. The service is below 9 MB/s, so it is light. If the jobs pause and the service goes on, it stays light for
another minute.

Rates are bytes per second, and a class is identified by the minor of its classid.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from itertools import pairwise
from statistics import fmean
from typing import Final, NamedTuple

from netqos.engine.usage.light import LIGHT_SHARE, unit_rate
from netqos_tc.htb.hierarchy import Hierarchy
from netqos_tc.model import handles

REACHED: Final = 0.9
"""The fraction from which a ceiling or a guarantee counts as reached."""

HALF_LIFE_S: Final = 2.0
"""A leaf's *recent rate* follows a rise of its rate at once. After a fall, it halves in this time.

The slow fall keeps a pod from gaining by being light and greedy in turn. After sending its own rate on top of its
share, the pod must stay below the share for a while to count as light again. That costs it as much as it has gained.
"""

HOLD_S: Final = 4.0
"""A class counts as full for this long after its leaves last waited, because their queues are only sampled."""

KEEP_S: Final = 60.0
"""A light leaf stays so for this long after its class was last full, so that it is ready for a job's next burst."""

HOSTS_LEAVES: Final = frozenset({*handles.HOST_LEAVES, *handles.DOWNLOADS.values()})
"""The host's leaves, which have the share of several pods."""

_NEAR_SHARE: Final = 0.25
"""A busy leaf above this fraction of its share could exceed the share if it got the own rate of a light leaf.

`_is_slowed_by_its_quantum` finds such leaves, and derives the number.
"""

_IDLE_RATE: Final = 100
"""A silent leaf is forgotten once its recent rate has fallen below this."""

_TRANSFER_RATE: Final = 250_000
_PAUSE_FRACTION: Final = 0.1
"""A leaf pauses if it falls below this fraction of its recent rate. That counts from `_TRANSFER_RATE`."""

_TOLERANCE: Final = 0.03
"""A leaf that misses its share by less than this fraction, either way, has no shortfall."""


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
    """The state of one tree after an interval, by minor.

    - `recent_rates`: the recent rate of each active leaf.
    - `full_at_s`: the classes that count as full, and when each was last seen so.
    - `recent_shares`: the shares of the classes that were full within `KEEP_S`.
    - `light_rates`: the recent rates of the light leaves.
    - `shortfalls`: how far each leaf with a limit is below its share, or above it if negative.
    - `paused_at_s`: the leaves that work in bursts, and when each last paused.
    """

    recent_rates: Mapping[int, float] = field(default_factory=dict)
    full_at_s: Mapping[int, float] = field(default_factory=dict)
    recent_shares: Mapping[int, RecentShare] = field(default_factory=dict)
    light_rates: Mapping[int, float] = field(default_factory=dict)
    shortfalls: Mapping[int, float] = field(default_factory=dict)
    paused_at_s: Mapping[int, float] = field(default_factory=dict)

    def without_deleted_leaves(self, tree: Hierarchy) -> History:
        """Drop the claims of the leaves that `tree` no longer has. A pod can end at any time between two intervals."""
        return replace(
            self,
            light_rates={leaf: rate for leaf, rate in self.light_rates.items() if leaf in tree.ancestors},
            shortfalls={leaf: rate for leaf, rate in self.shortfalls.items() if leaf in tree.ancestors},
        )


def step(
    history: History, tree: Hierarchy, traffic: Mapping[int, LeafTraffic], *, now_s: float, interval_s: float
) -> History:
    """Return the history after one more interval. `traffic` has the leaves that sent or waited in it."""
    # 1. Update the recent rates. Only the leaves below a level take part.
    traffic = {leaf: sample for leaf, sample in traffic.items() if leaf in tree.ancestors}
    decay = 0.5 ** (interval_s / HALF_LIFE_S)
    recent_rates = _recent_rates(history, tree, traffic, decay)

    # 2. Find the full classes, by asking of each waiting leaf which class it waits for.
    rates_below = _rates_below(tree, traffic)
    causes = _causes_of_waits(tree, traffic, rates_below)
    full_at_s = {minor: at_s for minor, at_s in history.full_at_s.items() if now_s - at_s < HOLD_S}
    full_at_s |= dict.fromkeys(causes.values(), now_s)

    # 3. Measure the share in each full class, and remember it for the pauses between a job's bursts.
    shares = {minor: _share(minor, tree, rates_below[minor], traffic) for minor in full_at_s}
    recent_shares = _recent_shares(history, shares, full_at_s, now_s=now_s, decay=decay)

    # 4. Compare each leaf with the lowest share above it, which is 0 if no class above it is full.
    light_rates = {}
    shortfalls = {}
    for leaf, recent_rate in recent_rates.items():
        if _is_starting_job(leaf, history, traffic):
            continue
        share = min((shares[minor] for minor in tree.ancestors[leaf] if minor in shares), default=0)
        is_below_share = recent_rate < LIGHT_SHARE * share
        is_light = is_below_share and not _is_slowed_by_its_quantum(leaf, tree, traffic, share)

        # A light leaf stays light by the remembered share. But a leaf that waits for a full class may be a
        # job, so only the present share counts for it.
        if not is_light and leaf in history.light_rates and leaf not in causes:
            is_light = recent_rate < LIGHT_SHARE * _lowest_recent_share(leaf, tree, recent_shares)
        if is_light:
            light_rates[leaf] = recent_rate

        # A limit can shorten a leaf's turns. The leaf is due its share of the class that it waits for now, or its
        # limit if that is lower. A shared limit that was full earlier says nothing of that share.
        if share and leaf in traffic and tree.is_limited(leaf):
            due_rate = (shares[causes[leaf]] if leaf in causes else share) * tree.weights.get(leaf, 1)
            shortfalls[leaf] = _shortfall(traffic[leaf], min(due_rate, tree.classes[leaf].ceil))

    return History(
        recent_rates=recent_rates,
        full_at_s=full_at_s,
        recent_shares=recent_shares,
        light_rates=light_rates,
        shortfalls=shortfalls,
        paused_at_s=_pauses(history, recent_rates, traffic, now_s),
    )


def _recent_rates(
    history: History, tree: Hierarchy, traffic: Mapping[int, LeafTraffic], decay: float
) -> dict[int, float]:
    """Decay the earlier rates, and raise each to its leaf's present rate. Forget idle and deleted leaves."""
    recent_rates = {}
    for leaf, earlier_rate in history.recent_rates.items():
        decayed_rate = earlier_rate * decay
        if decayed_rate >= _IDLE_RATE and leaf in tree.ancestors:
            recent_rates[leaf] = decayed_rate
    for leaf, sample in traffic.items():
        recent_rates[leaf] = max(sample.rate, recent_rates.get(leaf, 0))
    return recent_rates


def _pauses(
    history: History, recent_rates: Mapping[int, float], traffic: Mapping[int, LeafTraffic], now_s: float
) -> dict[int, float]:
    """Return when each leaf that works in bursts last paused. Forget those that have sent for `HOLD_S` since."""
    paused_at_s = {leaf: at_s for leaf, at_s in history.paused_at_s.items() if now_s - at_s < HOLD_S}
    for leaf, recent_rate in recent_rates.items():
        rate = traffic[leaf].rate if leaf in traffic else 0
        had_a_transfer = recent_rate >= _TRANSFER_RATE or leaf in history.paused_at_s
        if had_a_transfer and rate < _PAUSE_FRACTION * recent_rate:
            paused_at_s[leaf] = now_s
    return paused_at_s


def _rates_below(tree: Hierarchy, traffic: Mapping[int, LeafTraffic]) -> defaultdict[int, dict[int, float]]:
    """Return for each class the rates of the leaves below it. A leaf counts as below itself."""
    rates_below: defaultdict[int, dict[int, float]] = defaultdict(dict)
    for leaf, sample in traffic.items():
        for minor in (leaf, *tree.ancestors[leaf]):
            rates_below[minor][leaf] = sample.rate
    return rates_below


def _causes_of_waits(
    tree: Hierarchy, traffic: Mapping[int, LeafTraffic], rates_below: Mapping[int, Mapping[int, float]]
) -> dict[int, int]:
    """Return the leaves that have waited for a full class, each with that class."""
    causes = {}
    for leaf, sample in traffic.items():
        if not sample.has_waited:
            continue
        cause = _cause_of_wait(leaf, tree, rates_below)
        if cause is not None:
            causes[leaf] = cause
    return causes


def _cause_of_wait(leaf: int, tree: Hierarchy, rates_below: Mapping[int, Mapping[int, float]]) -> int | None:
    """Return the lowest class above a leaf that is full. Return None if there is none, or the leaf is at its limit."""
    for minor, parent in pairwise((leaf, *tree.ancestors[leaf])):
        ceil = tree.classes[minor].ceil
        has_limit = ceil < tree.classes[parent].ceil
        if has_limit and sum(rates_below[minor].values()) >= REACHED * ceil:
            return None if minor == leaf else minor

    # No limit is reached, which leaves the level. A level below its guarantee has bandwidth to spare, so it
    # is not full: its leaves have waited only because their own packets came in a burst.
    level = tree.ancestors[leaf][-1]
    guarantee = tree.classes[level].rate
    return level if sum(rates_below[level].values()) >= REACHED * guarantee else None


def _share(
    minor: int, tree: Hierarchy, leaf_rates: Mapping[int, float], traffic: Mapping[int, LeafTraffic]
) -> float:
    """Return the share of a busy leaf below the full class `minor`, whose leaves sent at `leaf_rates`."""
    # A leaf's own rate is served first. Only the traffic beyond that rate is borrowed, by taking turns.
    borrowed_rates = {leaf: max(rate - traffic[leaf].own_rate, 0) for leaf, rate in leaf_rates.items()}
    weights = {leaf: tree.weights.get(leaf, 1) for leaf in leaf_rates}
    pod_rates = [(rate, weights[leaf]) for leaf, rate in borrowed_rates.items() if leaf not in HOSTS_LEAVES]
    host_rates = [(rate, weights[leaf]) for leaf, rate in borrowed_rates.items() if leaf in HOSTS_LEAVES]
    share_by_turns = unit_rate(pod_rates, host_rates=host_rates)
    is_level = minor in handles.INNER
    if is_level:
        return share_by_turns

    # Below a limit, own rates can be most of the traffic. So there the share is the mean rate, own rates
    # included, of the leaves that take turns.
    busy_from = LIGHT_SHARE * share_by_turns
    busy_rates = [
        leaf_rates[leaf] / weights[leaf]
        for leaf, rate in borrowed_rates.items()
        if rate >= busy_from * weights[leaf]
    ]
    return fmean(busy_rates) if busy_rates else share_by_turns


def _recent_shares(
    history: History,
    shares: Mapping[int, float],
    full_at_s: Mapping[int, float],
    *,
    now_s: float,
    decay: float,
) -> dict[int, RecentShare]:
    """Merge the present `shares` into those of the last `KEEP_S`. A rise counts at once."""
    recent_shares = {
        minor: share for minor, share in history.recent_shares.items() if now_s - share.full_at_s < KEEP_S
    }
    for minor, share_rate in shares.items():
        earlier_rate = recent_shares[minor].rate if minor in recent_shares else 0
        # An interval in which a job's burst ends understates the share. So the remembered share decays only
        # in the intervals in which the class is seen to be full.
        if full_at_s[minor] == now_s:
            earlier_rate *= decay
        recent_shares[minor] = RecentShare(max(share_rate, earlier_rate), full_at_s[minor])
    return recent_shares


def _is_starting_job(leaf: int, history: History, traffic: Mapping[int, LeafTraffic]) -> bool:
    """Check for a leaf that became active while a class was full, and has waited already.

    A job that began during the interval looks slower than it is, so it is judged only after the next one.
    """
    was_any_class_full = bool(history.full_at_s)
    return was_any_class_full and leaf not in history.recent_rates and traffic[leaf].has_waited


def _is_slowed_by_its_quantum(
    leaf: int, tree: Hierarchy, traffic: Mapping[int, LeafTraffic], share: float
) -> bool:
    """Check for a busy leaf that only looks light, because its namespace's shared limit shortens its turns.

    Such a leaf must get only its shortfall. As a light leaf it would get twice its rate on top of what its turns give
    it, and so three times its rate in all. That exceeds the share if the leaf is above a third of it. But `own_rates`
    also rounds up by a factor of up to 1.41, which makes it nearly four times. So `_NEAR_SHARE` is a quarter.
    """
    sample = traffic.get(leaf)
    if sample is None or not sample.has_waited:
        return False  # not busy
    if sample.own_rate or sample.rate <= _NEAR_SHARE * share:
        return False  # it has an own rate already, or is so slow that one would not lift it above its share

    # Its turns are short if another active pod of its level has a larger quantum.
    level = tree.ancestors[leaf][-1]
    quantum = tree.classes[leaf].quantum or 0
    pod_leaves = (other for other in traffic.keys() - HOSTS_LEAVES if tree.ancestors[other][-1] == level)
    return any((tree.classes[other].quantum or 0) > quantum for other in pod_leaves)


def _lowest_recent_share(leaf: int, tree: Hierarchy, recent_shares: Mapping[int, RecentShare]) -> float:
    """Return the lowest remembered share among the classes above a leaf, or 0 if none has one."""
    rates = [recent_shares[minor].rate for minor in tree.ancestors[leaf] if minor in recent_shares]
    return min(rates, default=0)


def _shortfall(sample: LeafTraffic, share: float) -> float:
    """Return the rate that a leaf lacks of `share`, which is negative if it got more."""
    missing_rate = share - sample.rate
    wants_no_more = missing_rate > 0 and not sample.has_waited
    if wants_no_more or abs(missing_rate) < _TOLERANCE * share:
        return 0
    return missing_rate

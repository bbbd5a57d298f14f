"""Raise the HTB rate of the leaves that would otherwise wait too long or get less than their share.

Each pod has a leaf class in one of the priority levels L0, L1 and L2. The tree is planned with tiny leaf rates, so the
leaves borrow nearly everything and take turns. In a full level, a service's message then waits for the turns of all
batch jobs. But HTB serves a leaf within its rate before any leaf that borrows. So two kinds of leaf get an *own rate*,
which is added to the planned one. `netqos_tc.htb.light_leaves` finds both:

- A *light* leaf uses well below its *share*, which is what a busy leaf gets. It asks for at least twice its recent
  rate. In L0 and L1 it also gets a burst. If it turns greedy, it loses both at the next decision.
- In any level, a low limit can give a leaf too short a queue to fill its turn. Such a leaf asks for a *top-up*: the
  rate that it lacks of its share.

Not every light leaf gets an own rate. The host's leaves get none, nor do L2 leaves without a limit, unless L2 has
weights. Each level admits only so many leaves. A leaf can also get less than it asks for, because of its ceiling or
a parent's budget.

A leaf within its rate also ignores its parents. So each parent has a *budget* for all the rates below it: half of a
level's guarantee, or the whole of a limit. The planned rates, which include the minimums of the pods' traffic rules,
come first. Each burst is in proportion to its rate, so the budget bounds the sum of the bursts too.

Example: L1 is guaranteed 7,500 kB/s and has eight leaves, planned at 1 kB/s each. That leaves 3,742 kB/s of its budget.
Five leaves are light. Rates are rounded up to a power of the square root of 2.

    leaves           recent rate    needed       desired      granted      burst
    one service      1,000 kB/s     2,097 kB/s   2,097 kB/s   2,097 kB/s   140 kB
    four quiet pods     10 kB/s        23 kB/s     524 kB/s     262 kB/s    26 kB

A leaf *needs* twice its recent rate. It *desires* at least `MESSAGE_RATE`, whose burst holds a whole message. Here the
desired rates add up to 4,194 kB/s, which does not fit. So the quiet pods get half of theirs, which is still more than
they need.

Rates are bytes per second, and a class is identified by the minor of its classid. `netqos_tc.balancer` writes the
rates. When a leaf first gets one, its token debt may be cleared too (`netqos_tc.kernel.token_debt`).
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Set
from dataclasses import replace
from itertools import accumulate
from typing import Final, NamedTuple

from netqos.model.levels import Level
from netqos_tc.htb import params
from netqos_tc.htb.hierarchy import Hierarchy
from netqos_tc.htb.light_leaves import HOSTS_LEAVES, History
from netqos_tc.model import handles
from netqos_tc.model.specs import ClassSpec

MARGIN: Final = 2
"""A light leaf needs this multiple of its recent rate, so that it has tokens for most of its messages."""

BURST_S: Final = 0.1
"""A leaf's burst is what its own rate sends in this time, up to `MAX_BURST_BYTES`.

With the default guarantees, the bursts of L1 add up to at most 15 ms of the link.
"""

MAX_BURST_BYTES: Final = 140_000

MESSAGE_RATE: Final = 2**19
"""At this rate the burst holds a message of 32 kB and some small ones. Any light leaf gets it if the budget lasts."""

_MAX_TOP_UP: Final = 4
"""A top-up is at most this multiple of the leaf's recent rate, because the leaf may want no more."""

_MIN_PACKET_SHARE: Final = 0.25
"""Even the quietest leaf is expected to send this fraction of the largest packet at once."""

_STEP: Final = 2**0.5
_L2: Final = handles.LEVELS[Level.L2]


class _Request(NamedTuple):
    """The own rate that a leaf needs, and the one that it gets if the budgets allow."""

    needed: float
    desired: float


def grant(tree: Hierarchy, history: History, applied: Mapping[int, ClassSpec]) -> dict[int, ClassSpec]:
    """Return the classes of the leaves that get an own rate. `applied` has those that have one now."""
    history = history.without_deleted_leaves(tree)

    # 1. Each leaf with an own rate can overshoot its burst by a packet, so a level admits only so many.
    light_rates = _admit_light_leaves(tree, history, applied.keys())

    # 2. Work out each leaf's rate as if there were no budgets.
    requests = _request_rates(tree, history, light_rates, applied)

    # 3. The planned rate and the own rate together must stay within the leaf's ceiling.
    rates = _desired_within_ceilings(tree, requests)

    # 4. HTB does not hold these rates to the parents' limits, so cut them to each parent's budget here.
    for parent, leaves in _group_by_parent(tree, rates):
        spare_rate = _budget(parent, tree.classes[parent]) - tree.leaf_rates[parent]
        rates_below = {leaf: rates[leaf] for leaf in leaves}
        rates |= _fit(rates_below, requests, spare_rate)

    # 5. A leaf whose rate was cut to nothing stays as planned.
    return {leaf: _class_with_own_rate(leaf, tree, rate) for leaf, rate in rates.items() if rate >= 1}


def _admit_light_leaves(tree: Hierarchy, history: History, granted: Set[int]) -> dict[int, float]:
    """Return the recent rates of the light leaves that may have an own rate. The `granted` leaves have one now.

    HTB lets a leaf with any tokens send a whole packet, so each admitted leaf can exceed its burst by one packet. In
    each level, these packets may add up to as many bytes as the bursts may: `BURST_S` of the level's budget.
    """

    def rank(leaf: int) -> float:
        # The busiest leaves come first, because the planned rate serves the quietest. A granted leaf counts
        # double, so it keeps its place against a slightly busier one.
        return history.light_rates[leaf] * (MARGIN if leaf in granted else 1)

    spare_bytes = {level: _budget(level, tree.classes[level]) * BURST_S for level in handles.LEVELS.values()}
    candidates = [leaf for leaf in history.light_rates if _can_gain(leaf, tree)]
    ranked = sorted(candidates, key=rank, reverse=True)

    # Jobs that work in bursts look light beside a longer transfer, and are busier than a service. So that they do
    # not take its place, such leaves keep their rank only for half of the bytes. The others come last.
    bursty = [leaf for leaf in ranked if leaf in history.paused_at_s]
    half_bytes = {level: count / 2 for level, count in spare_bytes.items()}
    postponed = set(bursty).difference(_fitting(bursty, tree, history, half_bytes))
    ranked.sort(key=lambda leaf: leaf in postponed)
    return {leaf: history.light_rates[leaf] for leaf in _fitting(ranked, tree, history, spare_bytes)}


def _fitting(
    leaves: Iterable[int], tree: Hierarchy, history: History, level_bytes: Mapping[int, float]
) -> Iterator[int]:
    """Yield the leaves, in order, as far as one packet of each fits into the bytes of its level."""
    spare_bytes = dict(level_bytes)
    for leaf in leaves:
        level = tree.ancestors[leaf][-1]
        # The quantum is the size of the leaf's largest packet. A quiet leaf is expected to send less at once:
        # the bytes of one second at its recent rate.
        largest_bytes = tree.classes[leaf].quantum or 0
        packet_bytes = min(max(history.light_rates[leaf], _MIN_PACKET_SHARE * largest_bytes), largest_bytes)
        if packet_bytes <= spare_bytes[level]:
            spare_bytes[level] -= packet_bytes
            yield leaf


def _budget(parent: int, spec: ClassSpec) -> int:
    """Return the most that the rates below a class may add up to: half of a level's guarantee, or a limit."""
    is_level = parent in handles.INNER
    return spec.rate // 2 if is_level else spec.ceil


def _can_gain(leaf: int, tree: Hierarchy) -> bool:
    """Check whether a light leaf has a use for an own rate."""
    if leaf in HOSTS_LEAVES:
        return False  # the host has separate leaves for its thin flows
    # L2 is promised no short delay. But its pods must reach their limits, and must not wait for the long turns of
    # weighted pods.
    level = tree.ancestors[leaf][-1]
    return level != _L2 or tree.is_limited(leaf) or level in tree.weighted_levels


def _request_rates(
    tree: Hierarchy, history: History, light_rates: Mapping[int, float], applied: Mapping[int, ClassSpec]
) -> dict[int, _Request]:
    """Return the requests of the leaves with a shortfall, and of the admitted light leaves in `light_rates`."""

    def current_rate(leaf: int) -> int:
        return applied[leaf].rate - tree.classes[leaf].rate if leaf in applied else 0

    requests: dict[int, _Request] = {}
    for leaf, shortfall in history.shortfalls.items():
        # The shortfall was measured with the current own rate, so it corrects that rate, up or down.
        top_up = min(current_rate(leaf) + shortfall, _MAX_TOP_UP * history.recent_rates[leaf])
        requests[leaf] = _Request(needed=top_up, desired=top_up)

    for leaf, recent_rate in light_rates.items():
        # A leaf that is both light and short of its share gets the higher of the two rates.
        is_short = history.shortfalls.get(leaf, 0) > 0
        top_up = requests[leaf].needed if is_short else 0
        requests[leaf] = _Request(
            needed=max(top_up, _round_up_to_step(MARGIN * recent_rate)),
            desired=max(top_up, _desired_light_rate(recent_rate, current_rate(leaf))),
        )
    return requests


def _round_up_to_step(rate: float) -> int:
    """Round up to a power of `_STEP`. A rate that is one already stays, despite floating-point error."""
    steps = math.ceil(math.log(max(rate, 1), _STEP) - 1e-9)
    return round(_STEP**steps)


def _desired_light_rate(recent_rate: float, current_rate: int) -> int:
    """Return a light leaf's desired rate. A current rate that suits it stays, so that a steady pod causes no writes."""
    enough = max(MARGIN * recent_rate, MESSAGE_RATE)
    if enough <= current_rate <= 2 * enough:
        return current_rate
    return _round_up_to_step(enough)


def _desired_within_ceilings(tree: Hierarchy, requests: Mapping[int, _Request]) -> dict[int, float]:
    """Return the positive desired rates, each cut to the gap between its leaf's planned rate and ceiling."""
    rates: dict[int, float] = {}
    for leaf, request in requests.items():
        if request.desired > 0:
            planned = tree.classes[leaf]
            rates[leaf] = min(request.desired, planned.ceil - planned.rate)
    return rates


def _group_by_parent(tree: Hierarchy, rates: Mapping[int, float]) -> list[tuple[int, list[int]]]:
    """Return each class above the leaves in `rates`, with those of them that are anywhere below it.

    The deepest classes come first, so that a level's budget is shared among rates that already fit their limits.
    """
    groups: dict[tuple[int, int], list[int]] = defaultdict(list)
    for leaf in rates:
        for depth, parent in enumerate(reversed(tree.ancestors[leaf])):
            groups[depth, parent].append(leaf)
    return [(parent, leaves) for (_depth, parent), leaves in sorted(groups.items(), reverse=True)]


def _fit(
    rates: Mapping[int, float], requests: Mapping[int, _Request], spare_rate: int
) -> Mapping[int, float]:
    """Lower the rates until their sum fits: first the part that exceeds each leaf's need, and then the highest rates.

    Both fall in coarse steps, so that a small change in one pod's traffic does not rewrite the other classes.
    """
    if spare_rate <= 0:
        return dict.fromkeys(rates, 0)

    needs = {leaf: min(rate, requests[leaf].needed) for leaf, rate in rates.items()}
    if sum(needs.values()) > spare_rate:
        return _cap_highest(needs, spare_rate)

    # The needs fit, so only the rates beyond them are cut. Each leaf keeps its need or a common allowance,
    # whichever is higher. The allowance halves until the sum fits.
    fitted = rates
    allowance = float(MESSAGE_RATE)
    while sum(fitted.values()) > spare_rate:
        fitted = {leaf: min(rates[leaf], max(need, allowance)) for leaf, need in needs.items()}
        allowance //= 2
    return fitted


def _cap_highest(rates: Mapping[int, float], spare_rate: int) -> Mapping[int, float]:
    """Share `spare_rate` max-min fairly: the low rates stay, and the others get equal parts of the rest."""
    ordered = sorted(rates.values())
    lower_sums = accumulate(ordered[:-1], initial=0.0)
    cap = max((spare_rate - lower_sum) / (len(ordered) - count) for count, lower_sum in enumerate(lower_sums))

    # Round down, with eight steps to each doubling.
    cap = 2 ** (math.floor(8 * math.log2(cap)) / 8)
    return {leaf: min(rate, cap) for leaf, rate in rates.items()}


def _class_with_own_rate(leaf: int, tree: Hierarchy, own_rate: float) -> ClassSpec:
    """Add an own rate to a leaf's planned class. L2 is promised no short delay, so it keeps its planned burst."""
    planned = tree.classes[leaf]
    rate = planned.rate + int(own_rate)
    burst_bytes = params.burst_bytes(planned.buffer, planned.rate)
    level = tree.ancestors[leaf][-1]
    if level != _L2:
        own_burst_bytes = min(round(own_rate * BURST_S), MAX_BURST_BYTES)
        burst_bytes = max(burst_bytes, own_burst_bytes)
    return replace(planned, rate=rate, buffer=params.burst_ticks(burst_bytes, rate))

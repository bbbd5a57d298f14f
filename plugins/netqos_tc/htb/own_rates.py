"""Give light leaves a rate of their own. HTB serves a leaf within its rate before any leaf that borrows.

Such a leaf also ignores its parents. So all rates below a level stay within half of its guarantee, and those below a
limit within that limit. The planned rates, which include the rules' minimums, come first. Each burst
is in proportion to its rate, which bounds their sum too.

Rates are bytes per second.

A light leaf of L0 or L1 gets at least twice its recent rate, and a burst. In any level, a leaf whose low limit gives
it too short a queue to fill its turn gets what it lacks of its share. If the rates do not fit, the highest are cut. A
leaf that turns greedy loses its rate at the next decision. When a leaf first gets a rate, its debt may be cleared too
(`netqos_tc.kernel.token_debt`).
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping, Set
from dataclasses import replace
from typing import Final

from netqos.model.levels import Level
from netqos_tc.htb import params
from netqos_tc.htb.hierarchy import Hierarchy
from netqos_tc.htb.light_leaves import WEIGHTED, History
from netqos_tc.model import handles
from netqos_tc.model.specs import ClassSpec

MARGIN: Final = 2
"""A leaf needs this multiple of its recent rate, so that it has tokens for most of its messages."""

BURST_S, MAX_BURST_BYTES = 0.1, 140_000
"""With the default guarantees, the bursts of L1 add up to at most 15 ms of the total."""

MESSAGE_RATE: Final = 2**19
"""At this rate the burst holds a message of 32 kB and some small ones. Any light leaf gets it if the budget lasts."""

_MAX_TOP_UP: Final = 4
"""A leaf that is below its share gets at most this multiple of its rate, because it may want no more."""

_MIN_PACKET_SHARE: Final = 0.25
_STEP: Final = 2**0.5
_L2: Final = handles.LEVELS[Level.L2]


def grant(tree: Hierarchy, history: History, applied: Mapping[int, ClassSpec]) -> dict[int, ClassSpec]:
    """Return the classes of the leaves that get an own rate. `applied` has those that have one now."""

    def current(leaf: int) -> int:
        return applied[leaf].rate - tree.classes[leaf].rate if leaf in applied else 0

    light = _within_overshoot(tree, history, applied.keys())
    needs = {
        leaf: min(current(leaf) + shortfall, _MAX_TOP_UP * history.recent_rates[leaf])
        for leaf, shortfall in history.shortfalls.items()
    }
    desired = dict(needs)
    for leaf, recent in light.items():
        topped_up = needs[leaf] if history.shortfalls.get(leaf, 0) > 0 else 0
        needs[leaf] = max(topped_up, _step_above(MARGIN * recent))
        desired[leaf] = max(topped_up, _light_rate(recent, current(leaf)))
    rates = {
        leaf: min(rate, tree.classes[leaf].ceil - tree.classes[leaf].rate)
        for leaf, rate in desired.items()
        if rate > 0
    }
    members: dict[tuple[int, int], list[int]] = defaultdict(list)
    for leaf in rates:
        for depth, minor in enumerate(reversed(tree.ancestors[leaf])):
            members[depth, minor].append(leaf)
    for (_depth, minor), leaves in sorted(members.items(), reverse=True):
        spare = _budget(minor, tree.classes[minor]) - tree.leaf_rates[minor]
        rates |= _fit({leaf: rates[leaf] for leaf in leaves}, needs, spare)
    return {leaf: _with_rate(leaf, tree, rate) for leaf, rate in rates.items() if rate >= 1}


def _within_overshoot(tree: Hierarchy, history: History, granted: Set[int]) -> dict[int, float]:
    """Return the recent rates of the light leaves that may have an own rate.

    A leaf with any tokens sends one whole packet beyond its burst. These packets together may take as long as the
    bursts. A quiet leaf is expected to send at most a second of its traffic, but a quarter of the largest packet.
    The busiest leaves come first, because the planned rate serves the quietest.
    """
    spare = {level: _budget(level, tree.classes[level]) * BURST_S for level in handles.LEVELS.values()}
    chosen = {}
    ranked = sorted(
        history.light_rates.items(),
        key=lambda item: item[1] * (MARGIN if item[0] in granted else 1),
        reverse=True,
    )
    for leaf, recent in ranked:
        level, largest_bytes = tree.ancestors[leaf][-1], tree.classes[leaf].quantum or 0
        packet_bytes = min(max(recent, _MIN_PACKET_SHARE * largest_bytes), largest_bytes)
        if _can_gain(leaf, tree) and packet_bytes <= spare[level]:
            spare[level] -= packet_bytes
            chosen[leaf] = recent
    return chosen


def _can_gain(leaf: int, tree: Hierarchy) -> bool:
    """The host has its leaves for thin flows. L2 is promised no short delay, but its pods must reach their limits."""
    return leaf not in WEIGHTED and (tree.ancestors[leaf][-1] != _L2 or tree.is_limited(leaf))


def _light_rate(recent: float, current: int) -> int:
    """Keep the current rate while it is enough and at most twice that, so that a steady pod causes no writes."""
    desired = max(MARGIN * recent, MESSAGE_RATE)
    return current if desired <= current <= 2 * desired else _step_above(desired)


def _budget(minor: int, spec: ClassSpec) -> int:
    return spec.rate // 2 if minor in handles.INNER else spec.ceil


def _fit(rates: Mapping[int, float], needs: Mapping[int, float], budget: int) -> Mapping[int, float]:
    """Lower the rates until they fit: first the part that exceeds each leaf's need, and then the highest rates.

    Both fall in coarse steps, so that a small change in one pod's traffic does not rewrite the other classes.
    """
    if budget <= 0:
        return dict.fromkeys(rates, 0)
    needed = {leaf: min(rate, needs[leaf]) for leaf, rate in rates.items()}
    if sum(needed.values()) > budget:
        return _capped(needed, budget)
    fitted, floor = rates, float(MESSAGE_RATE)
    while sum(fitted.values()) > budget:
        fitted, floor = (
            {leaf: min(rates[leaf], max(rate, floor)) for leaf, rate in needed.items()},
            floor // 2,
        )
    return fitted


def _capped(rates: Mapping[int, float], budget: int) -> Mapping[int, float]:
    """Share the budget max-min fairly."""
    left, cap = float(budget), 0.0
    for index, rate in enumerate(sorted(rates.values())):
        cap = left / (len(rates) - index)
        if rate > cap:
            break
        left -= rate
    cap = 2 ** (math.floor(8 * math.log2(cap)) / 8)
    return {leaf: min(rate, cap) for leaf, rate in rates.items()}


def _step_above(rate: float) -> int:
    return round(_STEP ** math.ceil(math.log(max(rate, 1), _STEP) - 1e-9))


def _with_rate(leaf: int, tree: Hierarchy, added: float) -> ClassSpec:
    planned = tree.classes[leaf]
    rate = planned.rate + int(added)
    burst = params.burst_bytes(planned.buffer, planned.rate)
    if tree.ancestors[leaf][-1] != _L2:
        burst = max(burst, min(round(added * BURST_S), MAX_BURST_BYTES))
    return replace(planned, rate=rate, buffer=params.burst_ticks(burst, rate))

"""Give light leaves a rate of their own. HTB serves a leaf within its rate before any leaf that borrows.

Such a leaf also ignores its parents. So all rates below a level stay within half of its guarantee, and those below a
shared limit within half of that limit. The planned rates, which include the rules' minimums, come first. Each burst
is in proportion to its rate, which bounds their sum too.

Rates are bytes per second.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from netqos.model.levels import Level
from netqos_tc.htb import params
from netqos_tc.htb.hierarchy import Hierarchy
from netqos_tc.model import handles
from netqos_tc.model.specs import ClassSpec

MARGIN: Final = 2
"""A leaf needs this multiple of its recent rate, so that it has tokens for most of its messages."""

BURST_S, MAX_BURST_BYTES = 0.1, 140_000
"""With the default guarantees, the bursts of L1 add up to at most 15 ms of the total."""

MESSAGE_RATE: Final = 2**19
"""At this rate the burst holds a message of 32 kB and some small ones. Any light leaf gets it if the budget lasts."""

_STEP: Final = 2**0.5
_L2: Final = handles.LEVELS[Level.L2]


def grant(
    tree: Hierarchy, light_rates: Mapping[int, float], applied: Mapping[int, ClassSpec]
) -> dict[int, ClassSpec]:
    """Return the classes of the light leaves that get an own rate.

    An `applied` rate stays while it is at most twice the desired one, so that a steady pod causes no writes.
    """
    rates = {
        leaf: _desired_rate(tree.classes[leaf], recent, applied.get(leaf))
        for leaf, recent in light_rates.items()
        if _can_gain(leaf, tree)
    }
    members: dict[tuple[int, int], list[int]] = defaultdict(list)
    for leaf in rates:
        for depth, minor in enumerate(reversed(tree.ancestors[leaf])):
            members[depth, minor].append(leaf)
    for (_depth, minor), leaves in sorted(members.items(), reverse=True):
        spare = _budget(minor, tree.classes[minor]) - tree.leaf_rates[minor]
        needs = {leaf: MARGIN * light_rates[leaf] for leaf in leaves}
        rates |= _fit({leaf: rates[leaf] for leaf in leaves}, needs, spare)
    return {leaf: _with_rate(leaf, tree, rate) for leaf, rate in rates.items() if rate >= 1}


def _can_gain(leaf: int, tree: Hierarchy) -> bool:
    """The host has its leaves for thin flows. L2 is promised no short delay, but its pods must reach their limits."""
    if leaf not in tree.ancestors or leaf in handles.HOST_LEAVES or leaf in handles.DOWNLOADS.values():
        return False
    return tree.ancestors[leaf][-1] != _L2 or tree.classes[leaf].ceil < tree.classes[_L2].ceil


def _desired_rate(planned: ClassSpec, recent: float, applied: ClassSpec | None) -> float:
    """Return the rate to add to the planned one."""
    desired = max(MARGIN * recent, MESSAGE_RATE)
    current = applied.rate - planned.rate if applied is not None else 0
    return min(
        current if desired <= current <= 2 * desired else _step_above(desired), planned.ceil - planned.rate
    )


def _budget(minor: int, spec: ClassSpec) -> int:
    if minor in handles.INNER:
        return spec.rate // 2
    return spec.ceil // 2 if minor in handles.SHARED_LIMITS else spec.ceil


def _fit(rates: Mapping[int, float], needs: Mapping[int, float], budget: int) -> Mapping[int, float]:
    """Lower the rates until they fit: first the part that exceeds each leaf's need, and then the highest rates.

    Both fall in coarse steps, so that a small change in one pod's traffic does not rewrite the other classes.
    """
    if budget <= 0:
        return dict.fromkeys(rates, 0)
    needed = {leaf: min(rate, _step_above(needs[leaf])) for leaf, rate in rates.items()}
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

"""List the traffic that takes turns in the levels: that of pods, and of rules that a backend serves separately."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from netqos.engine.usage.light import HOST_WEIGHT
from netqos.engine.usage.record import REACHED, Cause, PodCounters, Use
from netqos.model.desired import DesiredPod
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level
from netqos.model.weights import Sharer


class Leaf(NamedTuple):
    """The traffic of one rule, or with `rule` None that of its pod outside the rules. `LeafCounters` has the fields."""

    level: Level
    rule: int | None
    has_own_share: bool
    rate_bps: float
    counters: PodCounters


class Share(NamedTuple):
    """Traffic that gets one share of its level, and whether it was the level that held it back."""

    pod: DesiredPod
    use: Use
    waits_for_level: bool

    @property
    def pods(self) -> int:
        """The number of pods that the backends count it as."""
        return HOST_WEIGHT if self.pod.uid == DOWNLOADS_UID else 1


def shares_of(
    pod: DesiredPod,
    direction: Direction,
    use: Use,
    leaves: Sequence[Leaf],
    *,
    weights: Mapping[Sharer, float],
) -> list[Share]:
    """Return a pod's shares that had traffic in an interval with these `weights`. Only rules need `leaves`."""
    waits_in_own_level = use.cause is Cause.LEVEL
    if not leaves:
        return [Share(pod, use, waits_in_own_level)] if use.rate_bps else []
    maximums_bps = {index: rule.maximum_bps for index, rule in enumerate(pod.rules[direction])}

    def has_waited(leaf: Leaf) -> bool:
        """A rule at its own maximum waits too, but wants no more of the level."""
        maximum_bps = (maximums_bps.get(leaf.rule) if leaf.rule is not None else None) or math.inf
        is_slowed = leaf.counters.has_waited or use.is_held_by_windows
        return is_slowed and leaf.rate_bps < REACHED * maximum_bps

    leaves_by_share: dict[tuple[Level, int | None], list[Leaf]] = defaultdict(list)
    for leaf in (leaf for leaf in leaves if leaf.rate_bps):
        is_separate = leaf.has_own_share or leaf.level is not pod.level
        leaves_by_share[leaf.level, leaf.rule if is_separate else None].append(leaf)
    return [
        Share(
            pod,
            Use(
                level,
                rate_bps=sum(leaf.rate_bps for leaf in own),
                drops=sum(leaf.counters.drops for leaf in own),
                weight=weights.get(Sharer(pod.uid, level), 1),
            ),
            waits_for_level=any(map(has_waited, own)) and (waits_in_own_level or level is not pod.level),
        )
        for (level, _rule), own in leaves_by_share.items()
    ]

"""Find the pods that their namespace's shared limit holds back. Rates are bits per second."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from netqos.engine.throttling import FULL_FRACTION, Key
from netqos.model.desired import DesiredState
from netqos.model.levels import Direction

BUSY_FRACTION = 0.2
"""Below this fraction of an equal share, a pod is light: it takes all that it wants."""


def held_pods(desired: DesiredState, rates_bps: Mapping[Key, float]) -> Iterator[Key]:
    """Yield the busy pods under each shared limit that is reached, except those that are at their own limit."""
    for limit, pods in desired.shared_limits.items():
        for direction in Direction:
            limit_bps = limit.bps[direction]
            active = [(pod, bps) for pod in pods if (bps := rates_bps.get((pod.uid, direction)))]
            if limit_bps is None or sum(bps for _pod, bps in active) < FULL_FRACTION * limit_bps:
                continue
            for pod, bps in active:
                own_bps = pod.limits_bps[direction]
                is_at_own_limit = (
                    own_bps is not None and own_bps < limit_bps and bps >= FULL_FRACTION * own_bps
                )
                if bps >= BUSY_FRACTION * limit_bps / len(active) and not is_at_own_limit:
                    yield pod.uid, direction

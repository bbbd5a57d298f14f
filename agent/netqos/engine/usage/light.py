"""Define a light pod, for ingress headroom and for the tc backend's own rates. Rates may have any one unit."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

LIGHT_SHARE: Final = 0.75
"""A light pod uses less than this fraction of what a busy one gets."""

HOST_WEIGHT: Final = 4
"""The host's traffic gets the share of up to this many pods."""


def busy_rate(pod_rates: Iterable[float], *, host_rates: Iterable[float]) -> float:
    """Return the rate of the pod that moved the median byte, which neither many light pods nor one outlier shifts."""
    shares_and_rates = [(rate, rate) for rate in pod_rates]
    shares_and_rates += [(rate / HOST_WEIGHT, rate) for rate in host_rates]
    remaining = sum(rate for _share, rate in shares_and_rates) / 2
    for share, rate in sorted(shares_and_rates):
        remaining -= rate
        if remaining < 0:
            return share
    return 0


def unit_rate(
    pod_rates: Iterable[tuple[float, float]], *, host_rates: Iterable[tuple[float, float]] = ()
) -> float:
    """Return the `busy_rate` for a weight of 1. Each rate comes with its weight.

    The pods of each weight are judged apart, and the highest result counts, because all pods of a weight can be light.
    """
    pods: dict[float, list[float]] = defaultdict(list)
    hosts: dict[float, list[float]] = defaultdict(list)
    for rate, weight in pod_rates:
        pods[weight].append(rate)
    for rate, weight in host_rates:
        hosts[weight].append(rate)
    weights = pods.keys() | hosts.keys()
    return max((busy_rate(pods[weight], host_rates=hosts[weight]) / weight for weight in weights), default=0)

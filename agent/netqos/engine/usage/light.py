"""Define a light pod, for ingress headroom and for the tc backend's own rates. Rates may have any one unit."""

from __future__ import annotations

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

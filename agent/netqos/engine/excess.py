"""Find the pods or levels that stay far above their rate, under terway-qos. No I/O.

A pod's device also carries its traffic within the node, and egress that is dropped later. So a subject's rate counts
only as far as the uplinks carry it beside the others. Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple, TypeVar

from netqos.model.health import Finding, warning
from netqos.model.quantities import format_bandwidth

TOLERANCE: Final = 0.5
"""Without fq, terway-qos itself passes up to 40 percent more than a limit."""

SMALLEST_LIMIT_BPS: Final = 8_000_000
"""terway-qos may not enforce a lower one, which the backend reports itself."""

K = TypeVar("K")


class Use(NamedTuple):
    """The rate on a subject's devices, and its limit or ceiling, if it has one."""

    rate_bps: float
    allowed_bps: int | None


def exceeding(uses: Mapping[K, Use], uplink_bps: float) -> list[K]:
    """Return the subjects whose traffic through the uplinks is far above the allowed rate."""
    within = {key: min(use.rate_bps, use.allowed_bps or use.rate_bps) for key, use in uses.items()}
    unexplained_bps = uplink_bps - sum(within.values())
    return [
        key
        for key, (rate_bps, allowed_bps) in uses.items()
        if allowed_bps and min(rate_bps - allowed_bps, unexplained_bps) > TOLERANCE * allowed_bps
    ]


def finding(subject: str, direction_name: str, limit_bps: int | None) -> Finding:
    """Return the warning for a pod with its limit, or for a level, whose ceiling keeps changing."""
    allowed = f"the limit of {format_bandwidth(limit_bps)}" if limit_bps else "the level's ceiling"
    return warning(
        "limit-escaped",
        subject,
        f"{direction_name} stays over {TOLERANCE:.0%} above {allowed}, measured on the pods' devices and the uplinks",
        hint="terway-qos finds a pod by its address on the NIC, which masquerade and overlays hide: use the tc or "
        "ebpf backend there; otherwise check the requirements in docs/terway.md",
    )

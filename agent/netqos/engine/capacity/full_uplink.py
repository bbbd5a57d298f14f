"""Lower the ingress total while one of several uplinks is full.

Ingress is shaped for all uplinks together: one link capacity, the *total*, is divided among the priority
levels. If most of the traffic arrives on one uplink, that link fills before the total is reached. Packets then
queue upstream, where nothing knows the levels. So the total is lowered to what the full uplink and the others'
present traffic can deliver.

For example, two uplinks of 45 Mbit/s give a total of 90. The first is full, the second receives 10, and a level
is below its guarantee. The total becomes 45 + 10 = 55, and then follows the traffic. It returns to 90 once both
uplinks have been below 85% of their capacity for 3 s.

A *window* is half a second of traffic. Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from netqos.engine.capacity.signals import DEFICIT_FRACTION, PathPolicy, Window
from netqos.model.ids import IfName

FULL = 0.97
"""From this fraction of its capacity on, an uplink can cause a lower total."""

BUSY = 0.85
"""From this fraction of its capacity on, an uplink keeps the total lowered."""

HOLD_S = 3.0
"""How long no uplink must be busy before the total is restored."""

STEP = 0.04
"""The smallest change of the total, as a fraction of the full uplink's capacity. Each change costs a reconcile."""

RECHECK_S = 30.0
RECHECK_FROM = 0.2
"""While the other uplinks carry more than this fraction of the lowered total, it is restored every `RECHECK_S`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UplinkLoad:
    """An uplink's ingress capacity, and the rate at which it received during the last window."""

    name: IfName
    capacity_bps: int
    rate_bps: int

    @property
    def load(self) -> float:
        """The used fraction of the capacity."""
        return self.rate_bps / self.capacity_bps


@dataclass(frozen=True, slots=True, kw_only=True)
class FullUplink:
    """The lowered total and the uplink that causes it. It has applied `since_s`, and was last needed at `busy_s`."""

    name: IfName
    total_bps: int
    since_s: float
    busy_s: float


def step(
    state: FullUplink | None, uplinks: Sequence[UplinkLoad], window: Window, policy: PathPolicy
) -> FullUplink | None:
    """Process one window of the ingress shaping point. None means that the configured total applies."""
    now_s = window.at_s
    fullest = max(uplinks, key=lambda uplink: uplink.load)
    total_bps = _deliverable_bps(uplinks)
    step_bps = STEP * fullest.capacity_bps
    is_near_configured_total = total_bps > policy.total_bps - step_bps
    if is_near_configured_total:
        return None

    # A full uplink does no harm while every active level gets its guarantee.
    if state is None:
        if fullest.load < FULL or not _has_deficit(window, policy, total_bps):
            return None
        return FullUplink(name=fullest.name, total_bps=total_bps, since_s=now_s, busy_s=now_s)

    # The lowered total also holds back the other uplinks' traffic. So it is restored from time to time, and
    # lowered again only if a level then falls below its guarantee.
    others_bps = sum(uplink.rate_bps for uplink in uplinks if uplink is not fullest)
    if others_bps > RECHECK_FROM * state.total_bps and now_s - state.since_s >= RECHECK_S:
        return None

    if fullest.load >= BUSY:
        state = replace(state, name=fullest.name, busy_s=now_s)
    elif now_s - state.busy_s >= HOLD_S:
        return None
    is_small_change = abs(total_bps - state.total_bps) < step_bps
    return state if is_small_change else replace(state, total_bps=total_bps)


def _deliverable_bps(uplinks: Sequence[UplinkLoad]) -> int:
    """Return the highest total that overloads no uplink, whichever of them the additional traffic arrives on."""
    carried_bps = sum(min(uplink.rate_bps, uplink.capacity_bps) for uplink in uplinks)
    least_spare_bps = min(max(0, uplink.capacity_bps - uplink.rate_bps) for uplink in uplinks)
    return carried_bps + least_spare_bps


def _has_deficit(window: Window, policy: PathPolicy, total_bps: int) -> bool:
    """Return whether an active level gets less than it would be guaranteed under `total_bps`."""
    pairs = zip(window.rates_bps, policy.guarantees_at(total_bps), strict=True)
    return any(0 < rate_bps < DEFICIT_FRACTION * guarantee_bps for rate_bps, guarantee_bps in pairs)

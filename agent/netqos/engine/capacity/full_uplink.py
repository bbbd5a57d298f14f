"""Lower the ingress total while one of several uplinks is full.

Ingress is shaped for all uplinks together. If most of it arrives on one, that link fills before the total is reached:
packets then queue upstream, where nothing knows the levels. So the total is lowered to what the full uplink and the
others' present traffic can deliver. Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from netqos.engine.capacity.signals import DEFICIT_FRACTION, PathPolicy, Window
from netqos.model.ids import IfName

FULL, BUSY = 0.97, 0.85
"""An uplink is full from the first fraction of its capacity on, and stays so down to the second."""

HOLD_S = 3.0
"""How long no uplink must be busy before the total is restored."""

STEP = 0.04
"""The smallest change of the total, as a fraction of the full uplink's capacity. Each change costs a reconcile."""

RECHECK_S, RECHECK_FROM = 30.0, 0.2
"""The lowered total also holds back the other uplinks' traffic. While that exceeds the fraction `RECHECK_FROM` of it,
the total is restored every `RECHECK_S`, and lowered again only if a level then falls below its guarantee.
"""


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
    fullest, now_s = max(uplinks, key=lambda one: one.load), window.at_s
    total_bps, step_bps = _deliverable_bps(uplinks), STEP * fullest.capacity_bps
    if total_bps > policy.total_bps - step_bps:
        return None
    if state is None:
        if fullest.load < FULL or not _has_deficit(window, policy, total_bps):
            return None
        return FullUplink(name=fullest.name, total_bps=total_bps, since_s=now_s, busy_s=now_s)
    others_bps = sum(one.rate_bps for one in uplinks if one is not fullest)
    if others_bps > RECHECK_FROM * state.total_bps and now_s - state.since_s >= RECHECK_S:
        return None
    if fullest.load >= BUSY:
        state = replace(state, name=fullest.name, busy_s=now_s)
    elif now_s - state.busy_s >= HOLD_S:
        return None
    return state if abs(total_bps - state.total_bps) < step_bps else replace(state, total_bps=total_bps)


def _deliverable_bps(uplinks: Sequence[UplinkLoad]) -> int:
    """Return the highest total that overloads no uplink, whichever of them the additional traffic arrives on."""
    carried_bps = sum(min(one.rate_bps, one.capacity_bps) for one in uplinks)
    return carried_bps + min(max(0, one.capacity_bps - one.rate_bps) for one in uplinks)


def _has_deficit(window: Window, policy: PathPolicy, total_bps: int) -> bool:
    """Return whether an active level gets less than it would be guaranteed under `total_bps`."""
    pairs = zip(window.rates_bps, policy.guarantees_at(total_bps), strict=True)
    return any(0 < rate_bps < DEFICIT_FRACTION * guarantee_bps for rate_bps, guarantee_bps in pairs)

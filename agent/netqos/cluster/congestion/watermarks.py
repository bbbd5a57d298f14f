"""Decide whether an area is congested: after being above `high` for `for`, until it is under `low` or unknown."""

from __future__ import annotations

from dataclasses import dataclass

from netqos.cluster.congestion.areas import Area, Utilisation
from netqos.cluster.model.kinds import Watermark
from netqos.model.quantities import format_bandwidth, rounded
from netqos.parsing.scalars import format_duration


@dataclass(frozen=True, slots=True, kw_only=True)
class Congestion:
    """An area's state. `high_since_s` is when it last rose above `high`, None while it is not above."""

    is_congested: bool = False
    high_since_s: float | None = None
    utilisation: Utilisation | None = None

    def is_sustained(self, watermark: Watermark, now_s: float) -> bool:
        """Return whether the area has been above `high` for the whole of `for`."""
        return self.high_since_s is not None and now_s - self.high_since_s >= watermark.for_s


def advance(
    state: Congestion, watermark: Watermark, utilisation: Utilisation | None, now_s: float
) -> Congestion:
    """Return the state after one observation."""
    if utilisation is None or utilisation.percent < watermark.low:
        return Congestion(utilisation=utilisation)
    if utilisation.percent <= watermark.high:
        return Congestion(is_congested=state.is_congested, utilisation=utilisation)
    since_s = now_s if state.high_since_s is None else state.high_since_s
    is_congested = state.is_congested or now_s - since_s >= watermark.for_s
    return Congestion(is_congested=is_congested, high_since_s=since_s, utilisation=utilisation)


def explain(area: Area, state: Congestion) -> str:
    """Describe an area's state for an Event or a condition."""
    watermark = area.watermark
    measured = state.utilisation
    if measured is None:
        return f"the load of {area.ref} is unknown: no enforcing agent has a current report"
    levels = " and ".join(level.name.lower() for level in watermark.levels)
    load = (
        f"{measured.direction.pod_word} of {levels} on {area.ref} is {format_bandwidth(rounded(measured.rate_bps))}, "
        f"{measured.percent:.0f}% of {format_bandwidth(measured.capacity_bps)}"
    )
    if state.is_congested:
        return f"{load}; it was above {watermark.high}% for {format_duration(watermark.for_s)}"
    return f"{load}, under {watermark.low}%" if measured.percent < watermark.low else load

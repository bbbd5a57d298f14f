"""What is known of the path behind a unit, and the findings that tell it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from netqos.engine.pathsigns import FLOODED, HEAVY
from netqos.engine.pathstate import Shortfall, Step
from netqos.engine.totalwords import TotalPlace
from netqos.model.health import Finding, info, warning
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth, rounded
from netqos.model.traffic import Unit

_SMALLEST_STEP_BPS = 100_000


@dataclass(frozen=True, slots=True, kw_only=True)
class PathView:
    """One unit's path: the total that it should carry, the limit that was proven, the shortfall that was seen.

    `follows`: the total is `auto`. `floor_bps` is how far down a limit may go; `steps` are the last ones, oldest first.
    """

    total_bps: int
    floor_bps: int
    follows: bool
    limit_bps: int | None
    shortfall: Shortfall | None
    steps: tuple[Step, ...]

    @property
    def proposed_bps(self) -> int | None:
        """The total that fits the path, as far as is known."""
        if self.limit_bps is not None:
            return self.limit_bps
        return None if self.shortfall is None else _to_write(self.shortfall.proposed_bps)


def path_findings(unit: Unit, view: PathView, place: TotalPlace) -> Iterator[Finding]:
    """A total that is not reached, and one that was lowered; `place` is that of the total."""
    whole, way = format_bandwidth(view.total_bps), unit.direction.value
    if view.limit_bps is not None:
        percent = 100 * view.limit_bps // view.total_bps
        yield info(
            "total-lowered",
            unit.device,
            f"{way} total {format_bandwidth(rounded(view.limit_bps))} instead of {whole} ({percent}%): a margin "
            "under what the path was shown to carry; every level's guarantee is lower in the same proportion",
            hint="see `netqosctl status`; it is raised again once the path carries more",
        )
    elif view.shortfall is not None:
        yield _not_reached(unit, view, view.shortfall, place)


def _not_reached(unit: Unit, view: PathView, seen: Shortfall, place: TotalPlace) -> Finding:
    way = unit.direction.value
    percent = 100 * seen.plateau_bps / view.total_bps
    side = "behind" if unit.direction is Direction.TX else "before"
    lost = (
        f"the receivers of {seen.workloads} workloads report gaps ({seen.loss_share:.2%} of the packets) that no queue "
        f"of this node made"
    )
    is_flooded = seen.loss_share >= FLOODED
    how = "is not where packets wait" if is_flooded else "is not reached"
    sums = "come to" if is_flooded else "stand still at"
    return warning(
        "total-not-reached",
        unit.device,
        f"the {way} total of {format_bandwidth(view.total_bps)} {how}: all levels together {sums} "
        f"{format_bandwidth(rounded(seen.plateau_bps))} ({percent:.0f}%), nothing waits in the node, and {lost}: "
        f"{side} this node the path is narrower, and guarantees do not hold",
        hint=_remedy(view, seen, place),
    )


def _remedy(view: PathView, seen: Shortfall, place: TotalPlace) -> str:
    """Another total, and `auto` where that goes so far down."""
    hint = place.set_to(_to_write(seen.proposed_bps), or_less=seen.loss_share >= HEAVY)
    if seen.proposed_bps < place.auto_floor_bps:
        return f"{hint}; auto goes no further down than {format_bandwidth(rounded(place.auto_floor_bps))}"
    return hint if view.follows else f"{hint}; or set {place.follow()}, which follows what the path carries"


def _to_write(bps: int) -> int:
    """Down to three digits: a total to be written into a file."""
    step_bps = _SMALLEST_STEP_BPS
    while step_bps * 1000 <= bps:
        step_bps *= 10
    return bps // step_bps * step_bps

"""The throttled share and the order of pods, for `netqosctl top` and `kubectl netqos top`."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import NamedTuple

from netqos.cli.client import Json
from netqos.cli.output.screen import Span


class Figures(NamedTuple):
    """The values by which a pod is sorted. Rates are per second; None is unknown."""

    name: str
    egress: float | None
    ingress: float | None
    throttled: float
    dropped: int | None
    packets: float = 0

    def sort_key(self, by: str) -> tuple[float, float, str]:
        """Put the highest value first, and the busier of two equal pods. `name` sorts alphabetically."""
        rate_bps = (self.egress or 0) + (self.ingress or 0)
        if by == "name":
            return 0, 0, self.name
        return -(rate_bps if by == "rate" else getattr(self, by) or 0), -rate_bps, self.name


def measures_throttling(pods: Iterable[Json]) -> bool:
    """Return whether the daemon that sent these pods is new enough to measure throttling."""
    return all("throttled_share" in pod["limits"]["egress"] for pod in pods)


def held_share(limit: Json) -> float | None:
    """Return the share of the last minute in which a pod's own or shared limits held it back, also in bursts."""
    shares = (limit["throttled_share"], limit["waiting_share"], limit["shared_throttled_share"])
    return max((share for share in shares if share is not None), default=None)


def throttled_cell(egress: Json, ingress: Json) -> Span:
    """Format the larger throttled share of a pod's two limits with its direction: `85% out`, or `85% in, shared`."""
    if held_share(egress) is None and held_share(ingress) is None:
        return Span("-", "dim")
    limit, direction = max((egress, "out"), (ingress, "in"), key=lambda side: held_share(side[0]) or 0)
    share = held_share(limit)
    cause = ", shared" if share == limit["shared_throttled_share"] else ""
    return Span(f"{math.ceil(round(100 * share, 1))}% {direction}{cause}", "warn") if share else Span("0%")

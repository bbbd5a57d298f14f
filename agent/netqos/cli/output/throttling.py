"""The throttled share and the order of pods, for `netqosctl top` and `kubectl netqos top`."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import NamedTuple

from netqos.cli.client import Json
from netqos.cli.output.screen import Span

_SUFFIXES = {"limit": "", "packet-rate": ", packets", "shared-limit": ", shared"}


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


def held_share(limit: Json) -> float | None:
    """Return the share of the last minute in which a pod's own or shared limits held it back, also in bursts."""
    shares = (limit["throttled_share"], limit["waiting_share"], limit["shared_throttled_share"])
    return max((share for share in shares if share is not None), default=None)


def throttled_cell(egress: Json, ingress: Json) -> Span:
    """Format the cause that held a pod for longest: `85% out` for its own limit, or else as in `85% in, level`."""
    shares = [
        (share, direction + _SUFFIXES.get(cause, f", {cause}"))
        for limit, direction in ((egress, "out"), (ingress, "in"))
        for cause, share in limit["held_shares"].items()
    ]
    if not shares:
        return Span("-", "dim")
    share, text = max(shares, key=lambda entry: entry[0])
    return Span(f"{math.ceil(round(100 * share, 1))}% {text}", "warn") if share else Span("0%")


def level_note(pods: Iterable[Iterable[Json]]) -> str:
    """Say how many pods wait for their level, given each pod's two limits; empty if none does."""
    waiting = sum(any(limit["held_by"] == "level" for limit in limits) for limits in pods)
    subject = "1 pod waits for its level" if waiting == 1 else f"{waiting} pods wait for their level"
    return f"{subject}; see top without --throttled" if waiting else ""

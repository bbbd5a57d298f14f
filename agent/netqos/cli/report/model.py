"""The content of a report, whichever source it comes from. Rates are bits per second."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from netqos.cli.client import Json
from netqos.model.levels import Level
from netqos.status.rates.means import Mean, combine

MAX_POINTS = 900
"""Per chart: about one a pixel, which also bounds the size of the page."""

GAP_S = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeline:
    """The means of one direction of one device, oldest first, and never empty."""

    title: str
    means: Sequence[Mean]

    @property
    def overall(self) -> Mean:
        """The mean of the whole time."""
        return combine(self.means)

    def peak_bps(self, level: Level) -> int:
        """Return a level's highest mean."""
        return max(mean.rates_bps[level] for mean in self.means)

    def stretches(self) -> Iterator[list[Mean]]:
        """Yield each stretch without a gap, with neighbours merged so that about `MAX_POINTS` remain in all."""
        size = math.ceil(len(self.means) / MAX_POINTS)
        start = 0
        for end, last in enumerate(self.means, 1):
            after = self.means[end] if end < len(self.means) else None
            if after is None or abs(after.at_s - after.window_s - last.at_s) > GAP_S:
                yield [combine(self.means[at : min(at + size, end)]) for at in range(start, end, size)]
                start = end


@dataclass(frozen=True, slots=True, kw_only=True)
class PodRates:
    """A pod's or workload's rates and limits by direction, `tx` and `rx`. None is unknown or no limit."""

    name: str
    level: str
    rates_bps: dict[str, float | None]
    limits_bps: dict[str, int | None]


@dataclass(slots=True, kw_only=True)
class Report:
    """A whole page. Times are Unix times, or seconds from the start if `is_simulated`.

    `pods_note` says what the pods' rates cover. `attachments` maps the titles of a bundle's parts to their text.
    """

    title: str
    source: str
    is_simulated: bool = False
    timelines: list[Timeline] = field(default_factory=list)
    pods: list[PodRates] = field(default_factory=list)
    pods_note: str = ""
    findings: list[Json] = field(default_factory=list)
    no_findings_note: str = "None."
    overrides: list[Json] = field(default_factory=list)
    attachments: dict[str, str] = field(default_factory=dict)

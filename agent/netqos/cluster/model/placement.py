"""The placement modes (docs/cluster/placement.md)."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

AUTO = "auto"
"""The value of `--placement` that chooses a mode by the cluster's node autoscaler."""


class Mode(StrEnum):
    """How far claims decide where pods run."""

    STRICT = "strict"
    AUTOSCALED = "autoscaled"
    OFF = "off"


@dataclass(frozen=True, slots=True, kw_only=True)
class Placement:
    """The mode that applies. `reason` completes the sentence "placement is MODE, because ..."."""

    mode: Mode
    reason: str

    def __str__(self) -> str:
        """Format for an Event or a condition."""
        return f"placement is {self.mode}, because {self.reason}"

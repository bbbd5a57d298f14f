"""What a pod's traffic has shown about its shaping."""

from __future__ import annotations

import enum
import math
from typing import NamedTuple


class TrafficVerdict(enum.Enum):
    """Whether a pod's traffic with other machines passes its classes. Of two verdicts, the first listed leads."""

    BYPASSED = "bypassed"
    VERIFIED = "verified"
    NO_TRAFFIC = "no-traffic-yet"
    NOT_CHECKED = "not-checked"


class Evidence(NamedTuple):
    """The verdict for one pod and direction. `detail` describes a bypass, or says why nothing is checked.

    `verified_s` is the monotonic time at which traffic last confirmed the verdict `VERIFIED`.
    """

    verdict: TrafficVerdict
    detail: str = ""
    verified_s: float = -math.inf

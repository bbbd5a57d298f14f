"""Judge a measured rate against a limit, and the agent's counters against a level."""

from __future__ import annotations

from netqos.cli.client import Json
from netqos.cli.kubectl.commands.check.probe import MEASURE_S
from netqos.model.levels import Direction
from netqos.model.traffic import counter_increase

MAX_SHARE, MIN_SHARE = 1.25, 0.5
"""The rates that count as holding, as shares of the limit. They allow for TCP's bursts and losses in two seconds."""
HEADROOM = 1.5
"""Without a limit the pod must exceed a limit by this factor. Otherwise the network itself could be the limit."""

HOLDS = "holds"
EXCEEDED = "exceeded"
TOO_LOW = "too low"
INCONCLUSIVE = "inconclusive"
BASELINE = "ok"
COUNTED = "counted"
NOT_COUNTED = "not counted"
NOT_CHECKED = "not checked"
FAILURES = frozenset({EXCEEDED, TOO_LOW, INCONCLUSIVE, NOT_COUNTED})


def judge(*, rate_bps: int, limit_bps: int, unlimited_bps: int) -> str:
    """Return the verdict on one measurement, given the rate without a limit."""
    if rate_bps > MAX_SHARE * limit_bps:
        return EXCEEDED
    if unlimited_bps < HEADROOM * limit_bps:
        return INCONCLUSIVE
    return TOO_LOW if rate_bps < MIN_SHARE * limit_bps else HOLDS


def judge_level(before: Json, after: Json, *, direction: Direction, rate_bps: int) -> tuple[str, str]:
    """Return whether the pod's level counted a measured flow, and the reason if that is not checked.

    `before` and `after` are the agent's explanations of the pod around the flow.
    """
    for entry in after["enforcement"]:
        if (entry["what"], entry["direction"]) == ("level", direction.pod_word) and not entry["enforced"]:
            return NOT_CHECKED, entry["reason"]
    counters = [
        counter for counter in after["pod"]["counters"] or () if counter["direction"] == direction.value
    ]
    if not any(counter["level"] for counter in counters):
        return NOT_CHECKED, "this agent or backend does not report the level of its counters"
    earlier = {counter["where"]: counter["sent_bytes"] for counter in before["pod"]["counters"] or ()}
    counted_bytes = sum(
        counter_increase(earlier.get(counter["where"], 0), counter["sent_bytes"])
        for counter in counters
        if counter["level"] == after["pod"]["level"]
    )
    return COUNTED if 0 < rate_bps * MEASURE_S <= 8 * counted_bytes else NOT_COUNTED, ""

"""Compare what a link carried with its total, and say what to change. Rates are bits per second."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from netqos.cli.client import Json
from netqos.cli.kubectl.commands.measure.results import LINK
from netqos.cli.output.decisions import short
from netqos.engine.node.totals import ANNOTATION, BANDWIDTH_KEY, FILE, MIN_TOTAL_BPS, UNKNOWN
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth
from netqos.status.view import round_down_bps

MARGIN_PERCENT = 97
"""A total must be a little below the link's rate, so that packets queue on the node."""

FITS_FROM, FITS_UNTIL = 0.9, 0.99
"""A total between these fractions of the link's rate needs no change."""

MAX_DIFFERENCE = 1.1
"""Up to this ratio, two rates count as about the same."""

BURST_NOTE = "On a cloud machine, a few seconds show the burst, not the baseline; see node.baseline."

MAX_DELAY_S = 0.005
"""A request that the load delays by less than this has stayed fast."""

_OBSERVE = "To find the link's own rate, measure while the node observes."
_NEXT_STEPS = {
    "ceiling": _OBSERVE,
    "pod-limit": "Choose a namespace without that limit with -n.",
    "cpu": "Take the total from the NIC's speed or from your provider.",
    "peer": "Use two peers that are together faster than the node (--peer). If the peer's link is like the node's, "
    "that rate is the node's too.",
    "uplinks": "Check node.uplinks, and give each uplink its own total there.",
    "other-traffic": "Measure again when the node is quiet.",
}


def advise(node: str, results: Mapping[Direction, Json], sources: Mapping[Direction, str]) -> Json:
    """Return the totals to set, which are only ones that were found, the command for that, and the explanation."""
    found = {direction: result for direction, result in results.items() if result["limited_by"] == LINK}
    totals = {
        direction: round_down_bps(result["carried_bps"] * MARGIN_PERCENT // 100)
        for direction, result in found.items()
    }
    notes, command = list(_doubts(results)), ""
    verdicts = dict.fromkeys(filter(None, map(_verdict, found.values())))
    if not verdicts:
        notes += [f"The {_subject(list(found))}total fits what the link carried."] if found else []
        totals = {}
    elif len(totals) == len(Direction) and max(totals.values()) <= MAX_DIFFERENCE * min(totals.values()):
        totals = dict.fromkeys(Direction, min(totals.values()))
        amount = format_bandwidth(totals[Direction.TX])
        command = f"kubectl annotate node {node} {BANDWIDTH_KEY}={amount} --overwrite"
        notes.append(f"{next(iter(verdicts))} To correct it:")
    else:
        # A direction that was not found keeps its total.
        both = {
            direction: totals.get(direction, result["total_bps"]) for direction, result in results.items()
        }
        notes += [*verdicts, _by_direction(node, both, sources)]
    if any(bps < MIN_TOTAL_BPS for bps in totals.values()):
        notes.insert(0, f"A total under {short(MIN_TOTAL_BPS)} also needs node.allowSmallTotal.")
    return {
        "suggested_bps": {direction.pod_word: totals.get(direction) for direction in Direction},
        "notes": [BURST_NOTE, *notes] if found or "peer" in _limits(results) else notes,
        "command": command,
    }


def format_carried(result: Json) -> str:
    """Format a direction's rate with three digits."""
    return short(float(f"{result['carried_bps']:.3g}"))


def _verdict(result: Json) -> str:
    """Say what is wrong with the total of a direction whose rate was found; empty if nothing is."""
    total_bps, carried_bps = result["total_bps"], result["carried_bps"]
    if total_bps is None:
        return "The total is unknown, so the levels cannot be enforced."
    if total_bps > MAX_DIFFERENCE * carried_bps:
        return "The total is far above what the link carried, so enforcing it protects nothing."
    if total_bps > FITS_UNTIL * carried_bps:
        return (
            "The total leaves no margin below what the link carried, so packets can queue outside the node."
        )
    if total_bps < FITS_FROM * carried_bps:
        return "The total is well below what the link carried, so enforcing it leaves the rest unused."
    return ""


def _doubts(results: Mapping[Direction, Json]) -> Iterator[str]:
    """Say why a rate is only a lower bound, once if the directions agree."""
    by_reason: dict[str, list[Direction]] = {}
    for direction, result in results.items():
        if result["limited_by"] != LINK:
            by_reason.setdefault(result["reason"], []).append(direction)
    for reason, directions in by_reason.items():
        rates = " and ".join(
            f"{format_carried(results[direction])} of {direction.pod_word}" for direction in directions
        )
        yield f"The link carries at least {rates}: {reason}."
    if at_total := [result for result in results.values() if result["limited_by"] == "total"]:
        yield (
            "The request stayed fast, so the total protects services."
            if all(map(_stayed_fast, at_total))
            else f"The request was slow nevertheless, so the total may be too high. {_OBSERVE}"
        )
    yield from (step for limit, step in _NEXT_STEPS.items() if limit in _limits(results))


def _stayed_fast(result: Json) -> bool:
    idle_s, loaded_s = result["request_idle_s"]["p50"], result["request_loaded_s"]["p50"]
    return loaded_s is not None and bool(loaded_s - (idle_s or 0) < MAX_DELAY_S)


def _limits(results: Mapping[Direction, Json]) -> set[str]:
    return {result["limited_by"] for result in results.values()}


def _subject(directions: list[Direction]) -> str:
    return f"{directions[0].pod_word} " if len(directions) == 1 else ""


def _by_direction(node: str, totals: Mapping[Direction, int | None], sources: Mapping[Direction, str]) -> str:
    """Name a setting with a value for each direction. The annotation has one, and takes precedence."""
    values = ", ".join(
        f"{direction.value}: {format_bandwidth(bps)}" for direction, bps in totals.items() if bps
    )
    text = f"Set networkQOSStrategy.nodeBandwidthLimit.hw: {{{values}}} in the NodeSLO {node}"
    if set(sources.values()) <= {FILE, UNKNOWN}:
        text += f", or node.bandwidth: {{{values}}} in the configuration of all such nodes"
    if ANNOTATION in sources.values():
        text += ", and then remove the Node's annotation"
    lower = format_bandwidth(min(filter(None, totals.values())))
    return (
        f"{text}. Koordinator's own NodeSLO has only one total; there, use {BANDWIDTH_KEY}={lower} for both."
    )

"""Say in one sentence what the load did to a service's request. Nothing follows from a figure that is missing."""

from __future__ import annotations

from collections.abc import Mapping

from netqos.cli.client import Json
from netqos.cli.kubectl.commands.measure.delays import Delay, delays, is_timed
from netqos.cli.kubectl.commands.measure.results import LINK
from netqos.cli.output.decisions import short
from netqos.cli.output.format import milliseconds, rate
from netqos.model.levels import Direction

EXPECTED_LIMITS = frozenset({LINK, "total"})
"""The values of `limited_by` with which the load took all that the link or the enforced total allows."""

MAX_IDLE_SHARE = 0.1
"""A link is idle up to this fraction of what it carried under load."""

_MEGABYTE = 1_000_000


def summarize(results: Mapping[Direction, Json]) -> str:
    """Return the large request's tail, and the rates beside it."""
    load = _load(results)
    # The rates include other pods' traffic, whose level is not known.
    users = "batch jobs" if was_idle(results) else "all pods together"
    egress = _rate(results[Direction.TX])
    ingress = _rate(results[Direction.RX])
    rates = f"{users} get {egress} out and {ingress} in"
    if request := _request(results):
        return f"{load}, a service's {request}, while {rates}."
    return f"{load}, {rates}."


def format_size(size: int | None) -> str:
    """Format a large request's bytes."""
    if size is None:
        return "-"
    return f"{size / _MEGABYTE:g} MB" if size >= _MEGABYTE else f"{size / 1000:g} kB"


def format_time(seconds: float | None) -> str:
    """Format a request's time with two digits."""
    return "-" if seconds is None else milliseconds(float(f"{seconds:.2g}"))


def was_busy(result: Json) -> bool:
    """Check whether a direction is known to have carried other traffic before the load."""
    return bool(result["idle_bps"] > MAX_IDLE_SHARE * result["carried_bps"])


def was_idle(results: Mapping[Direction, Json]) -> bool:
    """Check whether both directions are known to have been idle before the load."""
    return all(result["is_idle_measured"] and not was_busy(result) for result in results.values())


def _load(results: Mapping[Direction, Json]) -> str:
    """Name the load's limit. A rate at the total does not show that the link is full: the total may be far too low."""
    if any(result["limited_by"] not in EXPECTED_LIMITS for result in results.values()):
        return "Under a load that may not fill the link"
    totals = {
        direction: result["total_bps"]
        for direction, result in results.items()
        if result["limited_by"] != LINK
    }
    if not totals:
        return "With the link full"
    if not all(totals.values()):  # the total was set during the load
        return "At the total"
    if totals.get(Direction.TX) == totals.get(Direction.RX):
        return f"At the total of {short(totals[Direction.TX])}"
    each = (
        f"{short(bps)} {'out' if direction is Direction.TX else 'in'}" for direction, bps in totals.items()
    )
    return f"At the total of {' and '.join(each)}"


def _request(results: Mapping[Direction, Json]) -> str:
    """Describe the large request's tail, so that two runs compare. If only another figure suffered, add that one.

    The text is empty if none suffered but a missing one may have.
    """
    is_link_idle = was_idle(results)
    figures = [delay for result in results.values() for delay in delays(result)]
    suffering = [delay for delay in figures if not delay.stayed(is_link_idle=is_link_idle)]
    # On an asymmetric link the sizes differ. Choosing by time would then name another request in each run.
    size = min((delay.large_bytes for delay in figures if delay.large_bytes), default=0)
    tails = [delay for delay in figures if delay.large_bytes == size]
    lead = max(tails, key=lambda delay: (delay in suffering, delay.loaded_s), default=None)
    if suffering:
        named = [lead] if lead else []
        if lead not in suffering:
            named.append(max(suffering, key=lambda delay: delay.added_s(is_link_idle=is_link_idle)))
        return " and its ".join(_describe(delay, is_link_idle=is_link_idle) for delay in named)
    if lead and all(is_timed(result) and is_timed(result, "large_request") for result in results.values()):
        return f"{_name(lead)} stays at {format_time(lead.loaded_s)} ({lead.rank})"
    return ""


def _describe(delay: Delay, *, is_link_idle: bool) -> str:
    idle = f" instead of {format_time(delay.idle_s)}" if is_link_idle and delay.idle_s is not None else ""
    return f"{_name(delay)} takes {format_time(delay.loaded_s)}{idle} ({delay.rank})"


def _name(delay: Delay) -> str:
    return f"request of {format_size(delay.large_bytes)}" if delay.large_bytes else "small request"


def _rate(result: Json) -> str:
    return rate(float(f"{result['carried_bps']:.3g}"))

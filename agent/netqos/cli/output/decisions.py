"""Format control loop decisions and capacity adjustments."""

from __future__ import annotations

from datetime import UTC, datetime

from netqos.cli.client import Json
from netqos.cli.output.screen import Screen, Span
from netqos.cli.output.summary import DIRECTION_NAMES

INDENT = 4

_SCALES = ((1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k"))


def show_decision(screen: Screen, entry: Json) -> None:
    """Print a decision's figures, with its reasons below."""
    screen.prose(*head(entry), hang=INDENT)
    screen.prose(" " * INDENT, Span(entry["reason_text"], "dim"), hang=INDENT)


def show_step(screen: Screen, entry: Json) -> None:
    """Print a capacity adjustment: the total before and after, with its reason below."""
    before, after = short(entry["before_bps"]), short(entry["after_bps"])
    change = f"total {after} unchanged" if before == after else f"total {before} -> {after}"
    screen.prose(f"{clock(entry['unix_s'])}  ", Span(unit(entry), "head"), f"  {change}", hang=INDENT)
    screen.prose(" " * INDENT, Span(entry["reason_text"], "dim"), hang=INDENT)


def head(entry: Json) -> list[Span | str]:
    """Format a decision as `22:13:19.900  egress up0  L0 612M of 600M backlogged, L1 ...`."""
    spans: list[Span | str] = [f"{clock(entry['unix_s'])}  ", Span(unit(entry), "head"), "  "]
    for index, name in enumerate(entry["ceilings_bps"]):
        backlogged = entry["backlogged"][name]
        spans += [
            ", " if index else "",
            f"{name} ",
            Span(short(entry["rates_bps"][name]), "warn" if backlogged else ""),
            f" of {short(entry['ceilings_bps'][name])}{' backlogged' if backlogged else ''}",
        ]
    return spans


def unit(entry: Json) -> str:
    """Format a shaping point as `egress up0`."""
    return f"{DIRECTION_NAMES[entry['direction']]} {entry['device']}"


def clock(unix_s: float) -> str:
    """Format the time of day in UTC, with milliseconds."""
    return datetime.fromtimestamp(unix_s, UTC).strftime("%H:%M:%S.%f")[:-3]


def short(bps: float | None) -> str:
    """Format bits per second as a quantity with four digits: `201.5M`."""
    if bps is None:
        return "-"
    for scale, suffix in _SCALES:
        if bps >= scale * 0.99995:
            return f"{bps / scale:.4g}{suffix}"
    return f"{bps:.0f}"

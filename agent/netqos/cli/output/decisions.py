"""Format control loop decisions, capacity adjustments and changes of overrides."""

from __future__ import annotations

from datetime import UTC, datetime

from netqos.cli.client import Json
from netqos.cli.output.screen import Line, Screen, Span, prose_lines
from netqos.cli.output.summary import DIRECTION_NAMES

INDENT = 4

_SCALES = ((1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k"))


def show_decision(screen: Screen, entry: Json) -> None:
    """Print a decision."""
    screen.lines(decision_lines(entry, screen.columns))


def show_override_change(screen: Screen, entry: Json) -> None:
    """Print that an override was set, ended or has expired."""
    screen.prose(f"{clock(entry['unix_s'])}  ", Span(entry["pod"], "head"), f"  {entry['text']}", hang=INDENT)


def show_step(screen: Screen, entry: Json) -> None:
    """Print a capacity adjustment: the total before and after, with its reason below."""
    before = short(entry["before_bps"])
    after = short(entry["after_bps"])
    change = f"total {after} unchanged" if before == after else f"total {before} -> {after}"
    screen.prose(f"{clock(entry['unix_s'])}  ", Span(unit(entry), "head"), f"  {change}", hang=INDENT)
    screen.prose(" " * INDENT, Span(entry["reason_text"], "dim"), hang=INDENT)


def decision_lines(entry: Json, room: int | None) -> list[Line]:
    """Lay out a decision: the new ceilings, the levels' mean rates, and the reasons."""
    mean = entry["mean"]
    margin = " " * INDENT
    ceilings = ", ".join(f"{name} {short(bps)}" for name, bps in entry["ceilings_bps"].items())
    paragraphs: list[Line] = [
        [f"{clock(entry['unix_s'])}  ", Span(unit(entry), "head"), f"  ceilings {ceilings}"],
        [f"{margin}1s mean {_mean_rates(mean)}"] if mean else [],
        [margin, Span(entry["summary"] or entry["reason_text"], "dim")],
    ]
    return [
        line
        for paragraph in paragraphs
        if paragraph
        for line in prose_lines(paragraph, room=room, hang=INDENT)
    ]


def _mean_rates(mean: Json) -> str:
    return ", ".join(
        f"{name} {short(bps)}{' backlogged' if mean['backlogged'][name] else ''}"
        for name, bps in mean["rates_bps"].items()
    )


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

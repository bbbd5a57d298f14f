"""A picture made to fit a terminal: the least important goes first, and the last line says what went. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from netqos.cli.render import Line, Span
from netqos.cli.units import cut, safe, width


@dataclass(frozen=True, slots=True)
class Part:
    """Lines that stay or go together: the highest `rank` goes first, of equals the last. Nobody misses the nameless."""

    rank: int
    name: str
    lines: Sequence[Line]
    lacks_columns: bool = False


def fitted(parts: Sequence[Part], most_lines: int) -> list[Line]:
    """At most so many lines."""
    order = sorted(range(len(parts)), key=lambda place: parts[place].rank)
    needed = sum(len(one.lines) for one in parts)
    names = ["columns"] if any(one.lacks_columns for one in parts) else []
    while order and needed + bool(names) > most_lines:
        gone = parts[order.pop()]
        needed -= len(gone.lines)
        names += [gone.name] if gone.name else []
    kept = [parts[place] for place in sorted(order)]
    partly = {one.name for one in kept}
    told = ", ".join(f"some {name}" if name in partly else name for name in dict.fromkeys(reversed(names)))
    lines = [line for one in kept for line in one.lines]
    return [*lines, [Span(f"left out: {told}", "warn")]] if told else lines


def line_width(line: Line) -> int:
    """The columns that a line takes, without blanks at its end."""
    return width("".join(one.text for one in _spans(line)).rstrip())


def clipped(line: Line, columns: int, mark: str) -> Line:
    """The line in at most so many columns, ending in `mark` where more than blanks was left off."""
    rest = cut("".join(one.text for one in _spans(line)).rstrip(), columns, mark)
    kept = []
    for one in _spans(line):
        kept.append(Span(rest[: len(one.text)], one.style))
        rest = rest[len(one.text) :]
    return kept


def _spans(line: Line) -> Iterator[Span]:
    return (Span(safe(one.text), one.style) if isinstance(one, Span) else Span(safe(one)) for one in line)

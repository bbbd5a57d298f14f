"""Fit a frame to the terminal by dropping its least important parts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from netqos.cli.output.format import cut, safe, width
from netqos.cli.output.screen import Line, Span


@dataclass(frozen=True, slots=True)
class Part:
    """Lines that are kept or dropped together.

    The highest `rank` is dropped first, and among equals the last. A part without a `name` is dropped silently.
    """

    rank: int
    name: str
    lines: Sequence[Line]
    lacks_columns: bool = False


def fitted(parts: Sequence[Part], max_lines: int) -> list[Line]:
    """Drop parts until at most `max_lines` remain, including a last line that names what was dropped."""
    order = sorted(range(len(parts)), key=lambda index: parts[index].rank)
    needed = sum(len(part.lines) for part in parts)
    names = ["columns"] if any(part.lacks_columns for part in parts) else []
    while order and needed + bool(names) > max_lines:
        dropped = parts[order.pop()]
        needed -= len(dropped.lines)
        names += [dropped.name] if dropped.name else []
    kept = [parts[index] for index in sorted(order)]
    partly = {part.name for part in kept}
    text = ", ".join(f"some {name}" if name in partly else name for name in dict.fromkeys(reversed(names)))
    lines = [line for part in kept for line in part.lines]
    return [*lines, [Span(f"left out: {text}", "warn")]] if text else lines


def line_width(line: Line) -> int:
    """Count a line's columns, ignoring trailing spaces."""
    return width("".join(span.text for span in _spans(line)).rstrip())


def clipped(line: Line, columns: int, mark: str) -> Line:
    """Truncate a line to `columns`, ending it with `mark` if more than spaces was removed."""
    rest = cut("".join(span.text for span in _spans(line)).rstrip(), columns, mark)
    kept = []
    for span in _spans(line):
        kept.append(Span(rest[: len(span.text)], span.style))
        rest = rest[len(span.text) :]
    return kept


def _spans(line: Line) -> Iterator[Span]:
    return (
        Span(safe(piece.text), piece.style) if isinstance(piece, Span) else Span(safe(piece))
        for piece in line
    )

"""Wrap styled text at spaces."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from netqos.cli.output.format import width

Piece = tuple[str, str]
"""A text and its style."""


def wrap(pieces: Iterable[Piece], *, room: int, hang: int) -> list[list[Piece]]:
    """Wrap to `room` columns, indenting continuation lines by `hang`.

    A longer word, such as a path, is not split, so that it can be copied.
    """
    lines: list[list[Piece]] = [[]]
    used = 0
    for blank, word in _words(pieces):
        size = sum(width(text) for text, _ in word)
        if used + len(blank) + size > room and used + len(blank) > hang:
            lines.append([(" " * hang, ""), *word])
            used = hang + size
        else:
            lines[-1] += [(blank, ""), *word]
            used += len(blank) + size
    return lines


def _words(pieces: Iterable[Piece]) -> Iterator[tuple[str, list[Piece]]]:
    """Yield each word, which may span several pieces, with the spaces before it."""
    blank = ""
    word = list[Piece]()
    for text, style in pieces:
        for part in re.findall(r" +|[^ ]+", text):
            if part[0] != " ":
                word.append((part, style))
                continue
            if word:
                yield blank, word
                blank = ""
                word = []
            blank += part
    if word:
        yield blank, word

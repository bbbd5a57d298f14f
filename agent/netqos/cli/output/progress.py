"""A progress line on stderr for long computations, shown only on a terminal."""

from __future__ import annotations

import os
import shutil
import time
from types import TracebackType
from typing import Self, TextIO

from netqos.cli.output.format import cut, safe

INITIAL_DELAY_S, REDRAW_S = 0.5, 0.2
"""The delay before the first update, and the interval between updates."""
BACK = "\r"
CLEAR_LINE = "\x1b[K"


class Progress:
    """A context manager that shows a progress line and erases it on exit."""

    def __init__(self, stderr: TextIO) -> None:
        """Draw on `stderr`, if it is a capable terminal."""
        self._stderr = stderr
        self._can_draw = stderr.isatty() and os.environ.get("TERM", "dumb") != "dumb"
        self._next_s = time.monotonic() + INITIAL_DELAY_S
        self._is_drawn = False

    def __enter__(self) -> Self:
        """Return the indicator."""
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _problem: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Erase the line."""
        if self._is_drawn:
            self._draw("")

    def update(self, label: str, share: float) -> None:
        """Show a label and the fraction done. Updates are rate-limited, so this can be called in a tight loop."""
        if self._can_draw and (now_s := time.monotonic()) >= self._next_s:
            self._next_s = now_s + REDRAW_S
            self._is_drawn = True
            room = shutil.get_terminal_size().columns - len(", 100%") - 1
            self._draw(f"{cut(safe(label), room, '...')}, {share:.0%}")

    def _draw(self, text: str) -> None:
        self._stderr.write(f"{BACK}{text}{CLEAR_LINE}")
        self._stderr.flush()

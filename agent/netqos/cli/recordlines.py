"""The lines of a recording's file, one at a time, however large it is."""

from __future__ import annotations

import io
import stat
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType

from netqos.cli.client import InputRejected
from netqos.engine.recording import LONGEST_LINE
from netqos.errors import Rejected
from netqos.settings.characters import encoding_of

HINT = "name a file that netqosctl record made"


class RecordedLines:
    """Numbered lines. One without its end, the last of a recording that was killed, is left out: `cut_off` is its
    number, 0 where there is none.
    """

    def __init__(self, path: Path) -> None:
        """`InputRejected` for what is no file that can be read."""
        self.cut_off = 0
        try:
            found = path.stat()
            if not stat.S_ISREG(found.st_mode):
                raise InputRejected(f"{path} is no file", hint=HINT)
            self._size = found.st_size
            self._file = path.open("rb")
            self._text = io.TextIOWrapper(self._file, encoding_of(self._file.peek(4)), errors="replace")
        except OSError as problem:
            raise InputRejected(f"{path} cannot be read: {problem.strerror}", hint=HINT) from None

    def __enter__(self) -> RecordedLines:
        """The lines themselves."""
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _problem: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Close the file."""
        self._text.close()

    @property
    def share(self) -> float:
        """How much of the file has been read, of 1."""
        return min(1.0, self._file.tell() / max(1, self._size))

    def __iter__(self) -> Iterator[tuple[int, str]]:
        """Yield each line that is not blank with its number, from 1 on."""
        number = 0
        while line := self._text.readline(LONGEST_LINE + 2):
            number += 1
            if line.isspace():
                continue
            if not line.endswith("\n") and len(line) <= LONGEST_LINE and number > 1:
                self.cut_off = number
                return
            if not line.isascii():
                raise Rejected("this is no text", subject=f"line {number}", hint=HINT)
            yield number, line.rstrip("\n")

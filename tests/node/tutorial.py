"""Extract a tutorial's commands and their expected output.

Each `sh` code block is a step. Comments of the form `<!-- expect: REGEX -->` after it give patterns that its output
must match. With `<!-- expect within 10 s: REGEX -->`, the step is repeated for up to that long; other steps run
once.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

_BLOCK = re.compile(
    r"^```sh\n(?P<command>.*?)^```\n(?P<after>(?:<!-- expect[^\n]* -->\n)*)", re.MULTILINE | re.DOTALL
)
_EXPECT = re.compile(r"^<!-- expect(?: within (\d+) s)?: (.*) -->$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Step:
    """A command, and the patterns that its output must match within `within_s` seconds."""

    command: str
    expects: tuple[str, ...] = ()
    within_s: int = 0

    def missing(self, output: str) -> list[str]:
        """Return the patterns that do not match."""
        return [one for one in self.expects if re.search(one, output) is None]


def steps(text: str) -> list[Step]:
    """Return the steps of a Markdown page."""
    return [_step(found["command"], _EXPECT.findall(found["after"])) for found in _BLOCK.finditer(text)]


def _step(command: str, expected: Sequence[tuple[str, str]]) -> Step:
    within_s = max((int(seconds or 0) for seconds, _ in expected), default=0)
    return Step(command, tuple(one for _, one in expected), within_s)

"""The first step of both programs: as little as can be is loaded before Ctrl-C is provided for."""

from __future__ import annotations

import sys

TYPE_CHECKING = False  # importing typing for it would take longer than all else here
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


def start(name: str, load: Callable[[], Callable[[Sequence[str]], int]], argv: Sequence[str] | None) -> int:
    """Load the program of this name, run it with the arguments (None: the process' own), return its exit code."""
    try:
        from netqos.cli import interrupts  # noqa: PLC0415 - what is interrupted while it loads ends quietly too

        interrupts.leave_at_once(name)
        code = load()(sys.argv[1:] if argv is None else argv)
        if argv is None:
            interrupts.take_no_notice()
    except KeyboardInterrupt:
        return 130
    return code

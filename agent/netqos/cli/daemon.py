"""netqosd's first step; `daemoncommand`, which is loaded once Ctrl-C is provided for, does the rest."""

from __future__ import annotations

import sys

from netqos.cli.startup import start

TYPE_CHECKING = False  # importing typing for it would take longer than all else here
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


def main(argv: Sequence[str] | None = None) -> int:
    """Run netqosd with the given arguments (None: the process' own) and return its exit code."""
    return start("netqosd", _load, argv)


def _load() -> Callable[[Sequence[str]], int]:
    from netqos.cli.daemon_command import run  # noqa: PLC0415 - see `starter`

    return run


if __name__ == "__main__":
    sys.exit(main())

"""Entry point of netqosd. It imports `daemon_command` only after the SIGINT handler is installed."""

from __future__ import annotations

import sys

from netqos.cli.startup import start

TYPE_CHECKING = False  # importing typing would delay the SIGINT handler
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


def main(argv: Sequence[str] | None = None) -> int:
    """Run netqosd with `argv` (default: sys.argv) and return its exit code."""
    return start("netqosd", _load, argv)


def _load() -> Callable[[Sequence[str]], int]:
    from netqos.cli.daemon_command import run  # noqa: PLC0415 - see `startup`

    return run


if __name__ == "__main__":
    sys.exit(main())

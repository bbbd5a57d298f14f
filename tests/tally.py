"""Append each pytest run's counts to the file $NETQOS_TALLY, which `./dev test` adds up over its stages."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.skips import is_stall_skip


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Write one line: tests passed, failed and skipped, then guarantee tests passed and skipped for a stall."""
    tally = os.environ.get("NETQOS_TALLY")
    if not tally or hasattr(terminalreporter.config, "workerinput"):
        return  # a worker of pytest-xdist, whose counts are the controller's too

    def reports(*outcomes: str) -> list[pytest.TestReport]:
        return [one for outcome in outcomes for one in terminalreporter.stats.get(outcome, ())]

    counts = (
        len(reports("passed")),
        len(reports("failed", "error")),
        len(reports("skipped", "xfailed")),
        sum("guarantee" in one.keywords for one in reports("passed")),
        sum("guarantee" in one.keywords and is_stall_skip(one) for one in reports("skipped")),
    )
    with Path(tally).open("a", encoding="utf-8") as file:
        print(*counts, file=file)

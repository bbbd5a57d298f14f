"""With `--rerun`, run each failed test that has real processes again, alone. See "Tests" in CONTRIBUTING.md.

pytest-rerunfailures does not fit: it retries beside the other workers, with the same servers, until one try passes.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Generator
from pathlib import Path

import pytest

RERUNS = 2
MAX_FLAKY = 3


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rerun", action="store_true", help="run failed tests with real processes again, alone")


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session: pytest.Session) -> Generator[None, object, object]:
    result = yield
    if session.config.getoption("rerun") and not hasattr(session.config, "workerinput"):
        _rerun_failures(session, session.config.pluginmanager.get_plugin("terminalreporter"))
    return result


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.stats.get("flaky", ()):
        terminalreporter.write_line(
            f"FLAKY {_test_id(report)} passed twice alone, after this failure:", yellow=True
        )
        terminalreporter.write_line(report.longreprtext)
        for title, output in report.sections:
            terminalreporter.write_sep("-", title)
            terminalreporter.write_line(output)


def _rerun_failures(session: pytest.Session, reporter: pytest.TerminalReporter) -> None:
    """Move the tests that pass every rerun from the failures to the outcome `flaky`."""
    stats = reporter.stats
    failures: dict[str, list[tuple[str, pytest.TestReport]]] = {}
    for outcome in ("failed", "error"):
        for report in stats.get(outcome, ()):
            if "real_processes" in getattr(report, "keywords", ()):  # a collection error has no keywords
                failures.setdefault(_test_id(report), []).append((outcome, report))
    if len(failures) > MAX_FLAKY:
        return  # the run fails whatever the reruns would show
    for test_id, reports in failures.items():
        reporter.write_line(f"\nrunning again, alone: {test_id}")
        if all(_passes_alone(test_id, session.config.rootpath) for _ in range(RERUNS)):
            stats.setdefault("flaky", []).append(reports[0][1])
            for outcome, report in reports:
                session.testsfailed -= 1
                stats[outcome].remove(report)
                if not stats[outcome]:
                    del stats[outcome]


def _passes_alone(test_id: str, root: Path) -> bool:
    """Run one test in a new process. A skip also exits with 0, so the tally must show a pass."""
    with tempfile.NamedTemporaryFile("r", encoding="utf-8") as tally:
        command = [sys.executable, "-m", "pytest", test_id]
        environment = {**os.environ, "NETQOS_TALLY": tally.name}
        result = subprocess.run(command, cwd=root, env=environment, capture_output=True, check=False)
        return result.returncode == 0 and "passed 1\n" in tally


def _test_id(report: pytest.TestReport) -> str:
    """Return the test's ID without the @GROUP that pytest-xdist appends."""
    return report.nodeid if report.nodeid.endswith("]") else report.nodeid.rsplit("@", 1)[0]

"""Rules for all tests: required kernel features, permitted skips, and the counts that `dev test` adds up.

In CI a skipped test fails, unless this kernel was shown to lack the feature that it needs.
"""

from __future__ import annotations

import logging
import os
import signal
import sys
import threading
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import hypothesis
import pytest
import structlog

from tests.features import find

pytest_plugins = ["tests.apiserver.fixtures", "tests.node.fixtures"]

IN_CI = os.environ.get("CI", "") not in {"", "0", "false"}

# No deadline, because a shared machine stalls now and then. CI tries the same examples on every run, so its result
# depends on the commit alone; elsewhere each run tries new ones. The parent is explicit because hypothesis would
# otherwise choose one by its own test for CI.
hypothesis.settings.register_profile(
    "netqos",
    hypothesis.settings.get_profile("ci" if IN_CI else "default"),
    deadline=None,
    print_blob=True,
    derandomize=IN_CI,
)
hypothesis.settings.load_profile("netqos")

# A shell starts what it puts into the background with Ctrl-C ignored, and the programs under test would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)

# Skip reasons that name a feature this kernel lacks: the only skips that CI accepts.
_verified_reasons: set[str] = set()


def _require(*features: str) -> None:
    for finding in map(find, features):
        if not finding.is_present:
            if finding.is_conclusive:
                _verified_reasons.add(finding.reason)
            pytest.skip(finding.reason)


@pytest.fixture
def require_kernel() -> Callable[..., None]:
    """Skip from within a test: `require_kernel("fq", "tool:iperf3")`; see tests/features.py for the names."""
    return _require


@pytest.fixture(autouse=True)
def _restore_logging() -> Iterator[None]:
    """Restore the logging configuration, which commands and the daemon change, after each test."""
    hooks, handlers = (sys.excepthook, threading.excepthook), logging.root.handlers[:]
    level = logging.root.level
    yield
    if structlog.is_configured():
        structlog.reset_defaults()
        logging.captureWarnings(capture=False)
        (sys.excepthook, threading.excepthook), logging.root.handlers = hooks, handlers
        logging.root.setLevel(level)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for marker in item.iter_markers("kernel"):
        _require("netns", *marker.args)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if not {"kernel", "system"}.isdisjoint(item.path.parts):
            item.add_marker("kernel")


def _refuse_skip(report: pytest.TestReport | pytest.CollectReport) -> None:
    """Turn a skip into a failure that keeps its reason."""
    reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
    report.outcome = "failed"
    report.longrepr = f"skipped in CI without a proof that this kernel cannot run it: {reason}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    is_verified = call.excinfo is not None and str(call.excinfo.value) in _verified_reasons
    if is_verified:
        _leave_to_another_kernel(item)
    elif IN_CI and report.skipped and not hasattr(report, "wasxfail"):
        _refuse_skip(report)
    return report


def _leave_to_another_kernel(item: pytest.Item) -> None:
    """Add a test to those that `dev test` runs under Debian's kernel (tests/vm), unless it measures."""
    listed = os.environ.get("NETQOS_LACKING")
    if listed and item.get_closest_marker("serial") is None:
        with Path(listed).open("a", encoding="utf-8") as file:
            file.write(item.nodeid.partition("@")[0] + "\n")  # pytest-xdist appends @GROUP


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    if IN_CI and report.skipped:
        _refuse_skip(report)
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Add this run's counts (passed, failed, skipped) to the file that `dev test` reads."""
    tally = os.environ.get("NETQOS_TALLY")
    if not tally or hasattr(terminalreporter.config, "workerinput"):
        return  # a worker of pytest-xdist, whose counts are the controller's too
    count = {name: len(reports) for name, reports in terminalreporter.stats.items()}
    failed = count.get("failed", 0) + count.get("error", 0)
    skipped = count.get("skipped", 0) + count.get("xfailed", 0)
    with Path(tally).open("a", encoding="utf-8") as file:
        file.write(f"{count.get('passed', 0)} {failed} {skipped}\n")

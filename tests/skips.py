"""Skip tests whose kernel features are missing. In CI any other skip fails, unless the machine stalled."""

from __future__ import annotations

import os
from collections.abc import Callable, Generator
from pathlib import Path

import pytest

from tests.environment import IN_CI
from tests.features import find
from tests.rates import STALLED

# Skip reasons that name a feature this kernel lacks.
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


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for marker in item.iter_markers("kernel"):
        _require("netns", *marker.args)


def is_stall_skip(report: pytest.TestReport) -> bool:
    """Return whether a rate assertion skipped the test because the machine stalled."""
    return report.skipped and isinstance(report.longrepr, tuple) and STALLED in report.longrepr[2]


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
    elif IN_CI and report.skipped and not hasattr(report, "wasxfail") and not is_stall_skip(report):
        _refuse_skip(report)
    return report


def _leave_to_another_kernel(item: pytest.Item) -> None:
    """Leave a test to Debian's kernel (tests/vm) in `./dev test --extended`, unless it needs a real CPU."""
    listed = os.environ.get("NETQOS_LACKING")
    if listed and (item.get_closest_marker("emulable") or not item.get_closest_marker("serial")):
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

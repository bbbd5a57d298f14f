"""Skip tests whose kernel features are missing. In CI any other skip fails, unless the machine stalled."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from pathlib import Path

import pytest

from testbed.environment import IN_CI, is_virtual_time
from testbed.features import find
from testbed.rates import STALLED

# Skip reasons that name a feature this kernel lacks.
_verified_reasons: set[str] = set()


def _require(*features: str) -> None:
    for finding in map(find, features):
        if not finding.is_present:
            # No other stage runs a test of virtual time, so a skip there is not excused.
            if finding.is_conclusive and not is_virtual_time():
                _verified_reasons.add(finding.reason)
            pytest.skip(finding.reason)


@pytest.fixture
def require_kernel() -> Callable[..., None]:
    """Skip from within a test: `require_kernel("fq", "tool:iperf3")`; see testbed/features.py for the names."""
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
    is_excused = is_verified or hasattr(report, "wasxfail") or is_stall_skip(report)
    if IN_CI and report.skipped and not is_excused:
        _refuse_skip(report)
    return report


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--list-lacking", type=Path, metavar="FILE", help="list the tests that need another kernel"
    )
    parser.addoption("--list-selected", type=Path, metavar="FILE", help="list the selected tests")


def pytest_collection_finish(session: pytest.Session) -> None:
    if path := session.config.getoption("list_lacking"):
        _write_ids(path, filter(_needs_another_kernel, session.items))
    if path := session.config.getoption("list_selected"):
        _write_ids(path, session.items)


def _write_ids(path: Path, items: Iterable[pytest.Item]) -> None:
    path.write_text("".join(f"{item.nodeid}\n" for item in items), encoding="utf-8")


def _needs_another_kernel(item: pytest.Item) -> bool:
    findings = (find(feature) for marker in item.iter_markers("kernel") for feature in marker.args)
    return any(finding.is_conclusive and not finding.is_present for finding in findings)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    if IN_CI and report.skipped:
        _refuse_skip(report)
    return report

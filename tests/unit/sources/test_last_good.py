from __future__ import annotations

from dataclasses import replace
from pathlib import PurePosixPath

import pytest

from netqos.errors import Rejected
from netqos.model.health import error
from netqos.model.inputs import Freshness, SourceState, Toggle
from netqos.parsing.issues import InvalidConfiguration
from netqos.settings.loader import parse_documents
from netqos.settings.values import KubernetesSettings, PathSettings, Settings
from netqos.sources.base import Snapshot
from netqos.sources.config_files import Documents, Unreadable
from netqos.sources.last_good import (
    Configuration,
    LastGoodTracker,
    ReadResult,
    findings_of,
    keep_restart_only_settings,
)

GOOD: Documents = (("netqos.yaml", "onExit: restore\n"),)
OTHER: Documents = (("netqos.yaml", "onExit: keep\n"),)
MISSING = Unreadable([error("configuration-missing", "netqos.yaml", "there is no such file")])


def reading(documents: Documents) -> ReadResult:
    try:
        return ReadResult(documents=documents, settings=parse_documents(documents))
    except Rejected as problem:
        return ReadResult(documents=documents, problem=problem)


def acceptance(saved: Documents = ()) -> LastGoodTracker:
    return LastGoodTracker("netqos.yaml", parse=parse_documents, saved=saved)


def configuration(documents: Documents) -> Configuration:
    return Configuration(settings=parse_documents(documents), documents=documents)


def fresh(since_s: float) -> SourceState:
    return SourceState(freshness=Freshness.FRESH, since_s=since_s)


def stale(since_s: float | None) -> SourceState:
    return SourceState(freshness=Freshness.STALE, since_s=since_s, detail="using the last good configuration")


def test_valid_read_is_accepted_and_equal_reads_give_equal_snapshots() -> None:
    judge = acceptance()
    assert judge.state == SourceState(freshness=Freshness.WAITING)
    first = judge.judge(reading(GOOD), now_s=10.0)
    assert first == Snapshot(value=configuration(GOOD), state=fresh(10.0))
    assert judge.judge(reading(GOOD), now_s=20.0) == first
    assert judge.state == fresh(20.0)
    assert judge.judge(reading(OTHER), now_s=30.0) == Snapshot(value=configuration(OTHER), state=fresh(30.0))


def test_invalid_read_keeps_the_last_good_and_reports_each_line() -> None:
    judge = acceptance()
    judge.judge(reading(GOOD), now_s=10.0)
    broken = reading((("netqos.yaml", "onExit: keep\nonexit: keep\nlog:\n  level: loud\n"),))
    snapshot = judge.judge(broken, now_s=20.0)
    assert snapshot.value == configuration(GOOD)
    assert snapshot.state == stale(10.0)
    assert [(finding.code, finding.subject) for finding in snapshot.findings] == [
        ("configuration-invalid", "netqos.yaml line 2"),
        ("configuration-invalid", "netqos.yaml line 4"),
    ]
    assert judge.judge(broken, now_s=21.0) == snapshot
    again = judge.judge(reading(GOOD), now_s=30.0)
    assert (again.state, again.findings) == (fresh(30.0), ())


def test_error_is_raised_without_a_good_configuration() -> None:
    with pytest.raises(Unreadable, match="no such file"):
        acceptance().judge(ReadResult(problem=MISSING), now_s=1.0)
    with pytest.raises(InvalidConfiguration):
        acceptance().judge(reading((("netqos.yaml", "nonsense: 1\n"),)), now_s=1.0)


def test_saved_configuration_replaces_invalid_files() -> None:
    judge = acceptance(saved=GOOD)
    snapshot = judge.judge(ReadResult(problem=MISSING), now_s=1.0)
    assert snapshot.value == configuration(GOOD)
    assert snapshot.state == stale(None)
    assert [finding.code for finding in snapshot.findings] == [
        "configuration-missing",
        "configuration-remembered",
    ]
    assert judge.judge(ReadResult(problem=MISSING), now_s=2.0) == snapshot
    repaired = judge.judge(reading(OTHER), now_s=3.0)
    assert repaired == Snapshot(value=configuration(OTHER), state=fresh(3.0))
    later = judge.judge(ReadResult(problem=MISSING), now_s=4.0)
    assert [finding.code for finding in later.findings] == ["configuration-missing"]


def test_invalid_saved_configuration_is_not_used() -> None:
    judge = acceptance(saved=(("netqos.yaml", "aKeyOfOld: 1\n"),))
    with pytest.raises(Unreadable):
        judge.judge(ReadResult(problem=MISSING), now_s=1.0)


def test_valid_files_win_over_the_saved_configuration() -> None:
    assert acceptance(saved=GOOD).judge(reading(OTHER), now_s=1.0).value == configuration(OTHER)


STARTED = Settings(
    node_name="worker-1",
    paths=PathSettings(socket=PurePosixPath("/run/a.sock")),
    metrics_listen="127.0.0.1:1",
    kubernetes=KubernetesSettings(enable=Toggle.OFF),
)


@pytest.mark.parametrize(
    ("newer", "changed"),
    [
        (replace(STARTED, node_name="worker-2"), ("node.name",)),
        (replace(STARTED, paths=PathSettings(socket=PurePosixPath("/run/b.sock"))), ("paths",)),
        (replace(STARTED, metrics_listen=None), ("metrics.listen",)),
        (replace(STARTED, kubernetes=KubernetesSettings(enable=Toggle.ON)), ("kubernetes",)),
        (
            replace(STARTED, kubernetes=KubernetesSettings(enable=Toggle.OFF, kubeconfig="/k")),
            ("kubernetes",),
        ),
    ],
)
def test_restart_only_settings_keep_their_values(newer: Settings, changed: tuple[str, ...]) -> None:
    assert keep_restart_only_settings(STARTED, newer) == (STARTED, changed)


def test_other_settings_apply_immediately() -> None:
    newer = replace(
        STARTED, backends=("terway",), kubernetes=KubernetesSettings(enable=Toggle.OFF, annotations=False)
    )
    assert keep_restart_only_settings(STARTED, newer) == (newer, ())


def test_restart_needed_is_reported_until_reverted() -> None:
    judge = acceptance()
    judge.judge(reading((("n", "metrics: {listen: '127.0.0.1:1'}\n"),)), now_s=1.0)
    snapshot = judge.judge(
        reading((("n", "metrics: {listen: '127.0.0.1:2'}\nonExit: restore\n"),)), now_s=2.0
    )
    assert snapshot.value.settings.metrics_listen == "127.0.0.1:1"
    assert snapshot.value.settings.on_exit.value == "restore"
    assert [(finding.code, "metrics.listen" in finding.message) for finding in snapshot.findings] == [
        ("restart-needed", True)
    ]
    back = judge.judge(reading((("n", "metrics: {listen: '127.0.0.1:1'}\n"),)), now_s=3.0)
    assert back.findings == ()


def test_generic_rejection_becomes_a_finding() -> None:
    problem = Rejected("no", subject="x", hint="do")
    assert findings_of(problem) == (error("configuration-invalid", "x", "no", hint="do"),)

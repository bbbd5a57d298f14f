"""Issues from an external `Check` are reported with the file's own problems, at the line of their key."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from netqos.parsing.issues import Code, InvalidConfiguration, Issue, path_of, path_text
from netqos.settings.loader import Check, parse_documents
from netqos.settings.values import Settings

MAIN = """\
node: {bandwidth: {tx: 1G, rx: 2G}}
backends:
  - tc
  - zap
backendOptions:
  tc:
    queue: {target: 5ms}
    zap: 1
"""
MORE = """\
# levels
policy:
  levels:
    l1:
      txMin: 700M
"""


def _check_reporting(*paths: str) -> Check:
    def check(settings: Settings) -> Iterator[Issue]:
        assert isinstance(settings, Settings)
        for path in paths:
            yield Issue(code=Code.BACKEND, path=path_of(path), message="no", hint="yes")

    return check


def _problems(*documents: tuple[str, str], check: Check) -> list[str]:
    with pytest.raises(InvalidConfiguration) as caught:
        parse_documents(documents, check=check)
    return list(caught.value.problems)


def test_a_check_that_finds_nothing_changes_nothing() -> None:
    documents = [("netqos.yaml", MAIN)]
    assert parse_documents(documents, check=lambda _: ()) == parse_documents(documents)


def test_issues_are_located_in_the_file_that_sets_the_key() -> None:
    problems = _problems(
        ("netqos.yaml", MAIN),
        ("conf.d/levels.yaml", MORE),
        check=_check_reporting(
            "policy.levels.l1.txMin", "backends[1]", "backendOptions.tc.zap", "backendOptions.tc.queue.target"
        ),
    )
    assert problems == [
        "netqos.yaml:4:5: backends[1]: no (yes)",
        "netqos.yaml:7:21: backendOptions.tc.queue.target: no (yes)",
        "netqos.yaml:8:10: backendOptions.tc.zap: no (yes)",
        "conf.d/levels.yaml:5:14: policy.levels.l1.txMin: no (yes)",
    ]


def test_a_missing_key_is_located_at_its_nearest_ancestor() -> None:
    problems = _problems(
        ("netqos.yaml", MAIN), check=_check_reporting("backendOptions.tc.other[3]", "policy.levels.l2.rxMax")
    )
    assert problems == [
        "netqos.yaml:1:1: policy.levels.l2.rxMax: no (yes)",
        "netqos.yaml:6:3: backendOptions.tc.other[3]: no (yes)",
    ]


def test_issues_are_reported_together_with_parse_errors() -> None:
    problems = _problems(("netqos.yaml", f"foo: 1\n{MAIN}"), check=_check_reporting("backends[1]"))
    assert [problem.split(": ")[0] for problem in problems] == ["netqos.yaml:1:1", "netqos.yaml:5:5"]


@pytest.mark.parametrize(
    "text",
    [
        "loop: {interval: x}",
        "backends: [tc, 5, tc]",
        "backendOptions: {tc: 5}",
        "backendOptions: 7",
        "workloads: [{name: a, match: {}, rules: {egress: 5}}]",
        "policy: {levels: {l1: {txMin: 5}}, networkQOSStrategy: 7}",
        "a: [",
        "- b",
    ],
)
def test_the_check_runs_despite_other_errors(text: str) -> None:
    assert any(
        "backends[0]: no" in problem
        for problem in _problems(("f", text), check=_check_reporting("backends[0]"))
    )


@pytest.mark.parametrize(
    "path", [(), ("backends", 1), ("policy", "levels", "l1", "txMin"), ("a", 0, 1, "b-c")]
)
def test_a_path_round_trips_through_its_text(path: tuple[str | int, ...]) -> None:
    assert path_of(path_text(path)) == path

"""One read of the files reports the problems of all of them."""

from __future__ import annotations

from pathlib import Path

import pytest

from netqos.settings.loader import parse_documents
from netqos.sources.config_files import Unreadable
from netqos.sources.last_good import Reader


@pytest.fixture
def main(tmp_path: Path) -> Path:
    path = tmp_path / "netqos.yaml"
    path.write_text("onExit: restore\n")
    (tmp_path / "conf.d").mkdir()
    return path


def test_unreadable_file_does_not_hide_errors_in_others(main: Path) -> None:
    main.write_text("foo: 1\n")
    (main.parent / "conf.d/10-a.yaml").mkdir()
    (main.parent / "conf.d/20-b.yaml").write_text("log:\n  level: loud\n")
    reading = Reader(main, parse_documents).read()
    assert reading.settings is None
    assert isinstance(reading.problem, Unreadable)
    assert [finding.subject for finding in reading.problem.findings] == [
        str(main.parent / "conf.d/10-a.yaml"),
        "netqos.yaml line 1",
        "conf.d/20-b.yaml line 2",
    ]
    assert [problem.partition(": ")[0] for problem in reading.problem.problems] == [
        str(main.parent / "conf.d/10-a.yaml"),
        "netqos.yaml:1:1",
        "conf.d/20-b.yaml:2:10",
    ]


def test_only_the_unreadable_file_is_reported_if_the_others_are_valid(main: Path) -> None:
    (main.parent / "conf.d/10-a.yaml").mkdir()
    reading = Reader(main, parse_documents).read()
    assert reading.settings is None
    assert isinstance(reading.problem, Unreadable)
    assert len(reading.problem.findings) == 1


def test_texts_are_parsed_again_only_when_they_differ(main: Path) -> None:
    parsed: list[int] = []

    def parse(documents: object) -> object:
        parsed.append(1)
        return parse_documents(documents)  # type: ignore[arg-type]

    reader = Reader(main, parse)  # type: ignore[arg-type]
    assert reader.read() == reader.read()
    (main.parent / "conf.d/10-a.yaml").write_text("")
    assert reader.read().settings is None
    assert len(parsed) == 1
    (main.parent / "conf.d/10-a.yaml").write_text("onExit: keep\n")
    assert reader.read().documents[1] == ("conf.d/10-a.yaml", "onExit: keep\n")
    assert len(parsed) == 2


def test_ignored_file_is_reported_alongside_the_result(main: Path) -> None:
    (main.parent / "conf.d/10-a.yml").write_text("onExit: keep\n")
    reading = Reader(main, parse_documents).read()
    assert reading.settings == parse_documents([("netqos.yaml", "onExit: restore\n")])
    assert [finding.code for finding in reading.findings] == ["configuration-ignored"]

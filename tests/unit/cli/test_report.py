"""netqosctl report: its output file, invalid sources, long timelines and redaction."""

from dataclasses import replace

import pytest

from netqos.cli.ctl import main
from netqos.cli.report import command
from netqos.cli.report.model import MAX_POINTS, Timeline
from netqos.cli.report.redaction import Redactor
from netqos.status.rates.means import mean_of_tick
from tests.unit.cli.daemon import running
from tests.unit.engine.control.rounds import busy_course, written
from tests.unit.status.sample import DECISION, EMPTY, SampleAgent


@pytest.fixture
def report(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "loop.jsonl").write_text("\n".join(written(busy_course(), skips=(50,))) + "\n")
    return lambda *words: main(["report", "--socket", str(tmp_path / "none"), *words])


def test_a_file_is_replaced_only_with_force_and_never_through_a_link(report, tmp_path):
    page = tmp_path / "page.html"
    page.write_text("mine")
    (tmp_path / "link").symlink_to(page)
    assert report("page.html", "--recording", "loop.jsonl") == 5
    assert report("link", "--recording", "loop.jsonl", "--force") == 5
    assert page.read_text() == "mine"
    assert report("page.html", "--recording", "loop.jsonl", "--force") == 0
    assert ("has a gap" in page.read_text(), page.stat().st_mode & 0o777) == (True, 0o600)


@pytest.mark.parametrize(
    ("words", "code"),
    [((), 3), (("--recording", "missing"), 5), (("--scenario", "loop.jsonl"), 5), (("--recording", "."), 5)],
)
def test_a_failure_leaves_no_file(report, tmp_path, words, code):
    assert report("page.html", *words) == code
    assert [entry.name for entry in tmp_path.iterdir()] == ["loop.jsonl"]


@pytest.mark.parametrize("change", [{"at_s": 1e300}, {"elapsed_s": -1.0}, {"room_bps": 10**400}])
def test_impossible_values_are_rejected_with_their_line(report, tmp_path, capsys, change):
    rounds = [
        replace(loop_round, decisions=(replace(loop_round.decisions[0], **change),))
        for loop_round in busy_course()
    ]
    (tmp_path / "loop.jsonl").write_text("\n".join(written(rounds)) + "\n")
    assert (report("page.html", "--recording", "loop.jsonl"), "line 4" in capsys.readouterr().err) == (
        5,
        True,
    )


def test_two_sources_are_a_usage_error(report):
    with pytest.raises(SystemExit, match="2"):
        report("page.html", "--recording", "loop.jsonl", "--since", "1m")


def test_a_missing_extra_is_named(report, monkeypatch, capsys):
    monkeypatch.setattr(command, "EXTRA", ("not_installed",))
    assert (report("page.html"), "extra `report`" in capsys.readouterr().err) == (1, True)


def test_a_daemon_that_has_just_started_gives_a_page_on_stdout(capsys):
    with running(SampleAgent(EMPTY)) as path:
        assert main(["report", "-", "--socket", str(path)]) == 0
    assert "There are no rates" in capsys.readouterr().out


def test_a_long_timeline_is_merged_but_not_across_a_gap():
    mean = replace(mean_of_tick(DECISION), window_s=1.0)
    means = [replace(mean, at_s=at_s) for at_s in (*range(5001), *range(6000, 11000))]
    stretches = list(Timeline(title="", means=means).stretches())
    assert [sum(point.window_s for point in stretch) for stretch in stretches] == [5001, 5000]
    assert sum(map(len, stretches)) <= MAX_POINTS


@pytest.mark.parametrize(
    "text",
    [
        "node: {name: a}  # hunter22",
        "kubernetes: {token: hunter22}",
        "backendOptions: {acme: {nested: [{pin: hunter22}]}}",
        "x: https://bob:hunter22@example.com/",
        "x: https://example.com/?a=1&access_token=hunter22",
        "x: eyJhunter22.abc.def",
        "x: |\n  -----BEGIN RSA PRIVATE KEY-----\n  hunter22\n",
        "token: [hunter22",
        "a: &a [*a, hunter22]",
    ],
)
def test_secrets_are_removed_from_a_configuration(text):
    assert "hunter22" not in Redactor().configuration(text)


def test_ordinary_values_stay_and_a_quoted_secret_goes():
    redactor = Redactor()
    text = redactor.configuration("backendOptions: {tc: {target: 25ms}, acme: {pin: hunter22}}")
    assert ("target: 25ms" in text, redactor.text("invalid pin 'hunter22'")) == (
        True,
        "invalid pin '[redacted]'",
    )


def test_values_keep_their_spelling():
    assert Redactor().configuration("{a: true, b: 10}") == "a: true\nb: 10\n"


def test_a_forgotten_option_is_not_answered_with_force(report, tmp_path, capsys):
    (tmp_path / "s.yaml").write_text("node: {}\n")
    assert (report("loop.jsonl"), report("page.html", "--recording", "s.yaml")) == (5, 5)
    first, second = capsys.readouterr().err.split("netqosctl: ")[1:]
    assert ("--recording" in first, "--force" in first, "--scenario" in second) == (True, False, True)

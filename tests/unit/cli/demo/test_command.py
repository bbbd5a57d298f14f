from __future__ import annotations

import errno
import json
import os
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from netqos.cli.demo import command, main
from netqos.cli.demo.comparison import Comparison, Measurement
from netqos.errors import Unsupported
from netqos.model.levels import Level
from tests.unit.cli.demo.demodata import SCENARIO, record, stalled


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--seconds", "3"], "'3' is not a number of seconds from 12.5 to 3600"),
        (["--seconds", "nan"], "'nan' is not a number of seconds"),
        (["--total", "fast"], '--total: "fast"'),
        (["--svg", "/nowhere/demo.svg"], "'/nowhere/demo.svg' cannot be written"),
        (["--svg", f"/{'x' * 300}/demo.svg"], "cannot be written"),
        (["--loud"], "unrecognized arguments: --loud"),
    ],
)
def test_usage_errors_are_reported_before_anything_runs(
    arguments: list[str], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        main(arguments)
    assert ended.value.code == 2
    assert message in capsys.readouterr().err


def test_an_invalid_policy_file_reports_each_problem(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "policy.yaml"
    file.write_text("policy: {enable: true, levels: {l1: {txMin: 10x}, l2: {txMax: 5Q}}}", encoding="utf-8")
    assert main(["--policy", str(file)]) == 2
    lines = [line for line in capsys.readouterr().err.splitlines() if line.startswith("netqosctl demo: ")]
    assert [line.split(" ")[2].split(":")[0] for line in lines] == [str(file)] * 2


@pytest.mark.parametrize("kind", ["none", "folder", "fifo", "empty", "binary"])
def test_an_unreadable_policy_is_reported_with_a_reason_and_a_hint(
    kind: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / kind
    make: dict[str, Callable[[], object]] = {
        "none": lambda: None,
        "folder": path.mkdir,
        "fifo": lambda: os.mkfifo(path),
        "empty": path.touch,
        "binary": lambda: path.write_bytes(b"\x7fELF\xff\n"),
    }
    make[kind]()
    assert main(["--policy", str(path)]) == 2
    problem, hint = capsys.readouterr().err.splitlines()
    assert problem.startswith("netqosctl demo: ")
    assert kind in problem
    assert "Errno" not in problem
    assert hint.startswith("  ")


@pytest.mark.parametrize(
    ("problem", "code", "message"),
    [
        (BrokenPipeError(errno.EPIPE, "Broken pipe"), 0, ""),
        (
            OSError(errno.ENOSPC, "No space left on device"),
            1,
            (
                "netqosctl demo: cannot continue: No space left on device\n"
                "  check for free space at the output's destination\n"
            ),
        ),
        (
            PermissionError(errno.EACCES, "Permission denied", "/x/demo.svg"),
            1,
            "netqosctl demo: /x/demo.svg: Permission denied\n  choose another path, or check its permissions\n",
        ),
        (Unsupported("no iperf3", hint="install it"), 1, "netqosctl demo: no iperf3\n  install it\n"),
        (KeyboardInterrupt(), 130, "netqosctl demo: interrupted; everything was removed\n"),
    ],
)
def test_errors_are_reported_without_a_traceback(
    *,
    problem: BaseException,
    code: int,
    message: str,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    def fail(**_needs) -> None:
        raise problem

    monkeypatch.setattr(command, "require_tools", fail)
    monkeypatch.setattr(command, "handle_broken_pipe", lambda: 0)
    assert main([]) == code
    assert capfd.readouterr().err == message


@pytest.mark.parametrize("words", [["--total", "-5M"], ["--total=-5M"], ["--seconds", "-20"]])
def test_a_negative_value_is_not_taken_for_an_option(
    words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        main(words)
    assert ended.value.code == 2
    assert words[-1].rpartition("=")[2] in capsys.readouterr().err


SLOWER_WITH_NETQOS = Comparison(
    idle=Measurement(responses_s=[0.001], job_bps=0),
    without_netqos=Measurement(responses_s=[0.02, 0.03], job_bps=100e6),
    with_netqos=Measurement(responses_s=[0.04, 0.05], job_bps=60e6),
)


def fake_measurements(monkeypatch, recording, comparison_or_error):
    monkeypatch.setattr(command, "require_tools", Mock())
    monkeypatch.setattr(command, "_enter_namespace", Mock())
    monkeypatch.setattr(command, "_record", Mock(return_value=(recording, SCENARIO)))
    monkeypatch.setattr(command, "compare", Mock(side_effect=[comparison_or_error]))


def test_the_demo_ends_with_the_comparison_whose_times_do_not_decide_the_exit_code(monkeypatch, capsys):
    fake_measurements(monkeypatch, record(), SLOWER_WITH_NETQOS)
    assert main([]) == 0
    assert capsys.readouterr().out.splitlines()[-2:] == [
        "beside the job, without netqos         20.0 ms   30.0 ms    100.0 Mbit/s",
        "beside the job, with netqos            40.0 ms   50.0 ms     60.0 Mbit/s",
    ]


def test_a_comparison_that_cannot_run_gives_its_reason_and_keeps_the_verdict(monkeypatch, capsys):
    fake_measurements(monkeypatch, record(), Unsupported("no bridge"))
    assert main(["--json"]) == 0
    printed = capsys.readouterr()
    assert json.loads(printed.out)["comparison"] is None
    assert "Not measured: no bridge" in printed.err


def test_the_comparison_does_not_hide_a_failure(monkeypatch, capsys):
    fake_measurements(monkeypatch, record(scale={(2, Level.L1): 0.5}), SLOWER_WITH_NETQOS)
    assert main([]) == 1
    assert "failed" in capsys.readouterr().out.splitlines()[-1]


L0_MISSES = {(2, Level.L0): 0.5}


def test_a_phase_that_stalls_is_named_and_is_neither_a_failure_nor_held(monkeypatch, capsys):
    fake_measurements(monkeypatch, stalled(record(scale=L0_MISSES), 1.5), SLOWER_WITH_NETQOS)
    assert main(["--json"]) == 0
    printed = capsys.readouterr()
    text = " ".join(printed.err.split())
    assert "Not every rate could be judged in 'L0 joins'" in text
    assert "failed" not in text
    assert "limit held" not in text
    result = json.loads(printed.out)
    assert (result["kept"], result["unjudged"]) == (False, ["L0 joins"])
    assert [phase["kept"] for phase in result["phases"]] == [True, True, False, True, True]


@pytest.mark.parametrize(
    ("scale", "sentence"), [(0.1, "Not every guarantee"), (0.9, "not every level reached its share")]
)
def test_a_stall_does_not_hide_the_miss_of_another_phase(scale, sentence, monkeypatch, capsys):
    recording = stalled(record(scale={**L0_MISSES, (0, Level.L2): scale}), 1.5)
    fake_measurements(monkeypatch, recording, SLOWER_WITH_NETQOS)
    assert main([]) == 1
    text = " ".join(capsys.readouterr().out.split())
    assert "Not every rate could be judged in 'L0 joins'" in text
    assert sentence in text

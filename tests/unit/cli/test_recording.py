"""netqosctl record, replay and history, including damaged files and daemon restarts."""

from __future__ import annotations

import json
import math
import os
import signal
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from threading import Thread
from types import SimpleNamespace
from typing import Any

import pytest

from netqos.cli.client import LineStream
from netqos.cli.commands import record
from netqos.cli.commands.record import RecordFile
from netqos.cli.ctl import main
from netqos.cli.output.progress import Progress
from netqos.engine.control.reasons import ExplainedDecision
from netqos.recording.format import header_line
from netqos.status.view import LoopView, Round, StreamItem
from tests.unit.cli.daemon import answering, running
from tests.unit.engine.control.rounds import HEAD, busy_course, read, written
from tests.unit.status.sample import SampleAgent, view

Run = tuple[int, str, str]
Captured = pytest.CaptureFixture[str]
COURSE = busy_course()
OTHER = "policy: {enable: true, levels: {l1: {txMin: 30%}, l2: {txMin: 40%}}}"


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in ("NETQOS_SOCKET", "NO_COLOR", "COLUMNS"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def agent() -> SampleAgent:
    agent = SampleAgent()
    for number, taken in enumerate(COURSE):
        agent.taken.put_nowait(StreamItem(number, Round("tc", taken)))
    return agent


@pytest.fixture
def path(agent: SampleAgent) -> Iterator[Path]:
    with running(agent) as socket_path:
        yield socket_path


@pytest.fixture
def ctl(capsys: Captured) -> Callable[..., Run]:
    def call(*words: str) -> Run:
        code = main(list(words))
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return call


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """Give `record` a clock that only its `sleep` advances. It is 20 s ahead, so that a read waits for its data."""
    now_s = time.monotonic() + 20

    def sleep(seconds: float) -> None:
        nonlocal now_s
        now_s += seconds

    clock = SimpleNamespace(monotonic=lambda: now_s, sleep=sleep)
    monkeypatch.setattr(record, "time", clock)
    return clock


@pytest.fixture
def _course_takes_half_a_second(clock: SimpleNamespace, monkeypatch: pytest.MonkeyPatch) -> None:
    """Advance the clock when the last round has arrived, or when no more does."""
    read_lines, last = LineStream.read, f"{written(COURSE)[-1]}\n".encode()

    def read_and_advance(stream: LineStream, until_s: float) -> list[bytes]:
        lines = read_lines(stream, until_s)
        if not lines or last in lines:
            clock.sleep(0.5)
        return lines

    monkeypatch.setattr(LineStream, "read", read_and_advance)


def entries(file: str) -> list[Any]:
    return read(Path(file).read_text(encoding="ascii").splitlines())


def put(name: str, lines: list[str]) -> None:
    Path(name).write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")


def head(**changed: object) -> bytes:
    return json.dumps({**json.loads(header_line(HEAD)), **changed}).encode() + b"\n"


# ------------------------------------------------------------------ record


@pytest.mark.usefixtures("_course_takes_half_a_second")
def test_a_recording_has_every_round_and_mode_0600(path: Path, ctl: Callable[..., Run]) -> None:
    code, out, err = ctl("--socket", str(path), "record", "loop", "--for", "0.5", "--json")
    reported = json.loads(out)
    assert (code, err) == (0, "")
    assert stat.S_IMODE(Path("loop").stat().st_mode) == 0o600
    assert Path("loop").read_text(encoding="ascii").splitlines()[1:] == written(COURSE)[1:]
    assert reported == {
        "schema": "netqosctl.record/v1",
        "file": "loop",
        "bytes": Path("loop").stat().st_size,
        "seconds": reported["seconds"],
        "rounds": len(COURSE),
        "gaps": 0,
        "ended": "time",
    }


@pytest.mark.usefixtures("_course_takes_half_a_second")
def test_a_recording_to_stdout_has_its_summary_on_stderr(path: Path, ctl: Callable[..., Run]) -> None:
    code, out, err = ctl("--socket", str(path), "record", "-", "--for", "0.5")
    assert (code, out.splitlines()[1:]) == (0, written(COURSE)[1:])
    assert (f"{len(COURSE)} rounds" in err, Path("-").exists()) == (True, False)


def test_an_existing_file_is_replaced_only_with_force(path: Path, ctl: Callable[..., Run]) -> None:
    Path("loop").write_text("precious\n", encoding="ascii")
    Path("loop").chmod(0o644)
    Path("link").symlink_to("loop")
    words = ["--socket", str(path), "record", "--for", "0.3"]
    code, _, err = ctl(*words, "loop")
    assert (code, "loop already exists" in err, "--force replaces it" in err) == (5, True, True)
    os.mkfifo("pipe")
    Path("nowhere").symlink_to("missing")
    kinds = {
        "link": "a link",
        "nowhere": "a link",
        "pipe": "a pipe",
        "/dev/null": "a device",
        ".": "a folder",
    }
    for name, kind in kinds.items():
        for more in ([], ["--force"]):
            code, _, err = ctl(*words, name, *more)
            assert (code, err.splitlines()) == (
                5,
                [
                    f"netqosctl: {name} is {kind}; a recording needs a regular file",
                    "  name a new file, such as loop.jsonl",
                ],
            )
    assert Path("loop").read_text(encoding="ascii") == "precious\n"
    assert ctl(*words, "loop", "--force")[0] == 0
    assert stat.S_IMODE(Path("loop").stat().st_mode) == 0o600
    assert sorted(entry.name for entry in Path().iterdir()) == ["link", "loop", "nowhere", "pipe"]


@pytest.mark.parametrize("change", [Path.unlink, lambda file: Path("other").replace(file)])
def test_recording_fails_if_its_file_is_removed_or_replaced(
    path: Path, ctl: Callable[..., Run], change: Callable[[Path], object]
) -> None:
    Path("other").write_text("precious\n", encoding="ascii")
    file = Path("loop")

    def change_it() -> None:
        until_s = time.monotonic() + 20
        while not file.exists() and time.monotonic() < until_s:
            time.sleep(0.01)
        change(file)

    changing = Thread(target=change_it)
    changing.start()
    code, out, err = ctl("--socket", str(path), "record", "loop", "--for", "2s")
    changing.join()
    assert (code, out, "loop was replaced or removed while it was recorded" in err) == (1, "", True)
    assert not file.exists() or file.read_text(encoding="ascii") == "precious\n"


def test_no_file_is_created_without_a_daemon(ctl: Callable[..., Run]) -> None:
    assert ctl("--socket", "/nowhere", "record", "loop")[0] == 3
    assert not Path("loop").exists()


def test_a_missing_directory_is_reported(path: Path, ctl: Callable[..., Run]) -> None:
    code, _, err = ctl("--socket", str(path), "record", "nowhere/loop")
    assert (code, err.splitlines()[0]) == (
        5,
        "netqosctl: nowhere/loop cannot be written: No such file or directory",
    )


def test_a_recording_stops_at_the_size_limit_with_a_complete_line(
    path: Path, ctl: Callable[..., Run], agent: SampleAgent
) -> None:
    for number, taken in enumerate(COURSE * 10, len(COURSE)):
        agent.taken.put_nowait(StreamItem(number, Round("tc", taken)))
    code, out, _ = ctl("--socket", str(path), "record", "loop", "--for", "30", "--most", "100k")
    assert (code, "stopped at the size limit" in out) == (0, True)
    assert 90_000 < Path("loop").stat().st_size <= 100_000
    assert len(entries("loop")) > 200


def test_ctrl_c_leaves_a_valid_recording(path: Path) -> None:
    words = [sys.executable, "-m", "netqos.cli.ctl", "--socket", str(path), "record", "loop", "--for", "1h"]
    recording = subprocess.Popen(words, stdout=subprocess.PIPE, text=True)
    until_s = time.monotonic() + 20
    while not (Path("loop").exists() and Path("loop").stat().st_size > 20_000) and time.monotonic() < until_s:
        time.sleep(0.02)
    recording.send_signal(signal.SIGINT)
    out, _ = recording.communicate(timeout=20)
    assert (recording.returncode, "ended by Ctrl-C" in out) == (0, True)
    assert f"loop: {len(entries('loop')) - 1} rounds in " in out


def test_ctrl_c_right_after_a_write_loses_no_round_from_the_summary(ctl, path, monkeypatch) -> None:
    write = RecordFile.write

    def write_and_interrupt(file, lines):
        write(file, lines)
        if file.size > 20_000:
            signal.raise_signal(signal.SIGINT)

    monkeypatch.setattr(RecordFile, "write", write_and_interrupt)
    code, out, _ = ctl("--socket", str(path), "record", "loop", "--for", "30")
    assert (code, "ended by Ctrl-C" in out) == (0, True)
    assert f"loop: {len(entries('loop')) - 1} rounds in " in out


@pytest.mark.usefixtures("clock")
def test_a_daemon_restart_leaves_a_gap(ctl: Callable[..., Run]) -> None:
    rounds = [f"{line}\n".encode() for line in written(COURSE[:5])]
    served = iter([rounds, rounds[:3], rounds])

    def answer(connection: socket.socket) -> None:
        connection.recv(1 << 16)
        connection.sendall(b"HTTP/1.1 200 \r\nConnection: close\r\n\r\n")
        lines = next(served)
        connection.sendall(b"".join(lines)[: -7 if len(lines) == 3 else None])

    with answering(answer) as socket_path:
        code, out, err = ctl("--socket", str(socket_path), "record", "loop", "--for", "1.3s")
    assert (code, err, out.count("10 rounds"), "3 gaps" in out) == (0, "", 1, True)
    kinds = [type(entry).__name__ for entry in entries("loop")]
    assert kinds == [
        *["Header", *["RecordedRound"] * 5, "Gap"],
        *["Header", "Gap"],
        *["Header", *["RecordedRound"] * 5, "Gap"],
    ]
    assert ctl("replay", "loop")[0] == 0


def test_a_restart_with_another_schema_ends_the_recording(ctl: Callable[..., Run]) -> None:
    rounds = [f"{line}\n".encode() for line in written(COURSE[:5])]
    served = iter([rounds, [rounds[0].replace(b'"hold_s: float"', b'"hold_s: int"'), *rounds[1:]]])

    def answer(connection: socket.socket) -> None:
        connection.recv(1 << 16)
        connection.sendall(b"HTTP/1.1 200 \r\n\r\n" + b"".join(next(served)))

    with answering(answer) as socket_path:
        code, out, _ = ctl("--socket", str(socket_path), "record", "loop", "--for", "20s")
    assert (code, "another version" in out) == (0, True)
    assert ctl("replay", "loop")[0] == 0


def test_a_full_disk_leaves_complete_lines(path: Path, ctl: Callable[..., Run]) -> None:
    import resource  # noqa: PLC0415

    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    handler = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (20_000, before[1]))
        code, _, err = ctl("--socket", str(path), "record", "loop", "--for", "5")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, handler)
    assert (code, "loop cannot be written: File too large" in err) == (1, True)
    assert Path("loop").read_bytes().count(b"\n") == len(Path("loop").read_bytes().splitlines())


def test_record_rejects_a_malformed_response(ctl: Callable[..., Run]) -> None:
    def answer(connection: socket.socket) -> None:
        connection.recv(1 << 16)
        connection.sendall(b"SSH-2.0-OpenSSH\r\n\r\n")

    with answering(answer) as socket_path:
        code, _, err = ctl("--socket", str(socket_path), "record", "loop")
    assert (code, "is not a valid netqosd response" in err, Path("loop").exists()) == (1, True, False)


def test_the_stream_limit_error_is_passed_on(path: Path, ctl: Callable[..., Run], agent: SampleAgent) -> None:
    held = []
    for _ in range(16):
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(str(path))
        connection.sendall(b"GET /v1/stream HTTP/1.1\r\nHost: n\r\n\r\n")
        connection.recv(10)
        held.append(connection)
    until_s = time.monotonic() + 10
    while agent.readers < 16 and time.monotonic() < until_s:
        time.sleep(0.01)
    code, _, err = ctl("--socket", str(path), "record", "loop")
    assert (code, err.splitlines()) == (
        1,
        ["netqosctl: 16 streams are already open", "  close another stream first"],
    )
    for connection in held:
        connection.close()


# ------------------------------------------------------------------ replay


def test_replay_matches_the_recording_without_a_daemon(ctl: Callable[..., Run]) -> None:
    put("loop", written(COURSE, skips=(40, 41)))
    code, out, err = ctl("replay", "loop")
    assert (code, err) == (0, "")
    assert "every decision matches the recording" in out
    code, out, _ = ctl("replay", "loop", "--json")
    replay = json.loads(out)
    assert (code, replay["schema"], replay["equal"], replay["rounds"]) == (0, "netqosctl.replay/v1", True, 98)
    assert replay["gaps"] == [{"why": "the reader was too slow for 2 rounds", "rounds": 2}]
    assert (replay["node"], replay["units"][0]["other"], replay["differing_ticks"]) == (HEAD.node, None, None)


def test_another_policy_is_shown_beside_the_recorded_one(ctl: Callable[..., Run]) -> None:
    put("loop", written(COURSE))
    Path("other.yaml").write_text(OTHER, encoding="ascii")
    code, out, _ = ctl("replay", "loop", "--policy", "other.yaml")
    assert (code, "The recorded traffic is replayed unchanged" in out) == (0, True)
    code, out, _ = ctl("replay", "loop", "--policy", "other.yaml", "--json")
    (unit,) = json.loads(out)["units"]
    lowest = [unit[which]["levels"]["L0"]["lowest_ceiling_bps"] for which in ("recorded", "other")]
    assert (code, lowest) == (0, [800_000_000, 600_000_000])
    differences = json.loads(out)["differences"]
    assert any(
        "L2 keeps its guarantee of 400M" in difference["other"]["reason_text"] for difference in differences
    )


def test_a_recording_without_decisions_is_reported(ctl: Callable[..., Run]) -> None:
    Path("loop").write_bytes(head())
    Path("other.yaml").write_text(OTHER, encoding="ascii")
    for words in ([], ["--policy", "other.yaml"]):
        code, out, _ = ctl("replay", "loop", *words)
        reported = "the recording has no decisions to replay"
        assert (code, out.splitlines()[2:]) == (0, [reported])


def test_an_edited_recording_fails_with_its_line(ctl: Callable[..., Run]) -> None:
    lines = written(COURSE)
    lines[30] = lines[30].replace("800000000,800000000,1000000000", "700000000,800000000,1000000000")
    put("loop", lines)
    code, out, _ = ctl("replay", "loop")
    assert (
        code,
        "1 decision did not match the recording" in out,
        "line 31: recorded L0 700M" in out,
    ) == (
        1,
        True,
        True,
    )


def test_a_truncated_recording_is_replayed_to_its_last_complete_line(ctl: Callable[..., Run]) -> None:
    put("loop", written(COURSE))
    whole = Path("loop").read_bytes()
    Path("loop").write_bytes(whole[:-30])
    code, out, err = ctl("replay", "loop", "--json")
    assert (code, json.loads(out)["rounds"]) == (0, len(COURSE) - 1)
    assert err == f"netqosctl: loop line {len(COURSE) + 3} is truncated; replaying the lines before it\n"


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "loop is empty"),
        (b"\x7fELF\x00\xff\xfe\n", "loop line 1: not ASCII text"),
        (b"hello\n", 'loop line 1: "hello"'),
        (b"no end", 'loop line 1: "no end"'),
        (b'{"a": 1}\n', "loop line 1: not a netqos recording"),
        (b'{"recording":9,"netqos":"9.9"}\n', "loop line 1: unsupported recording version 9"),
        (b'{"recording":1,"netqos":"0.0.1","forms":{"Unit":[]}}\n', "loop line 1: the recording's schema"),
        (b"\n\n", "loop is empty"),
        (head(unix_s=1e300), "loop line 1: invalid timestamps in the header: 1000.25 and 1e+300"),
        (head(unix_s=math.nan), "loop line 1: invalid timestamps in the header: 1000.25 and nan"),
        (head(at_s=math.inf), "loop line 1: invalid timestamps in the header: inf and"),
        (head() + head(node="worker-2"), 'loop line 2: a recording of "worker-2" follows one of "worker-1"'),
        (b"[" * (5 << 20), "loop line 1: longer than 4 MiB"),
    ],
    ids=["empty", "binary", "text", "no line", "foreign", "newer", "other form", "blank", "late", "no time", "no clock",
         "two nodes", "huge line"],
)  # fmt: skip
def test_an_invalid_recording_exits_5_with_its_line(
    ctl: Callable[..., Run], content: bytes, message: str
) -> None:
    Path("loop").write_bytes(content)
    code, out, err = ctl("replay", "loop")
    assert (code, out, message in err) == (5, "", True), err
    assert len(err) < 1000


def test_replay_rejects_paths_that_are_not_regular_files(ctl: Callable[..., Run]) -> None:
    os.mkfifo("pipe")
    reported = {name: ctl("replay", name)[::2] for name in ("absent", ".", "pipe")}
    assert {name: (code, err.splitlines()[0]) for name, (code, err) in reported.items()} == {
        "absent": (5, "netqosctl: absent cannot be read: No such file or directory"),
        ".": (5, "netqosctl: . is not a regular file"),
        "pipe": (5, "netqosctl: pipe is not a regular file"),
    }


@pytest.mark.parametrize(
    ("policy", "part"),
    [
        (
            b"policy: {enable: true, levels: {l1: {txMin: 90%}, l2: {txMin: 20%}}}",
            "l1 and l2 are guaranteed 110% together",
        ),
        (b"policy: {enable: true, levels: {l1: {txMin: 900M}, l2: {txMin: 200M}}}", "under the total of 1G"),
        (b"policy: {enable: false}", "network QoS is off"),
        (b"policy: {enabel: true}", "other.yaml:1"),
        (b"policy: [", "other.yaml:"),
        (b"\xff\xff", "is not text"),
        (b"# " + b"x" * (1 << 20), "longer than 1 MiB"),
    ],
)
def test_an_invalid_policy_exits_5_with_its_problems(
    ctl: Callable[..., Run], policy: bytes, part: str
) -> None:
    put("loop", written(COURSE[:3]))
    Path("other.yaml").write_bytes(policy)
    code, out, err = ctl("replay", "loop", "--policy", "other.yaml")
    assert (code, out, part in err) == (5, "", True), err


def test_a_missing_policy_exits_5(ctl: Callable[..., Run]) -> None:
    put("loop", written(COURSE[:3]))
    assert ctl("replay", "loop", "--policy", "nowhere.yaml")[0] == 5


REPLAY_PEAK = """
import sys, tracemalloc
from netqos.cli.ctl import main

main(["replay", "small"])  # imports what the command needs
tracemalloc.start()
code = main(["replay", "loop"])
print(tracemalloc.get_traced_memory()[1], file=sys.stderr)
sys.exit(code)
"""


def test_a_large_recording_is_replayed_line_by_line() -> None:
    """The peak covers a whole process, so the replay runs in one that shares nothing with other tests."""
    put("small", written(COURSE))
    put("loop", written(COURSE * 30))
    done = subprocess.run([sys.executable, "-c", REPLAY_PEAK], capture_output=True, text=True, check=True)
    assert int(done.stderr.split()[-1]) < Path("loop").stat().st_size / 2


def test_replay_reports_progress(ctl: Callable[..., Run], monkeypatch: pytest.MonkeyPatch) -> None:
    reported: list[tuple[str, float]] = []
    monkeypatch.setattr(Progress, "update", lambda _self, *now: reported.append(now))
    put("loop", written(COURSE * 3))
    assert ctl("replay", "loop")[0] == 0
    assert {what for what, _ in reported} == {"loop"}
    shares = [share for _, share in reported]
    assert (shares, shares[0] < 0.05, shares[-1]) == (sorted(shares), True, 1.0)


# ------------------------------------------------------------------ history


def test_history_shows_changes_with_their_reasons(path: Path, ctl: Callable[..., Run]) -> None:
    code, out, _ = ctl("--socket", str(path), "history", "--direction", "egress")
    report = json.loads(ctl("--socket", str(path), "history", "--direction", "egress", "--json")[1])
    (decision,) = report["decisions"]
    figures = "22:13:19.900 egress up0 ceilings L0 600M, L1 800M, L2 1G"
    figures += " 1s mean L0 598M backlogged, L1 201.5M, L2 200M backlogged"
    assert (code, " ".join(out.split())) == (0, f"{figures} {decision['summary']}")
    assert all(line.startswith("    ") for line in out.splitlines()[1:])


def test_history_includes_capacity_adjustments_in_time_order(path: Path, ctl: Callable[..., Run]) -> None:
    code, out, _ = ctl("--socket", str(path), "history", "--direction", "ingress")
    lines = [line for line in out.splitlines() if not line.startswith(" ")]
    assert (code, lines) == (
        0,
        [
            "22:12:28.100  ingress netqos-ifb  total 600M -> 470M",
            "22:12:30.000  ingress netqos-ifb  total 470M unchanged",
            "22:13:19.900  ingress netqos-ifb  ceilings L0 210M, L1 450M, L2 450M",
        ],
    )


def test_history_filters_and_reports_an_empty_result(path: Path, ctl: Callable[..., Run]) -> None:
    words = ["--socket", str(path), "history", "--json"]
    devices = {
        query: [decision["device"] for decision in json.loads(ctl(*words, *query.split())[1])["decisions"]]
        for query in (
            "--all",
            "--all --direction ingress",
            "--all --unit up0",
            "--all --since 1s",
        )
    }
    assert devices == {
        "--all": ["up0", "up0", "netqos-ifb"],
        "--all --direction ingress": ["netqos-ifb"],
        "--all --unit up0": ["up0", "up0"],
        "--all --since 1s": ["up0", "netqos-ifb"],
    }
    code, out, err = ctl("--socket", str(path), "history", "--unit", "up0", "--since", "50ms")
    assert (code, out) == (0, "")
    assert err.startswith("netqosctl: no changes in the last 0.1s")


@pytest.mark.parametrize("words", [("--unit", "absent"), ("--unit", "up0", "--direction", "ingress")])
@pytest.mark.parametrize("more", [(), ("--json",), ("--all",)])
def test_an_unknown_device_exits_4_and_lists_the_known_ones(
    path: Path, ctl: Callable[..., Run], words: tuple[str, ...], more: tuple[str, ...]
) -> None:
    code, out, err = ctl("--socket", str(path), "history", *words, *more)
    unit = "up0 in ingress" if "ingress" in words else "absent"
    assert (code, out, err.splitlines()) == (
        4,
        "",
        [f"netqosctl: no shaped device {unit}", "  give one of these: egress up0, ingress netqos-ifb"],
    )


def test_an_unknown_device_is_explained_if_the_loop_has_not_run(ctl: Callable[..., Run]) -> None:
    class Idle(SampleAgent):
        def history(self) -> tuple[ExplainedDecision, ...]:
            return ()

    off = replace(view(), composition=None, paths={}, loop=LoopView())
    with running(Idle(off)) as path:
        code, out, err = ctl("--socket", str(path), "history", "--unit", "absent")
    assert (code, out) == (4, "")
    assert "no shaped device absent: the control loop has not run yet" in err


@pytest.mark.parametrize(
    "words",
    [
        ("record",),
        ("record", "loop", "--for", "0"),
        ("record", "loop", "--for", "25h"),
        ("record", "loop", "--most", "10"),
        ("record", "loop", "--most", "-1M"),
        ("record", "loop", "--most", "1Q"),
        ("replay",),
        ("replay", "loop", "--most", "0"),
        ("history", "--since", "soon"),
        ("history", "--direction", "up"),
    ],
)
def test_a_usage_error_exits_2(ctl: Callable[..., Run], words: tuple[str, ...]) -> None:
    with pytest.raises(SystemExit) as ended:
        ctl(*words)
    assert ended.value.code == 2

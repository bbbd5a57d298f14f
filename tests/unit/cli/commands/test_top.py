"""netqosctl top follows the tick stream: it loses no decision between frames and survives a daemon restart."""

from __future__ import annotations

import itertools
import json
import re
import socket
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from netqos.cli.client import StatusClient
from netqos.cli.commands.top import Ticks
from netqos.cli.ctl import main
from netqos.cli.output.terminal import Terminal
from netqos.model.levels import PerLevel
from testbed.waiting import eventually
from tests.unit.cli.commands.ticks import tick
from tests.unit.cli.daemon import answering, running
from tests.unit.status.sample import QUIET, RX_CONTEXT, TX_CONTEXT, M, SampleAgent

Captured = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("NETQOS_SOCKET", "NO_COLOR", "COLUMNS"):
        monkeypatch.delenv(name, raising=False)


def test_ceiling_and_contention_changes_are_collected() -> None:
    agent = SampleAgent()
    for queued_tick in (
        tick(0, QUIET),
        tick(1, TX_CONTEXT, changed=False, at_s=1.0),
        tick(2, TX_CONTEXT, changed=False, at_s=2.0),
        tick(3, RX_CONTEXT),
        tick(9, TX_CONTEXT, at_s=3.0),
    ):
        agent.ticks.put_nowait(queued_tick)
    with running(agent) as path:
        ticks = Ticks(StatusClient(str(path)))
        ticks.open()
        decisions = ticks.read_until(time.monotonic() + 0.5)
        ticks.close()
    assert [decision["at_s"] for decision in decisions] == [1.0, 3.0]
    assert (list(ticks.decisions), ticks.missed, ticks.problem) == (decisions, 5, "")


def test_a_closed_stream_is_reported_and_reopened() -> None:
    def answer(connection: socket.socket) -> None:
        connection.recv(1 << 16)
        connection.sendall(b"HTTP/1.1 200 \r\n\r\n")

    with answering(answer) as path:
        ticks = Ticks(StatusClient(str(path)))
        ticks.open()
        started_s = time.monotonic()
        assert ticks.read_until(started_s + 0.2) == []
        assert time.monotonic() - started_s >= 0.2
        assert ticks.problem == "netqosd closed the connection during the response"
        ticks.open()
        assert ticks.problem == ""
        ticks.close()


def test_text_shows_recent_decisions_and_json_only_new_ones(capsys: Captured) -> None:
    agent = SampleAgent()
    lower = PerLevel(550 * M, 800 * M, 1000 * M)

    with running(agent) as path:
        for words in (["--json"], []):
            agent.ticks.put_nowait(tick(0, TX_CONTEXT, ceilings_bps=lower))
            assert main(["--socket", str(path), *words, "top", "--count", "2", "--interval", "0.5"]) == 0
            out = capsys.readouterr().out
            if words:
                first, second = (json.loads(line)["decisions"] for line in out.splitlines())
                assert ([decision["ceilings_bps"]["L0"] for decision in first], second) == ([550 * M], [])
            else:
                assert out.count("last decisions") == 2
                assert "22:13:19.900  egress up0  ceilings L0 550M" in out
            assert eventually(lambda: agent.readers == 0)


def test_the_first_frame_has_the_rates_of_pods(capsys: Captured) -> None:
    class Sending(SampleAgent):
        async def counters(self, max_age_s, *, wait=True):
            reading = await super().counters(max_age_s, wait=wait)
            at_s = next(seconds)
            leaves = {uid: (replace(own[0], sent_bytes=1000 * at_s),) for uid, own in reading.leaves.items()}
            return replace(reading, at_s=at_s, leaves=leaves)

    seconds = itertools.count(1)
    with running(Sending()) as path:
        assert main(["--socket", str(path), "--json", "top", "--count", "1"]) == 0
    pods = json.loads(capsys.readouterr().out)["pods"]
    assert 8000 in [bps for rates in pods.values() for bps in rates.values()]


def test_a_frame_fits_eighty_columns(capsys: Captured, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    with running(SampleAgent()) as path:
        assert main(["--socket", str(path), "top", "--count", "1"]) == 0
    out = capsys.readouterr().out
    assert max(map(len, out.splitlines())) <= 80
    assert re.search(r"L0 may use 600M: L1 .* L2 .*200M", " ".join(out.split()))


def test_frames_continue_with_a_note_when_no_stream_is_available(
    path_of_full: Path, capsys: Captured
) -> None:
    assert main(["--socket", str(path_of_full), "top", "--count", "2", "--interval", "0.05"]) == 0
    message = "decisions between updates are not shown: 0 streams are already open"
    assert capsys.readouterr().out.replace("\n  ", " ").count(message) == 2


@pytest.fixture
def path_of_full(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setattr("netqos.server.handlers.MAX_STREAMS", 0)
    with running(SampleAgent()) as path:
        yield path


def test_a_frame_is_drawn_in_one_write(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("netqos.cli.output.terminal._is_in_background", lambda: True)
    written: list[str] = []

    class Out:
        encoding = "utf-8"

        def write(self, text: str) -> None:
            written.append(text)

        def flush(self) -> None:
            pass

    Terminal(Out()).draw("one\ntwo\n")  # type: ignore[arg-type]
    assert written == ["\x1b[?25l\x1b[?2026h\x1b[Hone\x1b[K\ntwo\x1b[J\x1b[?2026l"]

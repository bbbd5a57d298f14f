"""netqosctl top on a terminal: consistent figures, fitting the size, and restoring the terminal."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import termios
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from netqos.cli.ctl import main
from netqos.model.levels import PerLevel
from testbed.waiting import eventually
from tests.unit.cli.commands.ticks import tick
from tests.unit.cli.daemon import running
from tests.unit.status.sample import TX_CONTEXT, M, SampleAgent


@dataclass
class Session:
    process: subprocess.Popen[bytes]
    master: int

    def until(self, end: bytes) -> str:
        received = b""
        while not received.endswith(end):
            received += os.read(self.master, 1)
        return received.decode()

    def frame(self) -> list[str]:
        return re.sub(r"\x1b\[[?\d;]*\w", "", self.until(b"\x1b[?2026l")).split("\r\n")

    def echoes(self) -> bool:
        return bool(termios.tcgetattr(self.master)[3] & termios.ECHO)


@pytest.fixture(scope="module")
def path() -> Iterator[Path]:
    with running(SampleAgent()) as socket_path:
        yield socket_path


@contextmanager
def session(path: Path, size: tuple[int, int] = (24, 80), *, has_keys: bool = True) -> Iterator[Session]:
    master, slave = os.openpty()
    termios.tcsetwinsize(slave, size)
    command = [sys.executable, "-m", "netqos.cli.ctl", "--socket", str(path), "top", "--interval", "0.1"]
    stdin = slave if has_keys else subprocess.DEVNULL
    with subprocess.Popen(
        command, stdin=stdin, stdout=slave, env={"TERM": "xterm"}, process_group=0
    ) as process:
        try:
            yield Session(process, master)
        finally:
            process.kill()
            os.close(master)
            os.close(slave)


def test_rates_are_means_and_reasons_match_the_ceilings_shown(capsys: pytest.CaptureFixture[str]) -> None:
    agent = SampleAgent()
    for number, (bps, seconds) in enumerate([(100 * M, 0.06), (500 * M, 0.02)]):
        rates, ceilings = PerLevel(bps, 0, 0), PerLevel(M, M, M)
        agent.ticks.put_nowait(
            tick(number, TX_CONTEXT, rates_bps=rates, elapsed_s=seconds, ceilings_bps=ceilings, changed=False)
        )
    with running(agent) as path:
        assert main(["--socket", str(path), "top", "--count", "2", "--interval", "0.5"]) == 0
    out = capsys.readouterr().out
    assert len(re.findall(r"L0 +200 Mbit/s .* 600 Mbit/s", out)) == out.count("L0 may use 600M") == 2


@pytest.mark.parametrize(("lines", "columns", "levels"), [(20, 80, 6), (10, 40, 6), (60, 24, 6), (4, 20, 2)])
def test_a_small_terminal_keeps_the_levels_and_lists_the_omissions(
    path: Path, lines: int, columns: int, levels: int
) -> None:
    with session(path, (lines, columns), has_keys=False) as top:
        shown = top.frame()
    assert len(shown) <= lines
    assert max(map(len, shown)) <= columns
    assert sum(bool(re.match(r"  L\d  ", line)) for line in shown) == levels
    assert shown[-1].startswith("left out: ")


@pytest.mark.parametrize(
    ("number", "code"), [(None, 0), (signal.SIGINT, 0), (signal.SIGTERM, -15), (signal.SIGHUP, -1)]
)
def test_q_and_signals_exit_and_restore_the_terminal(path: Path, number: int | None, code: int) -> None:
    with session(path) as top:
        top.frame()
        assert not top.echoes()
        if number is None:
            os.write(top.master, b"xq")
        else:
            top.process.send_signal(number)
        top.until(b"\x1b[?25h")
        assert (top.process.wait(10), top.echoes()) == (code, True)


def test_ctrl_z_restores_the_terminal_until_resumed(path: Path) -> None:
    with session(path) as top:
        top.frame()
        for _ in range(2):
            top.process.send_signal(signal.SIGTSTP)
            os.waitpid(top.process.pid, os.WUNTRACED)
            assert top.echoes()
            top.process.send_signal(signal.SIGCONT)
            assert eventually(lambda: not top.echoes())

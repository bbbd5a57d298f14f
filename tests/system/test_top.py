"""Run `netqosctl top` on a terminal while the daemon is killed and restarted under traffic, then read the history."""

from __future__ import annotations

import json
import os
import pty
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from threading import Thread

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, netqosctl, workload
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic
from testbed.waiting import DEADLINE_S

pytestmark = pytest.mark.kernel("htb", "nft")


class Terminal:
    """Collects a command's terminal output."""

    def __init__(self, descriptor: int) -> None:
        self.text = ""
        self._descriptor = descriptor
        self._reader = Thread(target=self._read)
        self._reader.start()

    def shows(self, words: str, *, after: int = 0) -> int:
        """Wait until `words` appears after the offset `after`, and return the offset of its end."""
        until_s = time.monotonic() + DEADLINE_S
        while words not in self.text[after:]:
            assert time.monotonic() < until_s, self.text[-2000:]
            time.sleep(0.05)
        return self.text.index(words, after) + len(words)

    def close(self) -> None:
        self._reader.join()
        os.close(self._descriptor)

    def _read(self) -> None:
        try:
            while piece := os.read(self._descriptor, 1 << 16):
                self.text += piece.decode(errors="replace")
        except OSError:
            pass  # the other end is closed


@contextmanager
def top(daemon: Daemon) -> Iterator[tuple[Terminal, subprocess.Popen[bytes]]]:
    master, slave = pty.openpty()
    environment = {**os.environ, "TERM": "xterm", "COLUMNS": "80", "LINES": "60"}
    command = netqosctl(daemon, ["--color", "never", "top", "--interval", "0.3"])
    process = subprocess.Popen(command, stdout=slave, stderr=slave, env=environment)
    os.close(slave)
    terminal = Terminal(master)
    try:
        yield terminal, process
    finally:
        process.kill()
        process.wait()
        terminal.close()


def test_top_shows_decisions_across_a_daemon_restart() -> None:
    with Rig(pods=("web", "batch")) as rig:
        workloads = [workload(rig, "web", Level.L0), workload(rig, "batch", Level.L2)]
        config = {"node": {"bandwidth": {"tx": "60M", "rx": "80M"}}, "policy": {"enable": True}}
        daemon = Daemon(rig, {**config, "workloads": workloads})
        daemon.start()
        with top(daemon) as (terminal, process):
            offset = terminal.shows("egress  total 60 Mbit/s")
            traffic = Traffic(rig)
            traffic.tcp("web").start()
            traffic.tcp("batch").start()
            offset = terminal.shows("last decisions", after=offset)
            offset = terminal.shows("contention for ", after=offset)
            daemon.kill()
            offset = terminal.shows("trying again", after=offset)
            daemon.start()
            terminal.shows("60 Mbit/s  contention", after=offset)
            process.send_signal(signal.SIGINT)
            assert process.wait(timeout=DEADLINE_S) == 0
        command = netqosctl(daemon, ["history", "--direction", "egress", "--json"])
        history = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
        traffic.stop()
        daemon.stop()
    assert any(decision["reason_text"].startswith("contention") for decision in history["decisions"])
    assert {decision["direction"] for decision in history["decisions"]} == {"tx"}

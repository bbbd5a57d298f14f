"""Run the commands in docs/tutorial.md and check their output."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.environment import ROOT
from tests.node.programs import NodePrograms
from tests.node.tutorial import Step, steps

TUTORIAL = ROOT / "docs" / "tutorial.md"
_END = "--- end of step"


class Shell:
    """A bash process that runs the steps in order."""

    def __init__(self, state: Path) -> None:
        """Start bash in the repository root. `state` is the state file of the test's private node."""
        self._process = subprocess.Popen(
            ["bash"],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env={
                **os.environ,
                "NETQOS_NODE_STATE": str(state),
                "NETQOS_NODE_OWNER": str(os.getpid()),
                "COLUMNS": "200",
            },
        )

    def run(self, command: str) -> tuple[int, str]:
        """Run a command; return its exit status and output."""
        stdin, stdout = self._process.stdin, self._process.stdout
        assert stdin is not None
        assert stdout is not None
        stdin.write(f"{command}\necho '{_END}' $?\n")
        stdin.flush()
        lines: list[str] = []
        for line in stdout:
            if line.startswith(_END):
                return int(line.removeprefix(_END)), "".join(lines)
            lines.append(line)
        raise AssertionError(f"the shell ended: {''.join(lines)}")

    def close(self) -> None:
        """Stop the node if it still runs, and exit the shell."""
        self.run("./dev node stop")
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.close()
        self._process.wait(timeout=10)
        self._process.stdout.close()


@pytest.fixture
def shell(node_programs: NodePrograms, tmp_path: Path) -> Iterator[Shell]:
    shell = Shell(tmp_path / "node.json")
    yield shell
    shell.close()


@pytest.mark.timeout(300)
def test_every_command_prints_the_documented_output(shell: Shell) -> None:
    listed = steps(TUTORIAL.read_text(encoding="utf-8"))
    assert len(listed) > 10
    for step in listed:
        run_step(shell, step)


def run_step(shell: Shell, step: Step) -> None:
    """Run a step, repeating it for up to `within_s` until its output matches. A failing command is not retried."""
    end_s = time.monotonic() + step.within_s
    while True:
        status, output = shell.run(step.command)
        missing = step.missing(output)
        if status == 0 and not missing:
            return
        if status != 0 or time.monotonic() >= end_s:
            raise AssertionError(f"{step.command}ended with {status}, without {missing}:\n{output}")
        time.sleep(0.5)

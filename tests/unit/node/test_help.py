"""`./dev help` lists every command."""

from __future__ import annotations

import re
import subprocess

import pytest

from testbed.environment import ROOT
from testbed.node import __main__ as node

COMMAND = re.compile(r"^        ([a-z-]+)\) .*;;$", re.MULTILINE)


@pytest.fixture(scope="module")
def help_text() -> str:
    done = subprocess.run([ROOT / "dev", "help"], capture_output=True, text=True, check=True)
    return done.stdout


def test_help_lists_every_command(help_text: str) -> None:
    commands = COMMAND.findall((ROOT / "dev").read_text(encoding="utf-8").partition("\nmain() {")[2])
    assert {"node", "bench", "setup"} <= set(commands)
    assert [
        command for command in commands if not re.search(rf"^  {command} ", help_text, re.MULTILINE)
    ] == []


@pytest.mark.parametrize("subcommand", re.findall(r"[a-z]+(?= |])", node.USAGE.partition("[")[2]))
def test_help_lists_every_node_subcommand(help_text: str, subcommand: str) -> None:
    assert re.search(rf"^  node \[?{subcommand}\b", help_text, re.MULTILINE)


def test_node_prints_its_usage(capsys: pytest.CaptureFixture[str]) -> None:
    assert node.main(["--help"]) == 0
    assert capsys.readouterr().out == f"{node.USAGE}\n"
    assert node.main(["go"]) == 2
    assert capsys.readouterr().err == f"{node.USAGE}\n"

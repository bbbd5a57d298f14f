"""What `./dev help` tells is what there is to type."""

from __future__ import annotations

import re
import subprocess

import pytest

from tests.environment import ROOT
from tests.node import __main__ as node

COMMAND = re.compile(r"^        ([a-z]+)\) .*;;$", re.MULTILINE)


@pytest.fixture(scope="module")
def told() -> str:
    done = subprocess.run([ROOT / "dev", "help"], capture_output=True, text=True, check=True)
    return done.stdout


def test_every_command_is_told(told: str) -> None:
    commands = COMMAND.findall((ROOT / "dev").read_text(encoding="utf-8"))
    assert {"node", "bench", "setup"} <= set(commands)
    assert [one for one in commands if not re.search(rf"^  {one} ", told, re.MULTILINE)] == []


@pytest.mark.parametrize("word", re.findall(r"[a-z]+(?= |])", node.USAGE.partition("[")[2]))
def test_every_command_of_the_node_is_told(told: str, word: str) -> None:
    assert re.search(rf"^  node \[?{word}\b", told, re.MULTILINE)


def test_the_node_tells_its_commands_too(capsys: pytest.CaptureFixture[str]) -> None:
    assert node.main(["--help"]) == 0
    assert capsys.readouterr().out == f"{node.USAGE}\n"
    assert node.main(["go"]) == 2
    assert capsys.readouterr().err == f"{node.USAGE}\n"

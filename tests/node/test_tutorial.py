"""Run the commands in docs/tutorial.md and check their output."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from testbed.environment import ROOT
from testbed.node.programs import NodePrograms
from tests.tutorials import Shell, run_step, steps

TUTORIAL = ROOT / "docs" / "tutorial.md"


@pytest.fixture
def shell(node_programs: NodePrograms, tmp_path: Path) -> Iterator[Shell]:
    with Shell(NETQOS_NODE_STATE=str(tmp_path / "node.json"), NETQOS_NODE_OWNER=str(os.getpid())) as shell:
        yield shell
        shell.run("./dev node stop")


@pytest.mark.serial
@pytest.mark.timeout(300)
def test_every_command_prints_the_documented_output(shell: Shell) -> None:
    listed = steps(TUTORIAL.read_text(encoding="utf-8"))
    assert len(listed) > 10
    for step in listed:
        run_step(shell, step)

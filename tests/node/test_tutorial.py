"""Run the commands in docs/tutorial.md and testbed/node/example.md, and check their output."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from testbed.environment import ROOT
from testbed.node.programs import NodePrograms
from tests.tutorials import Shell, Step, run_step, steps

TUTORIAL = ROOT / "docs" / "tutorial.md"
EXAMPLE = ROOT / "testbed" / "node" / "example.md"


@pytest.fixture
def shell(node_programs: NodePrograms, tmp_path: Path) -> Iterator[Shell]:
    with Shell(NETQOS_NODE_STATE=str(tmp_path / "node.json"), NETQOS_NODE_OWNER=str(os.getpid())) as shell:
        yield shell
        shell.run("./dev node stop")


def follow(shell: Shell, page: str) -> None:
    listed = steps(page)
    assert len(listed) > 10
    for step in listed:
        run_step(shell, step)


@pytest.mark.serial
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("image_archive", "renderer")
def test_every_command_of_the_tutorial_prints_the_documented_output(shell: Shell, tmp_path: Path) -> None:
    shell.run(f"export COLUMNS=80 HELM_CACHE_HOME={tmp_path / 'helm'}")
    follow(shell, TUTORIAL.read_text(encoding="utf-8"))


@pytest.mark.serial
@pytest.mark.timeout(300)
def test_every_command_of_the_plain_nodes_example_prints_the_documented_output(shell: Shell) -> None:
    follow(shell, EXAMPLE.read_text(encoding="utf-8"))


@pytest.mark.timeout(300)
@pytest.mark.usefixtures("image_archive")
def test_a_running_plain_node_is_not_taken_for_the_tutorials_cluster(shell: Shell) -> None:
    run_step(shell, Step("./dev node\n"))
    run_step(shell, Step("./dev node start --helm\n", (r"first run \./dev node stop",), fails=True))

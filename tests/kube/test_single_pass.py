"""Output and exit codes of `netqosd --once` and `--dry-run` against a real API server."""

from __future__ import annotations

import subprocess

import pytest

from testbed.apiserver.kube import Kube
from testbed.faults.replies import Body, NoAnswer, status
from tests.kube.kubenode import EGRESS, Node

pytestmark = pytest.mark.kernel("htb", "nft")


Outcome = tuple[int, list[str]]


def run(node: Node, *modes: str) -> list[Outcome]:
    """Run the modes concurrently, and return the exit code and output of each."""
    commands = [[*node.daemon.command, mode] for mode in modes]
    processes = [node.rig.node.popen(command, stdout=subprocess.PIPE, own_sysfs=True) for command in commands]
    printed = [process.communicate(timeout=40)[0].decode().splitlines() for process in processes]
    return [(process.returncode, lines) for process, lines in zip(processes, printed, strict=True)]


def severities(lines: list[str], subject: str) -> list[str]:
    """Return the severities of the printed findings about a subject."""
    return [line.split(":")[0] for line in lines if f": {subject}:" in line]


@pytest.mark.parametrize("mode", ["--dry-run", "--once"])
def test_rejected_annotation_is_printed_and_exits_0(node: Node, kube: Kube, mode: str) -> None:
    kube.create_pod("good", ips=["10.88.0.11"], annotations={EGRESS: "11M"})
    kube.create_pod("bad", ips=["10.88.0.12"], annotations={EGRESS: "12Mbps"})
    ((code, lines),) = run(node, mode)
    matching = [line for line in lines if "12Mbps" in line]
    assert (code, severities(matching, f"pod {kube.namespace}/bad"), len(matching)) == (0, ["warning"], 1)
    assert ("ceil 11Mbit" in node.classes()) == (mode == "--once")


@pytest.mark.parametrize("mode", ["--dry-run", "--once"])
def test_class_that_cannot_be_applied_is_printed_and_exits_1(node: Node, kube: Kube, mode: str) -> None:
    kube.create_pod("good", ips=["10.88.0.11"], annotations={EGRESS: "11M"})
    kube.create_slo(
        {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": "x"}}}}
    )
    ((code, lines),) = run(node, mode)
    assert (code, severities(lines, f"nodeslo {kube.node}")) == (1, ["warning"])
    assert [line for line in lines if line.startswith("error: policy L2")]
    assert ("ceil 11Mbit" in node.classes()) == (mode == "--once")


def test_missing_nodeslo_crd_is_reported_and_exits_0(node: Node, kube: Kube) -> None:
    kube.create_pod("good", ips=["10.88.0.11"], annotations={EGRESS: "11M"})
    node.proxy.answer(status(404), path="/nodeslos")
    node.proxy.answer(
        Body(content=b'{"kind": "APIResourceList", "resources": []}'), path="/slo.koordinator.sh"
    )
    ((code, lines),) = run(node, "--once")
    assert (code, severities(lines, "source nodeslo")) == (0, ["info"])
    assert "ceil 11Mbit" in node.classes()


def test_unresponsive_source_is_an_error_and_existing_limits_stay(node: Node, kube: Kube) -> None:
    kube.create_pod("good", ips=["10.88.0.11"], annotations={EGRESS: "11M"})
    assert run(node, "--once")[0][0] == 0
    kube.annotate_pod("good", {EGRESS: "13M"})
    node.proxy.answer(NoAnswer(), path="/api/v1/pods")
    for code, lines in run(node, "--dry-run", "--once"):
        assert (code, severities(lines, "source pods"), severities(lines, "source node")) == (
            1,
            ["error"],
            [],
        )
    assert "ceil 11Mbit" in node.classes()

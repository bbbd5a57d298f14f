"""The README's Kubernetes quick start, with Debian's registry on loopback and a node that lacks the image."""

from __future__ import annotations

import os
import re

import pytest

from netqos.rig.faults.relay import Relay
from testbed.environment import ROOT
from testbed.node.cluster import Cluster
from testbed.node.realnode import RealNode
from tests.release.registry import registry
from tests.tutorials import Shell


@pytest.fixture
def registry_port(tmp_path):
    with registry(tmp_path) as port:
        yield port


@pytest.mark.timeout(600)
def test_quick_start_ends_with_levels_enforced(
    node_programs, image_archive, renderer, *, registry_port, tmp_path
):
    section = (ROOT / "README.md").read_text(encoding="utf-8").partition("## Run it in Kubernetes")[2]
    block = re.search(r"(^    .*\n)+", section, re.MULTILINE)[0]
    host = f"127.0.0.1:{registry_port}"
    release, install = block.replace("\\\n", "").replace("registry.example.com", host).splitlines()
    with RealNode(node_programs, accounts=True) as node, Relay(node, registry_port):
        cluster = Cluster(node)
        environment = {
            "KUBECONFIG": str(node.server.access.kubeconfig),
            "PATH": f"{renderer}:{os.environ['PATH']}",
        }
        with Shell(HELM_CACHE_HOME=str(tmp_path / "helm"), **environment) as shell:
            for command in (f"{release} --output {tmp_path / 'dist'}", install):
                status, output = shell.run(f"{command} --plain-http </dev/null")
                assert status == 0, output
        written = sorted(one.suffix or one.name for one in (tmp_path / "dist").iterdir())
        assert written == [".json", ".tar", ".tgz", ".whl", "SHA256SUMS"]
        cluster.wait_rolled_out()
        assert re.fullmatch(rf"{host}/netqos:.+@sha256:\w+", cluster.pod()["spec"]["containers"][0]["image"])
        directions = cluster.client.get("/v1/status")["directions"]
        assert [one["not_enforced"] or "" for one in directions.values()] == ["", ""]
        assert all(
            level["guarantee_bps"] > 0 for one in directions.values() for level in one["levels"].values()
        )
        assert node.node.run(["tc", "class", "show", "dev", node.uplink]).stdout.count("class htb") > 3

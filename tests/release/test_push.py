"""`./dev release --push` with a real registry and a small stand-in for the image, whose build needs root."""

from __future__ import annotations

import re
import subprocess
import sys
from urllib.request import Request, urlopen

import pytest

from tests.environment import ROOT
from tests.node.podimage import write_image
from tests.release.registry import registry


def run(*command):
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.extended
@pytest.mark.timeout(180)
def test_published_chart_names_the_published_image(renderer, tmp_path):
    write_image(tmp_path / "image.tar")
    with registry(tmp_path) as port:
        host = f"127.0.0.1:{port}"
        flags = (
            f"--push={host}/team",
            "--plain-http",
            f"--image={tmp_path}/image.tar",
            f"--output={tmp_path}/dist",
        )
        done = run(sys.executable, "-m", "tools.release", *flags)
        assert done.returncode == 0, done.stderr
        assert sorted(one.suffix for one in (tmp_path / "dist").iterdir()) == [".tar", ".tgz", ".whl"]
        chart = f"oci://{host}/team/charts/netqos"
        done = run(
            renderer / "helm", "template", "netqos", chart, "--plain-http", "--set=monitoring.rules=true"
        )
        assert "NetqosAgentDown" in done.stdout, done.stderr
        (image,) = set(re.findall(r'image: "(.*)"', done.stdout))
        digest = re.fullmatch(rf"{host}/team/netqos:.+@(sha256:\w+)", image)[1]
        accept = {"Accept": "application/vnd.docker.distribution.manifest.v2+json"}
        with urlopen(Request(f"http://{host}/v2/team/netqos/manifests/{digest}", headers=accept)) as response:
            assert response.status == 200


def test_a_registry_needs_a_host():
    done = run(sys.executable, "-m", "tools.release", "--push=team")
    assert done.returncode == 2
    assert "HOST[:PORT][/PATH]" in done.stderr

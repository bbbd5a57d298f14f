"""Run `netqosctl slo` with the rights and the file that the manual shows."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from netqos.cli.ctl import main
from testbed.apiserver.client import ApiError
from testbed.apiserver.kube import NODESLOS, Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.apiserver.server import ApiServer

DOCS = Path(__file__).parents[2] / "docs" / "kubernetes.md"
RIGHTS = [
    {"apiGroups": [""], "resources": ["nodes"], "verbs": ["list"]},
    {"apiGroups": ["slo.koordinator.sh"], "resources": ["nodeslos"], "verbs": ["list", "create", "patch"]},
]


class Ctl:
    """Runs netqosctl with exactly the permissions that docs/kubernetes.md lists."""

    def __init__(self, kube: Kube, kubeconfig: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.kube = kube
        self.file = kubeconfig.with_name("slo.yaml")
        self._kubeconfig = kubeconfig
        self._capsys = capsys

    def apply(self, text: str, *options: str, nodes: str | None = None) -> tuple[int, str, str]:
        self.file.write_text(text, encoding="utf-8")
        selector = nodes or f"test={self.kube.node}"
        where = ["--nodes", selector, "--kubeconfig", str(self._kubeconfig)]
        code = main(["slo", "apply", str(self.file), *where, *options])
        printed = self._capsys.readouterr()
        return code, printed.out, printed.err

    def results(self, text: str, *options: str, nodes: str | None = None) -> tuple[int, dict[str, str]]:
        code, out, _ = self.apply(text, "--json", *options, nodes=nodes)
        return code, {node["name"]: node["result"] for node in json.loads(out)["nodes"]}

    def spec(self, node: str) -> dict[str, Any] | None:
        try:
            return dict(self.kube.api.get(f"{NODESLOS}/{node}")["spec"])
        except ApiError:
            return None


@pytest.fixture
def ctl(kube: Kube, apiserver: ApiServer, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Ctl:
    kube.create_service_account("writer", rules=RIGHTS)
    for number in (1, 2, 3):
        kube.create_node(f"{kube.node}-{number}", labels={"test": kube.node, "number": str(number)})
    path, access = tmp_path / "kubeconfig", apiserver.access
    token = kube.request_token("writer")
    return Ctl(kube, write_kubeconfig(path, access.url, access.ca_file, token=token), capsys)


def documented() -> str:
    """Return the example file from docs/kubernetes.md."""
    return DOCS.read_text(encoding="utf-8").partition("```yaml\napiVersion: slo")[2].partition("```")[0]


FILE = f"apiVersion: slo{documented()}"

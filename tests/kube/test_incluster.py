"""In a pod, the daemon finds the API server from its environment and reloads the service account's files."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from testbed.apiserver.kube import Kube
from testbed.faults.replies import status
from testbed.waiting import wait_until
from tests.kube.kubenode import EGRESS, Node, fresh
from tests.kube.site import site

pytestmark = pytest.mark.kernel("htb", "nft")

SITE = """
import os

mount("tmpfs", "/run", "tmpfs")
os.makedirs("/run/secrets/kubernetes.io")
os.symlink({folder!r}, "/run/secrets/kubernetes.io/serviceaccount")
"""


@pytest.fixture
def account(node: Node, kube: Kube) -> Path:
    """Provide the service account folder of a running daemon."""
    folder = node.rig.folder / "account"
    folder.mkdir()
    (folder / "token").write_text(kube.request_token("netqos"), encoding="ascii")
    (folder / "ca.crt").symlink_to(node.proxy.ca_file)
    document = json.loads(node.daemon.paths.config.read_text(encoding="utf-8"))
    node.daemon.configure({**document, "kubernetes": {}})
    kube.create_pod("web", ips=["10.88.0.11"], annotations={EGRESS: "11M"})
    host, _, port = node.proxy.url.removeprefix("https://").rpartition(":")
    env = {"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": port}
    node.daemon.start(env={**env, **site(node.rig.folder / "site", SITE.format(folder=str(folder)))})
    wait_until(lambda: fresh(node) and "ceil 11Mbit" in node.classes())
    return folder


def renew(account: Path, kube: Kube) -> str:
    """Replace the token as the kubelet does."""
    token = kube.request_token("netqos", seconds=7200)
    (account / "fresh").write_text(token, encoding="ascii")
    (account / "fresh").rename(account / "token")
    return token


def test_renewed_token_is_used(node: Node, kube: Kube, account: Path) -> None:
    token = renew(account, kube)
    node.proxy.answer(status(401), times=3)
    node.proxy.reset()
    kube.annotate_pod("web", {EGRESS: "12M"})
    wait_until(lambda: "ceil 12Mbit" in node.classes() and fresh(node))
    assert node.proxy.requests[-1].headers["authorization"].endswith(token)


def test_rotated_certificate_authority_is_used(node: Node, kube: Kube, account: Path) -> None:
    """The new certificate is rejected until the folder has the new CA."""
    node.proxy.change_certificate(trusted=False)
    node.proxy.reset()
    wait_until(lambda: node.sources()["pods"] == "stale")
    kube.annotate_pod("web", {EGRESS: "12M"})
    renew(account, kube)
    assert "ceil 11Mbit" in node.classes()
    node.proxy.change_certificate(trusted=True, forget=True)
    wait_until(lambda: "ceil 12Mbit" in node.classes() and fresh(node))

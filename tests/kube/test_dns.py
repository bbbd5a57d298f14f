"""When DNS for the API server fails, shaping stays in place and the daemon does not block."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from testbed.apiserver.kube import Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.faults.certificates import NAME
from testbed.waiting import wait_until
from tests.kube.kubenode import EGRESS, Node, fresh
from tests.kube.nameserver import ANSWERS, SERVFAIL, SILENT, NameServer

pytestmark = pytest.mark.kernel("htb", "nft")


@pytest.fixture
def names(node: Node, kube: Kube) -> Iterator[NameServer]:
    token = kube.request_token("netqos")
    url = node.proxy.url.replace("127.0.0.1", NAME)
    write_kubeconfig(node.rig.folder / "kubeconfig", url, node.proxy.ca_file, token=token)
    kube.create_pod("web", ips=["10.88.0.11"], annotations={EGRESS: "11M"})
    with NameServer(node.rig) as names:
        yield names


def are_stale(node: Node) -> bool:
    return {"pods", "nodeslo", "node"} <= {name for name, state in node.sources().items() if state == "stale"}


@pytest.mark.parametrize("mode", [SERVFAIL, SILENT])
def test_dns_outage_and_recovery(node: Node, kube: Kube, names: NameServer, mode: str) -> None:
    node.daemon.start(env=names.env)
    wait_until(lambda: fresh(node) and "ceil 11Mbit" in node.classes())
    before = node.classes()
    names.mode = mode
    node.proxy.reset()
    wait_until(lambda: are_stale(node))
    kube.annotate_pod("web", {EGRESS: "12M"})
    for _ in range(20):
        assert are_stale(node)
        time.sleep(0.1)
    queries = names.queries
    assert node.classes() == before
    # The worst case: recover just after a query that will never be answered.
    wait_until(lambda: names.queries > queries)
    names.mode = ANSWERS
    wait_until(lambda: "ceil 12Mbit" in node.classes())
    wait_until(lambda: fresh(node))


def test_status_start_and_stop_do_not_wait_for_a_silent_name_server(node: Node, names: NameServer) -> None:
    """A lookup blocks for 150 s, so a status request, start or stop that waited for one would time out."""
    env = {**names.env, "RES_OPTIONS": "timeout:30 attempts:5"}
    node.daemon.start(env=env)
    wait_until(lambda: fresh(node) and "ceil 11Mbit" in node.classes())
    before = node.classes()
    names.mode = SILENT
    queries = names.queries
    node.proxy.reset()
    wait_until(lambda: names.queries > queries)
    wait_until(lambda: are_stale(node))
    assert node.daemon.stop() == 0
    queries = names.queries
    node.daemon.start(env=env)
    wait_until(lambda: names.queries > queries)
    assert node.daemon.stop() == 0
    assert node.classes() == before

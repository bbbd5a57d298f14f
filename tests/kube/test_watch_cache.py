"""Lists come from the watch cache, and a stale cache never takes the agent back in time."""

from __future__ import annotations

import json
from urllib.parse import urlencode

import pytest
import urllib3
from prometheus_client.parser import text_string_to_metric_families

from netqos.host.clock import SystemClock
from testbed.apiserver.kube import Kube
from testbed.faults.replies import Body, Silence, gone
from tests.kube.followed import Followed, checkpoints_in

pytestmark = pytest.mark.timeout(240)

PODS = "/api/v1/pods"
OLDER_SERVER = ("--emulated-version=1.33", "--feature-gates=ConsistentListFromCache=false")
"""Reads etcd for every list without a resource version, as all servers before 1.31 do."""


def get(server, target, headers=()):
    with urllib3.PoolManager(ca_certs=str(server.access.ca_file)) as pool:
        headers = {"Authorization": f"Bearer {server.access.token}", **dict(headers)}
        return pool.request("GET", server.access.url + target, headers=headers, timeout=30)


def pods_read_from_etcd(server):
    lines = [
        line
        for line in get(server, "/metrics").data.decode().splitlines()
        if "list_fetched_objects_total{" in line
    ]
    samples = [
        sample for family in text_string_to_metric_families("\n".join(lines)) for sample in family.samples
    ]
    assert samples
    return sum(
        sample.value
        for sample in samples
        if sample.name.startswith("apiserver_storage_") and sample.labels["resource"].strip("/") == "pods"
    )


def test_starts_and_reconnects_read_no_pods_from_etcd(start_apiserver, make_proxy, follow, tmp_path):
    server = start_apiserver(*OLDER_SERVER)
    kube, other = Kube(server.admin, "mine"), Kube(server.admin, "other")
    other.create_pods(40)
    kube.create_pods(3)
    before = pods_read_from_etcd(server)
    server.admin.get(f"{PODS}?fieldSelector=spec.nodeName={kube.node}")
    assert pods_read_from_etcd(server) - before == 43, "this server reads etcd for a list without a version"

    before = pods_read_from_etcd(server)
    for _start in ("first", "after a clean shutdown"):
        with Followed(server.access.kubeconfig, kube.node, checkpoints=checkpoints_in(tmp_path)) as followed:
            followed.ready(60).until(lambda: len(followed.pods) == 3)
            followed.sources.save(at_end=True)

    checkpoints_in(tmp_path).save((), {})  # as a crash leaves the state
    proxy = make_proxy(server)
    followed = follow(server, kube.node, proxy=proxy, checkpoints=checkpoints_in(tmp_path))

    def is_listed_in_a_busy_cluster():
        other.annotate_pod("pod-0", {"example.org/n": str(SystemClock().monotonic())})
        return len(followed.pods) == 3

    followed.until(is_listed_in_a_busy_cluster)
    for has_expired in (False, True):
        if has_expired:
            proxy.answer(gone(), path=PODS, watch=True, times=1)
        proxy.reset()
        name = kube.create_pod(f"late-{has_expired}".lower())["metadata"]["name"]
        followed.until(lambda name=name: name in followed.pods)
    assert pods_read_from_etcd(server) == before


@pytest.mark.parametrize("end", ["watch expired", "clean shutdown", "crash"])
def test_a_stale_list_does_not_remove_a_live_pod(apiserver, kube, *, make_proxy, follow, tmp_path, end):
    kube.create_pod("old", ips=["10.88.0.1"])
    stale = apiserver.admin.get(f"{PODS}?fieldSelector=spec.nodeName={kube.node}")
    proxy = make_proxy(apiserver)
    followed = follow(apiserver, kube.node, proxy=proxy, checkpoints=checkpoints_in(tmp_path)).ready(60)
    followed.sources.save()
    kube.create_pod("live", ips=["10.88.0.2"])
    followed.until(lambda: "live" in followed.pods)
    if end != "watch expired":
        followed.sources.stop()
        followed.sources.join(10)
    if end == "clean shutdown":
        followed.sources.save(at_end=True)

    def pod_lists():
        return [request for request in proxy.requests if request.path == PODS and not request.is_watch]

    listed = len(pod_lists())
    # The watch would repair the damage, so it stays silent from here on.
    proxy.answer(Body(content=json.dumps(stale).encode()), path=PODS, watch=False, times=1)
    if end == "watch expired":
        proxy.answer(gone(), path=PODS, watch=True, times=1)
    proxy.answer(Silence(), path=PODS, watch=True)
    proxy.reset()
    if end != "watch expired":
        followed = follow(apiserver, kube.node, proxy=proxy, checkpoints=checkpoints_in(tmp_path))

    def has_listed_again():
        is_complete, pods = followed.complete, followed.pods
        assert "live" in pods or not is_complete
        return is_complete and len(pod_lists()) >= listed + 2 and followed.freshness()["pods"] == "fresh"

    followed.until(has_listed_again)
    assert set(followed.pods) == {"old", "live"}


def test_the_credentials_of_a_kubelet_may_ask_for_the_store_version(
    apiserver, kube, *, make_proxy, follow, tmp_path
):
    proxy = make_proxy(apiserver)
    checkpoints_in(tmp_path).save((), {})
    follow(apiserver, kube.node, proxy=proxy, checkpoints=checkpoints_in(tmp_path)).ready(60)
    requested = next(request for request in proxy.requests if request.path.endswith("/pods"))
    assert requested.query["limit"] == "1"
    headers = {
        "Impersonate-User": f"system:node:{kube.node}",
        "Impersonate-Group": "system:nodes",
    }
    assert get(apiserver, f"{requested.path}?{urlencode(requested.query)}", headers).status == 200

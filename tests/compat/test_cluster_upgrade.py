"""The controller takes over from a released one: its custom resources with their ledgers, and its TLS Secret."""

import contextlib
from functools import partial

import pytest

from netqos.cluster.manifests.bundle import cluster_objects
from netqos.cluster.manifests.installation import Installation
from testbed.apiserver.kube import NODESLOS, pods_path
from testbed.cluster.controllers import LEASE
from testbed.cluster.objects import Objects, condition, pod
from testbed.cluster.plane import DOMAINS, NAMESPACE, POLICIES, PROJECTS, QUOTAS
from testbed.cluster.quotas import attempt, becomes, settled, wait_ready
from testbed.waiting import wait_until
from tests.compat.release import RELEASES, each_of
from tests.compat.released_controller import EmptyPlane, UpgradedReplica, install_release

pytestmark = pytest.mark.timeout(300)

SECRET = f"/api/v1/namespaces/{NAMESPACE}/secrets/netqos-controller-tls"
STORED = (f"{POLICIES}/pool", f"{PROJECTS}/shop", f"{QUOTAS}/each", f"{QUOTAS}/all", f"{DOMAINS}/rack")
_, PROJECT, _, SHARED, DOMAIN = STORED


def create_objects(objects):
    """Create one object of each kind, and return the project's namespace."""
    objects.node("n1", bandwidth="10G", labels={"rack": "a"})
    slo = {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": 50}}}}
    objects.policy("pool", {"rack": "a"}, priority=3, overcommit=150, nodeSLO=slo, watermark={"high": 80})
    objects.domain("rack", {"rack": "a"}, capacity={"egress": "5G"}, maxNodes=4)
    objects.quota("each", {"egress": "1G", "l1.ingress": "1G"}, scope="Project", maxLifetime="168h")
    objects.quota("all", {"egress": "500M"})
    objects.project("shop", quotas=["each", "all"], defaults={"level": "l1", "ingress": "10M"})
    for path in STORED:
        wait_ready(objects.api, path)
    return objects.namespace("shop")


def stored(api):
    """Return what must survive: the specs, the ledgers, the NodeSLO and the certificates."""
    documents = {path: api.get(path) for path in (*STORED, f"{NODESLOS}/n1")}
    kept = {path: {"spec": document["spec"]} for path, document in documents.items()}
    for path in (PROJECT, SHARED, DOMAIN):
        status = documents[path]["status"]
        kept[path] |= {key: status.get(key) for key in ("used", "reserved", "total")}
    return {**kept, SECRET: api.get(SECRET)["data"]}


@each_of(RELEASES[1:])
def test_stored_objects_survive_and_their_ledgers_still_bind(released, apiserver_programs, tmp_path):
    env = released.unpack(tmp_path)
    with EmptyPlane(tmp_path / "plane") as plane, contextlib.ExitStack() as stack:
        api = plane.api
        install_release(plane, env)
        replica = stack.enter_context(contextlib.closing(UpgradedReplica(plane, (), None)))
        install_release(plane, env, f"--webhook-url={replica.url}")
        replica.run(env)
        pods = pods_path(create_objects(Objects(plane)))

        def create(name, egress, **query):
            return attempt(partial(api.create, pods, pod(name, egress=egress, nodeName="n1"), **query))

        becomes(partial(create, "huge", "600M", dryRun="All"), "full")
        assert create("web", "200M") == "admitted"
        for path in (PROJECT, SHARED, DOMAIN):
            becomes(partial(settled, api, path), "200M")
        # The webhook admits this pod, but it is never stored, so its reservation stays open.
        unstorable = pod("unstorable", egress="100M", nodeName="n1")
        unstorable["metadata"]["resourceVersion"] = "1"
        assert "resourceVersion should not be set" in attempt(partial(api.create, pods, unstorable))
        replica.stop()
        before = stored(api)
        assert before[SHARED]["reserved"]

        plane.apply(cluster_objects(Installation(webhook_url=replica.url)))
        replica.run({})
        wait_until(lambda: api.get(LEASE)["spec"].get("holderIdentity"))
        becomes(partial(create, "big", "250M", dryRun="All"), "full")
        assert stored(api) == before

        assert create("api", "200M") == "admitted"
        for path in (PROJECT, SHARED, DOMAIN):
            becomes(lambda path=path: api.get(path)["status"]["used"]["default"]["egress"], "400M")
        assert [condition(api.get(path), "Ready")["status"] for path in STORED] == ["True"] * len(STORED)
        assert api.get(SECRET)["data"] == before[SECRET]
        assert [replica.get(path)[0] for path in ("/healthz", "/readyz", "/metrics")] == [200] * 3

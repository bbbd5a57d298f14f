"""An agent writes the Lease of its own node and no other."""

from testbed.cluster.agents import agent_token
from testbed.cluster.plane import NAMESPACE
from testbed.waiting import wait_until
from tests.cluster.admission.calls import refusal_if_any


def write(api, name, namespace=NAMESPACE):
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}}
    path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}"
    return refusal_if_any(api.apply, path, lease, dryRun="All")


def test_an_agent_writes_only_its_own_lease(objects):
    for name in ("own", "netqos-controller"):
        objects.node(name)
    with objects.api.as_user(agent_token(objects, "own")) as agent:
        wait_until(lambda: "only the Lease" in write(agent, "other"))
        assert write(agent, "own") == ""
        assert "only the Lease" in write(agent, "netqos-controller")
        assert "403" in write(agent, "own", "kube-node-lease")
    with objects.api.as_user(agent_token(objects, "netqos-controller")) as namesake:
        assert "only the Lease" in write(namesake, "netqos-controller")
    path = f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/netqos/token"
    with objects.api.as_user(objects.api.create(path, {"spec": {}})["status"]["token"]) as without_pod:
        assert "only the Lease" in write(without_pod, "own")

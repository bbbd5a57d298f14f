"""NodeNetworkPolicies become NodeSLOs, with a real controller and API server."""

import pytest

from netqos.cluster.model.keys import LOAD_ANNOTATION
from netqos.cluster.model.resources import LEASES
from testbed.apiserver.kube import NODES, NODESLOS
from testbed.cluster.objects import condition
from testbed.cluster.plane import NAMESPACE, POLICIES
from testbed.waiting import eventually
from tests.cluster.congestion.pool import Pool


def slo(total, **more):
    return {"systemStrategy": {"totalNetworkBandwidth": total}, **more}


BATCH = {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": 50}}}}


class Observed:
    def __init__(self, plane):
        self._plane = plane

    def spec(self, node):
        return (self._plane.find(f"{NODESLOS}/{node}") or {}).get("spec") or {}

    def expect_spec(self, node, spec):
        assert eventually(lambda: self.spec(node) == spec, pause_s=0.1), self.spec(node)

    def expect_status(self, policy, reason, counts):
        """Wait for a reason and the (matched, selected, applied) nodes, and return the condition's message."""

        def read():
            return self._plane.api.get(f"{POLICIES}/{policy}")

        def summary():
            stored_policy = read()
            numbers = (
                stored_policy.get("status", {}).get(f"{stage}Nodes")
                for stage in ("matched", "selected", "applied")
            )
            return condition(stored_policy, "Ready").get("reason"), tuple(numbers)

        assert eventually(lambda: summary() == (reason, counts), pause_s=0.1), read().get("status")
        return condition(read(), "Ready")["message"]


@pytest.fixture
def observed(plane):
    return Observed(plane)


def test_policies_follow_nodes_labels_and_priorities(controllers, objects, observed):
    api = objects.api
    first = objects.node("first", labels={"pool": "batch"})
    objects.node("unmatched")
    objects.policy("batch", {"pool": "batch"}, nodeSLO=slo("10G", **BATCH))
    objects.policy("fast", {"nic": "fast"}, priority=10, nodeSLO=slo("25G"))
    observed.expect_spec("first", slo("10G", **BATCH))
    (owner,) = api.get(f"{NODESLOS}/first")["metadata"]["ownerReferences"]
    assert (owner["kind"], owner["uid"]) == ("Node", first["metadata"]["uid"])

    objects.node("later", labels={"pool": "batch"})
    api.patch(f"{NODES}/first", {"metadata": {"labels": {"nic": "fast"}}})
    observed.expect_spec("later", slo("10G", **BATCH))
    observed.expect_spec("first", slo("25G"))
    observed.expect_status("batch", "Applied", (2, 1, 1))
    assert "Applied" in objects.plane.kubectl("get", "nnp", "batch").stdout

    api.delete(f"{NODESLOS}/first")
    api.patch(f"{NODESLOS}/later", {"spec": {"resourceUsedThresholdWithBE": {"enable": True}}})
    api.delete(f"{POLICIES}/batch")
    observed.expect_spec("first", slo("25G"))
    observed.expect_spec("later", {"resourceUsedThresholdWithBE": {"enable": True}})
    assert objects.plane.find(f"{NODESLOS}/unmatched") is None


def test_a_value_set_by_hand_stays_and_is_reported(controllers, objects, observed):
    for name in ("edited", "untouched"):
        objects.node(name, labels={"pool": "web"})
    objects.policy("web", {"pool": "web"}, nodeSLO=slo("10G"))
    observed.expect_status("web", "Applied", (2, 2, 2))
    objects.api.patch(f"{NODESLOS}/edited", {"spec": slo("1G")}, fieldManager="kubectl-edit")
    message = observed.expect_status("web", "Conflict", (2, 2, 1))
    assert all(part in message for part in ("edited", "kubectl-edit", "totalNetworkBandwidth"))
    assert observed.spec("edited") == slo("1G")
    objects.api.delete(f"{NODESLOS}/edited")
    observed.expect_spec("edited", slo("10G"))
    observed.expect_status("web", "Applied", (2, 2, 2))


def test_koordinator_stops_the_writes_and_a_tenants_configmap_does_not(controllers, objects, observed):
    config = {"metadata": {"name": "slo-controller-config"}}
    objects.create(f"/api/v1/namespaces/{objects.namespace()}/configmaps", config)
    objects.node("before", labels={"pool": "mixed"})
    objects.policy("mixed", {"pool": "mixed"}, nodeSLO=slo("10G"))
    observed.expect_status("mixed", "Applied", (1, 1, 1))
    objects.create("/api/v1/namespaces/kube-system/configmaps", config)
    assert "kube-system/slo-controller-config" in observed.expect_status(
        "mixed", "KoordinatorManaged", (1, 1, 0)
    )
    objects.node("after", labels={"pool": "mixed"})
    observed.expect_status("mixed", "KoordinatorManaged", (2, 2, 0))
    assert (observed.spec("before"), observed.spec("after")) == (slo("10G"), {})
    objects.api.delete("/api/v1/namespaces/kube-system/configmaps/slo-controller-config")
    observed.expect_spec("after", slo("10G"))


def test_koord_manager_is_recognised_without_its_configmap(controllers, objects, observed):
    objects.node("managed", labels={"pool": "managed"})
    body = {"apiVersion": "slo.koordinator.sh/v1alpha1", "kind": "NodeSLO", "metadata": {"name": "managed"}}
    objects.api.create(NODESLOS, body | {"spec": slo("0")}, fieldManager="koord-manager")
    objects.policy("managed", {"pool": "managed"}, nodeSLO=slo("10G"))
    assert "delete" not in observed.expect_status("managed", "KoordinatorManaged", (1, 1, 0))


def test_invalid_policies_keep_the_last_nodeslo_and_the_flag_overrides_detection(
    own_controllers, objects, observed
):
    objects.create(
        "/api/v1/namespaces/kube-system/configmaps", {"metadata": {"name": "slo-controller-config"}}
    )
    objects.node("steady", labels={"pool": "db"})
    objects.policy("db", {"pool": "db"}, nodeSLO=slo("10G"))
    own_controllers.start("--nodeslos=on", "--mode=warn", replicas=1)
    observed.expect_spec("steady", slo("10G"))
    own_controllers.stop()
    objects.api.patch(f"{POLICIES}/db", {"spec": {"nodeSLO": slo("ten gigabits")}})
    own_controllers.start("--nodeslos=on", replicas=1)
    assert "spec.nodeSLO.systemStrategy" in observed.expect_status("db", "Invalid", (1, 1, 0))
    assert observed.spec("steady") == slo("10G")


def test_a_watermark_without_load_reports_says_so(controllers, objects, observed):
    pool = Pool(objects, "quiet")
    node = pool.node("a")
    objects.policy(pool.name, pool.labels, watermark={})

    def is_inactive():
        return "watermark is inactive on 1" in observed.expect_status(pool.name, "Applied", (1, 1, 0))

    assert is_inactive()
    pool.report(node, 0)
    objects.node(objects.unique("other"))  # spares the wait for the next periodic pass
    assert eventually(lambda: not is_inactive())

    garbled = {"metadata": {"annotations": {LOAD_ANNOTATION: "{nope"}}}
    objects.api.patch(LEASES.path(node, NAMESPACE), garbled)
    assert eventually(lambda: "load-report-invalid" in controllers.replicas[0].log())


def test_a_foreign_nodeslo_gets_no_owner_and_so_outlives_its_node(controllers, objects, observed):
    head = {"apiVersion": "slo.koordinator.sh/v1alpha1", "kind": "NodeSLO"}
    objects.api.create(NODESLOS, {**head, "metadata": {"name": "shared"}, "spec": BATCH})
    objects.node("shared", labels={"pool": "shared"})
    objects.policy("shared", {"pool": "shared"}, nodeSLO=slo("10G"))
    observed.expect_spec("shared", slo("10G", **BATCH))
    observed.expect_status("shared", "Applied", (1, 1, 1))
    objects.api.delete(f"{POLICIES}/shared")
    observed.expect_spec("shared", BATCH)
    assert not {"ownerReferences", "annotations"} & set(objects.api.get(f"{NODESLOS}/shared")["metadata"])


def guarantee(name, percent):
    return {"resourceQOSStrategy": {name: {"networkQOS": {"enable": True, "egressRequest": percent}}}}


@pytest.mark.parametrize(
    ("percent", "desired"),
    [
        (80, guarantee("beClass", 50)),
        (60, {"networkQOSStrategy": {"enable": True, "nodeBandwidthLimit": {"l2": {"tx": 100}}}}),
    ],
    ids=["sum", "formats"],
)
def test_foreign_fields_that_contradict_a_policy_are_a_conflict_until_removed(
    controllers, objects, observed, *, percent, desired
):
    name = objects.unique("merged")
    foreign = guarantee("lsClass", percent)
    foreign["resourceQOSStrategy"]["lsClass"]["cpuQOS"] = {"enable": True}
    foreign["resourceUsedThresholdWithBE"] = {"enable": True}
    head = {"apiVersion": "slo.koordinator.sh/v1alpha1", "kind": "NodeSLO"}
    objects.api.create(NODESLOS, {**head, "metadata": {"name": name}, "spec": foreign})
    for node in (name, objects.unique("plain")):
        objects.node(node, labels={"pool": name})
    objects.policy(name, {"pool": name}, nodeSLO=desired)

    message = observed.expect_status(name, "Conflict", (2, 2, 1))
    assert condition(objects.api.get(f"{POLICIES}/{name}"), "Ready")["status"] == "False"
    assert all(part in message for part in (name, "lsClass.networkQOS.egressRequest", "remove"))
    assert "cpuQOS" not in message

    removal = {"resourceQOSStrategy": {"lsClass": {"networkQOS": None}}}
    objects.api.patch(f"{NODESLOS}/{name}", {"spec": removal})
    observed.expect_status(name, "Applied", (2, 2, 2))
    assert observed.spec(name)["resourceQOSStrategy"]["lsClass"] == {"cpuQOS": {"enable": True}}

    objects.api.patch(f"{NODESLOS}/{name}", {"spec": foreign})
    observed.expect_status(name, "Conflict", (2, 2, 1))

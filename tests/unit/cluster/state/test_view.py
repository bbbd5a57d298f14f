"""The stores, their indexes, and the view's lookups."""

from __future__ import annotations

from netqos.cluster.api.store import Store
from netqos.cluster.model.kinds import parse_policy, parse_project
from netqos.cluster.model.records import Namespace, Node, NodeLoad, Owner, Pod
from netqos.cluster.model.resources import DEPLOYMENTS, REPLICA_SETS, Resource
from netqos.cluster.model.workloads import Workload
from netqos.cluster.state.view import View
from netqos.koordinator.load import DirectionLoad, Load
from netqos.model.levels import PerDirection
from netqos.settings.loader import parse_documents
from netqos.settings.values import Settings


def test_a_relist_notifies_only_of_differences_and_keeps_the_indexes():
    store, changes = Store(), []
    by_letter = store.index(lambda word: word[0])
    store.replace({"1": "ant", "2": "bee", "3": "bat"})
    unsubscribe = store.subscribe(lambda old, new: changes.append((old, new)))
    store.replace({"1": "ant", "2": "ape", "4": "cow"})
    unsubscribe()
    store.put("4", None)
    assert changes == [("bat", None), ("bee", "ape"), (None, "cow")]
    assert [sorted(by_letter.get(letter)) for letter in "abc"] == [["ant", "ape"], [], []]


def test_an_unlabelled_namespace_belongs_to_the_default_project_only_if_that_exists():
    view = View(Settings())
    view.namespaces.replace({"a": Namespace(name="a"), "b": Namespace(name="b", project="missing")})
    assert [view.project_name(namespace) for namespace in "ab"] == [None, "missing"]
    view.projects.put("default", parse_project({"metadata": {"name": "default"}, "spec": {"grants": {}}}))
    assert (view.project_of("a").name, view.project_of("b")) == ("default", None)


def test_the_total_is_the_agents_but_at_most_the_annotations_or_else_the_policys():
    view, node = View(Settings()), Node(uid="1", name="n")
    assert view.total_bps(node) == PerDirection(tx=None, rx=None)
    for total, bps in (("1G", 10**9), ("2G", 2 * 10**9)):
        spec = {"nodeSLO": {"systemStrategy": {"totalNetworkBandwidth": total}}}
        view.policies.put("p", parse_policy({"metadata": {"name": "p"}, "spec": spec}))
        assert view.total_bps(node) == PerDirection(tx=bps, rx=bps)
    load = Load(period_s=60, directions=PerDirection(tx=DirectionLoad(total_bps=7000), rx=DirectionLoad()))
    view.loads.put("n", NodeLoad(name="n", renewed_s=0, load=load))
    assert view.total_bps(Node(uid="1", name="n", annotated_bps=9000)) == PerDirection(tx=7000, rx=9000)
    assert view.total_bps(Node(uid="1", name="n", annotated_bps=5000)) == PerDirection(tx=5000, rx=5000)


def test_a_pools_total_stands_in_but_caps_nothing():
    text = "node: {pools: [{nodeSelector: {}, bandwidth: {tx: 1G, rx: 2G}}]}"
    view = View(parse_documents([("netqos.yaml", text)]))
    load = Load(period_s=60, directions=PerDirection(tx=DirectionLoad(total_bps=10**10), rx=DirectionLoad()))
    view.loads.put("n", NodeLoad(name="n", renewed_s=0, load=load))
    assert view.total_bps(Node(uid="1", name="n")) == PerDirection(tx=10**10, rx=2 * 10**9)
    assert view.total_bps(Node(uid="2", name="m", annotated_bps=10**10)).rx == 10**10


def test_the_top_owner_is_in_the_same_namespace_and_a_cycle_ends():
    def owner(uid):
        return Owner(api_version="apps/v1", kind="Deployment", name=uid, uid=uid)

    view = View(Settings())
    declared = Resource("example.org", "v1", "loops", "")
    for resource, uid, above in (
        (DEPLOYMENTS, "top", None),
        (REPLICA_SETS, "middle", "top"),
        (declared, "loop", "loop"),
    ):
        workload = Workload(
            resource=resource, kind="", uid=uid, namespace="a", name=uid, owner=above and owner(above)
        )
        view.workloads[DEPLOYMENTS].put(f"a/{uid}", workload)
    pods = [
        Pod(uid="p", namespace=where, name="p", owner=owner(uid))
        for where, uid in (("a", "middle"), ("a", "loop"), ("b", "top"))
    ]
    assert [top and top.uid for top in map(view.top_owner, pods)] == ["top", "loop", None]

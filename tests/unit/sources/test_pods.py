from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.host.cgroups.lookup import Cgroup
from netqos.kube.pods import KubePod
from netqos.model.ids import CgroupPath, PodUid
from netqos.model.inputs import KubernetesQos, PodFacts
from netqos.sources.pods import CgroupLocator, add_earlier_pods, merge, resolve_address_conflicts


def pod(
    uid: str,
    *addresses: str,
    created: str = "2026-01-01T00:00:00Z",
    running: bool = True,
    ending: bool = False,
    host: bool = False,
    cgroup_uid: str = "",
) -> KubePod:
    facts = PodFacts(
        uid=PodUid(uid),
        namespace="ns",
        name=f"name-{cgroup_uid or uid}",
        addresses=addresses,
        host_network=host,
    )
    return KubePod(
        facts=facts,
        created=created,
        is_running=running,
        is_terminating=ending,
        cgroup_uid=PodUid(cgroup_uid or uid),
    )


def test_earlier_pods_are_kept_unless_uid_or_address_is_taken() -> None:
    new, changed = pod("new", "10.0.0.1"), pod("b", "10.0.0.3")
    earlier = (pod("a", "10.0.0.1", "10.0.0.9"), pod("b", "10.0.0.2"), pod("c", "10.0.0.4"), pod("d"))
    assert add_earlier_pods((new, changed), earlier) == (new, changed, earlier[2], earlier[3])


def owners(*pods: KubePod, node_addresses: frozenset[str] = frozenset()) -> dict[str, tuple[str, ...]]:
    return {
        resolved_pod.facts.uid: resolved_pod.facts.addresses
        for resolved_pod in resolve_address_conflicts(pods, node_addresses=node_addresses)
    }


def codes(*pods: KubePod, node_addresses: frozenset[str] = frozenset()) -> dict[str, list[str]]:
    return {
        resolved_pod.facts.uid: [finding.code for finding in resolved_pod.facts.findings]
        for resolved_pod in resolve_address_conflicts(pods, node_addresses=node_addresses)
    }


OLD = pod("a", "10.0.0.1", "fd00::1")
NEW = pod("b", "10.0.0.1", created="2026-01-01T00:00:01Z")


@pytest.mark.parametrize("pods", [(OLD, NEW), (NEW, OLD)])
def test_newer_pod_gets_the_address_and_the_other_a_finding(pods: tuple[KubePod, ...]) -> None:
    assert owners(*pods) == {"a": ("fd00::1",), "b": ("10.0.0.1",)}
    assert codes(*pods) == {"a": ["address-conflict"], "b": []}


def test_running_pod_wins_over_a_newer_pending_one() -> None:
    assert owners(OLD, replace(NEW, is_running=False))["a"] == ("10.0.0.1", "fd00::1")


def test_live_pod_wins_over_a_terminating_one() -> None:
    assert owners(OLD, replace(NEW, is_terminating=True))["a"] == ("10.0.0.1", "fd00::1")


def test_the_same_name_with_a_new_uid_takes_over() -> None:
    successor = replace(NEW, facts=replace(NEW.facts, name=OLD.facts.name))
    assert owners(replace(OLD, is_terminating=True), successor) == {"a": ("fd00::1",), "b": ("10.0.0.1",)}


def test_host_network_pods_share_the_nodes_address() -> None:
    host_pod, two = pod("a", "192.0.2.1", host=True), pod("b", "192.0.2.1", host=True)
    assert resolve_address_conflicts((host_pod, two), node_addresses=frozenset({"192.0.2.1"})) == (
        host_pod,
        two,
    )


def test_no_pod_takes_the_nodes_own_address() -> None:
    claiming_pod = pod("a", "192.0.2.1", "10.0.0.1")
    node = frozenset({"192.0.2.1"})
    assert owners(claiming_pod, node_addresses=node) == {"a": ("10.0.0.1",)}
    assert codes(claiming_pod, node_addresses=node) == {"a": ["address-of-node"]}


def test_pods_without_a_conflict_stay_the_same_objects() -> None:
    pods = (OLD, pod("c", "10.0.0.3"))
    assert all(
        resolved_pod is other
        for resolved_pod, other in zip(resolve_address_conflicts(pods), pods, strict=True)
    )


A, B, C = pod("a", "10.0.0.1"), pod("b", "10.0.0.2"), pod("c", "10.0.0.3")


@pytest.mark.parametrize(
    ("api", "kubelet", "is_current", "expected"),
    [
        (None, None, False, None),
        ((A, B), None, False, ("a", "b")),
        (None, (A,), False, ("a",)),
        ((), None, True, ()),
        ((A, B), (B, C), True, ("a", "b", "c")),
        ((A, B), (B, C), False, ("b", "c")),
    ],
)
def test_sources_are_merged_by_uid(
    api: tuple[KubePod, ...] | None,
    kubelet: tuple[KubePod, ...] | None,
    is_current: bool,
    expected: tuple[str, ...] | None,
) -> None:
    merged_pods = merge(api, kubelet, is_api_current=is_current)
    assert (
        None if merged_pods is None else tuple(merged_pod.facts.uid for merged_pod in merged_pods)
    ) == expected


def test_a_mirror_and_its_static_pod_are_one() -> None:
    mirror, static = pod("m", "10.0.0.1", cgroup_uid="hash"), pod("hash", "10.0.0.1")
    assert merge((mirror,), (static,), is_api_current=True) == (mirror,)
    assert merge((mirror,), (static,), is_api_current=False) == (mirror,)


def test_kubelet_supplies_new_addresses_during_an_outage() -> None:
    merged_pods = merge((pod("a", running=False),), (pod("a", "10.0.0.9"),), is_api_current=False)
    assert merged_pods == (pod("a", "10.0.0.9"),)


class Tree:
    def __init__(self) -> None:
        self.found: dict[str, Cgroup] = {}
        self.calls: list[set[str]] = []

    def pods(self, wanted: dict[PodUid, KubernetesQos | None]) -> dict[PodUid, Cgroup]:
        self.calls.append(set(wanted))
        return {uid: self.found[uid] for uid in wanted if uid in self.found}

    def locate(self, path: CgroupPath) -> Cgroup | None:
        return next((cgroup for cgroup in self.found.values() if cgroup.path == path), None)


def test_cgroups_are_retried_until_found_and_rechecked_later() -> None:
    tree = Tree()
    locator = CgroupLocator(tree)  # type: ignore[arg-type] # a dict is a mapping
    first = locator.locate((A, B), now_s=0)
    assert [located_pod.cgroup for located_pod in first] == [None, None]
    tree.found["a"] = Cgroup(path=CgroupPath("/kubepods/poda"), id=7)
    assert locator.locate((A, B), now_s=0.2)[0] is first[0]
    located_pods = locator.locate((A, B), now_s=1)
    assert (located_pods[0].cgroup, located_pods[0].cgroup_id) == ("/kubepods/poda", 7)
    assert located_pods[1] is first[1]
    locator.locate((A, B), now_s=2)
    tree.found["a"] = Cgroup(path=CgroupPath("/kubepods/poda"), id=8)
    assert locator.locate((A, B), now_s=11)[0].cgroup_id == 8
    assert tree.calls == [{"a", "b"}, set(), {"a", "b"}, {"b"}, {"a", "b"}]


def test_changed_pod_is_rechecked_immediately_and_deleted_pod_forgotten() -> None:
    tree = Tree()
    locator = CgroupLocator(tree)  # type: ignore[arg-type] # a dict is a mapping
    locator.locate((A,), now_s=0)
    changed = replace(A, facts=replace(A.facts, addresses=("10.0.0.8",)))
    assert locator.locate((changed,), now_s=0.1)[0].addresses == ("10.0.0.8",)
    assert locator.locate((), now_s=0.2) == ()


def test_host_network_pod_without_a_cgroup_is_reported() -> None:
    located_pods = CgroupLocator(Tree()).locate((pod("a", host=True),), now_s=0)  # type: ignore[arg-type] # a dict is a mapping
    assert [finding.code for finding in located_pods[0].findings] == ["pod-cgroup-missing"]


def test_host_network_cgroups_are_checked_on_every_call() -> None:
    tree = Tree()
    locator = CgroupLocator(tree)  # type: ignore[arg-type] # a dict is a mapping
    path, hosted = CgroupPath("/kubepods/poda"), pod("a", host=True)
    for at_s, inner in ((0.0, 8), (0.6, 9)):
        tree.found["a"] = Cgroup(path=path, id=7, inner=((CgroupPath(f"{path}/c"), inner),))
        (located_pod,) = locator.locate((hosted,), now_s=at_s)
        assert (located_pod.cgroup_id, located_pod.inner_cgroups) == (7, ((f"{path}/c", inner),))
    assert locator.locate((hosted,), now_s=1.2)[0].cgroup_id == 7
    assert tree.calls == [{"a"}, {"a"}, set()]

"""Matching cgroups from a container's cgroup namespace, and under cgroup v1."""

from __future__ import annotations

from dataclasses import replace

from netqos.model.ids import CgroupPath
from netqos.testing import states
from netqos_tc.classifier import script, table
from netqos_tc.classifier.owners import CgroupMatchSupport, collect
from netqos_tc.classifier.table import owner_of
from netqos_tc.classifier.unnamed import cgroup_key
from netqos_tc.kernel.net_cls import NetClsSnapshot
from netqos_tc.model.keys import ElementKey, ElementMap
from netqos_tc.model.specs import ElementSpec


def test_rule_levels_count_from_the_namespace_root() -> None:
    """Level 0 is the depth of the namespace's root. The maps are still named after absolute depths."""
    text = script.table_script(table.table_spec(cgroups=True, min_cgroup_depth=4))
    rules = [line for line in text.splitlines() if "socket cgroupv2" in line]
    assert [line.split("jhash socket ")[1] for line in rules] == [
        'cgroupv2 level 0 mod 4294967295 seed 0x1 map @cg4 comment "netqos 4 cg4 from 4"',
        'cgroupv2 level 1 mod 4294967295 seed 0x1 map @cg5 comment "netqos 4 cg5 from 4"',
        'cgroupv2 level 2 mod 4294967295 seed 0x1 map @cg6 comment "netqos 4 cg6 from 4"',
    ]
    spec = table.table_spec(cgroups=True, min_cgroup_depth=4)
    assert spec.maps - table.table_spec(cgroups=False).maps == {"cg4", "cg5", "cg6"}


def test_in_a_container_a_pod_is_matched_by_its_containers() -> None:
    """The namespace is four levels deep. A pod without a cgroup that deep is reported as not enforced."""
    here = CgroupMatchSupport(min_cgroup_depth=4)
    pod = replace(
        states.pod("ns/proxy", host_network=True, cgroup="/k/b/pod"),
        cgroup_id=70,
        inner_cgroups=((CgroupPath("/k/b/pod/c1"), 71), (CgroupPath("/k/b/pod/c2"), 72)),
    )
    unit = replace(states.pod("nginx", host_network=True, cgroup="/system.slice/nginx.service"), cgroup_id=73)
    deep = replace(states.pod("ns/deep", host_network=True, cgroup="/k/b/pod/c3/x"), cgroup_id=74)
    node = replace(
        states.node((pod, unit, deep)), critical_cgroups=((CgroupPath("/system.slice/ssh.service"), 75),)
    )
    claims = collect(node, here, ingress=False)
    assert claims.owners == {
        ElementKey(ElementMap.CG4, cgroup_key(71)): owner_of(pod.uid),
        ElementKey(ElementMap.CG4, cgroup_key(72)): owner_of(pod.uid),
        ElementKey(ElementMap.CG5, cgroup_key(74)): owner_of(deep.uid),
    }
    assert [(finding.code, finding.subject) for finding in claims.findings] == [
        ("not-enforced-cgroup", "pod nginx")
    ]
    everywhere = collect(node, CgroupMatchSupport(), ingress=False)
    assert {key.value for key in everywhere.owners} == set(map(cgroup_key, (70, 73, 74, 75)))


def test_under_cgroup_v1_only_cgroups_without_a_foreign_classid_are_used() -> None:
    """A foreign classid and a cgroup that is missing from net_cls are both reported."""
    pods = [
        states.pod(f"ns/{name}", host_network=True, cgroup=f"/k/{name}")
        for name in ("new", "old", "others", "gone")
    ]
    numbers = {"/k/new": 0, "/k/old": 0x4E512001, "/k/others": 0x00010001}
    claims = collect(states.node(pods), CgroupMatchSupport(net_classes=numbers), ingress=False)
    assert claims.owners == {
        ElementKey(ElementMap.NC, "/k/new"): owner_of(pods[0].uid),
        ElementKey(ElementMap.NC, "/k/old"): owner_of(pods[1].uid),
    }
    assert sorted((finding.code, finding.subject) for finding in claims.findings) == [
        ("not-enforced-cgroup", "pod ns/gone"),
        ("not-enforced-cgroup", "pod ns/others"),
    ]
    assert "65537" in str(claims.findings)


def test_the_cgroup_v1_rule_uses_the_classid_as_priority() -> None:
    spec = table.table_spec(cgroups=True, net_classes=True)
    text = script.table_script(spec)
    assert "meta cgroup & 0xffff0000 == 0x4e510000 meta priority set meta cgroup" in text
    assert "nc" not in {element_map.value for element_map in table.maps(cgroups=True)}


def test_a_cgroup_that_inherits_its_classid_has_no_element() -> None:
    tree = {"/": 0, "/a": 0x4E512001, "/a/x": 0x4E512001, "/b": 0x4E512002, "/b/y": 0x4E512003, "/c": 7}
    named = NetClsSnapshot(numbers=tree, owners={"/a": "uid-a"})
    assert named.elements() == {ElementKey(ElementMap.NC, "/a"): ElementSpec(minor=0x2001, owner="uid-a")}
    assert {key.value for key in NetClsSnapshot(numbers=tree).elements()} == {"/a", "/b", "/b/y"}  # type: ignore[union-attr]

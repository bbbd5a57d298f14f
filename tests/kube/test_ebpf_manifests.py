"""The manifests grant the ebpf backend's capabilities and mounts only where it can be chosen."""

from __future__ import annotations

import pytest
import yaml

from testbed.manifests import RenderFailed, by_name, helm, kustomize, with_component

CHOSEN = {"backends": ["ebpf"]}


def grants(documents):
    pod = by_name(documents)["DaemonSet", "netqos"]["spec"]["template"]["spec"]
    paths = {volume["hostPath"]["path"] for volume in pod["volumes"] if "hostPath" in volume}
    added = pod["containers"][0]["securityContext"]["capabilities"]["add"]
    return set(added) - {"NET_ADMIN", "BPF"}, paths & {"/sys/fs/bpf", "/run/netns"}


GRANTED, WITHHELD = ({"PERFMON"}, {"/sys/fs/bpf"}), (set(), set())


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({}, GRANTED),
        ({"config": {"backends": ["auto", "terway"]}}, GRANTED),
        ({"config": {"backends": ["tc"]}}, WITHHELD),
        ({"config": {"backends": ["tc"]}, "ebpf": True}, GRANTED),
        ({"config": CHOSEN, "ebpf": False}, GRANTED),  # as in a copy of 0.2.0's values
        ({"ebpf": False}, WITHHELD),
        ({"bpf": False}, WITHHELD),
    ],
)
def test_the_rights_follow_the_values(renderer, values, expected):
    assert grants(helm(renderer, "ns", values)) == expected


def test_the_components_withhold_the_rights_and_never_duplicate_them(renderer, tmp_path):
    assert with_component(renderer, "plain", "ebpf", tmp_path) == kustomize(renderer, "plain")
    assert grants(with_component(renderer, "plain", "no-ebpf", tmp_path)) == WITHHELD
    assert grants(with_component(renderer, "plain", ("realtime", "no-bpf"), tmp_path)) == (
        {"SYS_NICE"},
        set(),
    )


def test_the_overlay_selects_the_backend(renderer):
    overlay = kustomize(renderer, "ebpf")
    assert (
        grants(helm(renderer, "ns", {"config": CHOSEN})) == grants(overlay) == ({"PERFMON"}, {"/sys/fs/bpf"})
    )
    assert yaml.safe_load(by_name(overlay)["ConfigMap", "netqos"]["data"]["ebpf.yaml"]) == CHOSEN


def test_only_pod_namespaces_add_sys_admin(renderer):
    options = {"backendOptions": {"ebpf": {"podNamespaces": "/run/netns"}}}
    assert grants(helm(renderer, "ns", {"config": options, "ebpf": False})) == WITHHELD
    granted = grants(helm(renderer, "ns", {"config": options}))
    assert granted == ({"PERFMON", "SYS_ADMIN"}, {"/sys/fs/bpf", "/run/netns"})


def test_memlock_adds_sys_resource(renderer):
    assert grants(helm(renderer, "ns", {"config": CHOSEN, "memlock": True}))[0] == {"PERFMON", "SYS_RESOURCE"}


def test_the_chart_rejects_the_backend_without_cap_bpf(renderer):
    with pytest.raises(RenderFailed, match="CAP_BPF"):
        helm(renderer, "ns", {"config": CHOSEN, "bpf": False})


@pytest.mark.parametrize("backends", [["tc", "ebpf"], ["ebpf", "terway", "tc"], ["ebpf", "auto"]])
def test_the_chart_rejects_tc_beside_ebpf(renderer, backends):
    with pytest.raises(RenderFailed, match=r"config\.backends: (tc|auto) and ebpf"):
        helm(renderer, "ns", {"config": {"backends": backends}})


def pinned_at(path):
    return {"backendOptions": {"ebpf": {"pinPath": path}}}


@pytest.mark.parametrize(
    "path", ["/sys/fs/bpf/netqos", "/run/bpffs/", "/run/bpffs2/netqos", "/run/bpffs/../netqos"]
)
def test_the_chart_rejects_a_pin_path_outside_its_bpffs(renderer, path):
    with pytest.raises(RenderFailed, match=f"pinPath: {path} is not below /run/bpffs"):
        helm(renderer, "ns", {"config": CHOSEN | pinned_at(path)})


@pytest.mark.parametrize("path", ["/sys/fs/bpf/netqos", "netqos", "/run/bpffs/a.b"])
def test_the_chart_checks_the_pin_path_in_the_environment(renderer, path):
    env = [{"name": "NETQOS_EBPF_PIN_PATH", "value": path}]
    with pytest.raises(RenderFailed, match=f"NETQOS_EBPF_PIN_PATH: {path}"):
        helm(renderer, "ns", {"config": CHOSEN, "env": env})


def test_the_chart_accepts_a_pin_path_on_its_bpffs_or_an_unused_one(renderer):
    assert helm(renderer, "ns", {"config": CHOSEN | pinned_at("/run/bpffs/qos/netqos")})
    assert helm(renderer, "ns", {"config": pinned_at("/sys/fs/bpf/netqos")})

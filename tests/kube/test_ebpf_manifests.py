"""The manifests grant the ebpf backend's capabilities and mounts only when it is chosen."""

from __future__ import annotations

import pytest
import yaml

from tests.kube.manifests import RenderFailed, by_name, helm, kustomize

CHOSEN = {"backends": ["ebpf"]}


def grants(documents):
    pod = by_name(documents)["DaemonSet", "netqos"]["spec"]["template"]["spec"]
    paths = {one["hostPath"]["path"] for one in pod["volumes"] if "hostPath" in one}
    added = pod["containers"][0]["securityContext"]["capabilities"]["add"]
    return set(added) - {"NET_ADMIN", "BPF"}, paths & {"/sys/fs/bpf", "/run/netns"}


def test_only_the_chosen_backend_gets_its_rights(renderer):
    assert grants(helm(renderer, "ns")) == grants(kustomize(renderer, "plain")) == (set(), set())
    overlay = kustomize(renderer, "ebpf")
    assert (
        grants(helm(renderer, "ns", {"config": CHOSEN})) == grants(overlay) == ({"PERFMON"}, {"/sys/fs/bpf"})
    )
    assert yaml.safe_load(by_name(overlay)["ConfigMap", "netqos"]["data"]["ebpf.yaml"]) == CHOSEN


def test_only_pod_namespaces_add_sys_admin(renderer):
    options = {"backendOptions": {"ebpf": {"podNamespaces": "/run/netns"}}}
    assert grants(helm(renderer, "ns", {"config": options})) == (set(), set())
    found = grants(helm(renderer, "ns", {"config": CHOSEN | options}))
    assert found == ({"PERFMON", "SYS_ADMIN"}, {"/sys/fs/bpf", "/run/netns"})


def test_memlock_adds_sys_resource(renderer):
    assert grants(helm(renderer, "ns", {"config": CHOSEN, "memlock": True}))[0] == {"PERFMON", "SYS_RESOURCE"}


def test_the_chart_rejects_the_backend_without_cap_bpf(renderer):
    with pytest.raises(RenderFailed, match="CAP_BPF"):
        helm(renderer, "ns", {"config": CHOSEN, "bpf": False})


@pytest.mark.parametrize("backends", [["tc", "ebpf"], ["ebpf", "terway", "tc"]])
def test_the_chart_rejects_tc_beside_ebpf(renderer, backends):
    with pytest.raises(RenderFailed, match=r"config\.backends: tc and ebpf"):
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

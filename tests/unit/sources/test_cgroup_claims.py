"""No annotation gives a pod the cgroup of another pod."""

import pytest

from netqos.kube.pods import HASH, MIRROR
from netqos.sources.checkpoint import decode_pods, encode_pod
from netqos.sources.pods import add_earlier_pods, merge
from tests.unit.kube.pod_objects import pod, read

LATER = "2026-06-01T00:00:00Z"
VICTIM = read(pod(uid="victim", name="victim"))
STATIC = read(pod(uid="static", name="etcd", annotations={"kubernetes.io/config.source": "file"}))
MIRRORED = read(pod(uid="mirror", name="etcd", annotations={MIRROR: "static", HASH: "static"}))


def claiming(uid, **more):
    return read(pod(uid="tenant", name="tenant", annotations={MIRROR: uid, HASH: uid}, **more))


def cgroups(pods):
    return {kube_pod.facts.uid: kube_pod.cgroup_uid for kube_pod in pods}


def test_a_mirror_without_a_status_from_the_kubelet_keeps_its_own_uid():
    tenant = claiming("unlisted", status={"phase": "Pending"})
    assert tenant.cgroup_uid == "tenant"
    assert cgroups(decode_pods([encode_pod(tenant)])) == {"tenant": "tenant"}


def test_editing_the_hash_of_a_real_mirror_changes_nothing():
    assert read(pod(annotations={MIRROR: "static", HASH: "victim"})).cgroup_uid == "static"


@pytest.mark.parametrize("is_current", [True, False])
@pytest.mark.parametrize("kubelet", [None, (VICTIM, STATIC)])
@pytest.mark.parametrize("target", ["victim", "static", "mirror"])
@pytest.mark.parametrize("order", [1, -1])
def test_even_with_a_status_a_mirror_takes_no_listed_pods_cgroup(target, kubelet, is_current, order):
    listed = (VICTIM, MIRRORED, claiming(target, creationTimestamp=LATER))[::order]
    cgroup_uids = cgroups(merge(listed, kubelet, is_api_current=is_current))
    assert cgroup_uids.pop("tenant", "tenant") == "tenant"
    assert cgroup_uids == {"victim": "victim", "mirror": "static"}


def test_a_static_pod_without_a_mirror_is_not_displaced():
    merged_pods = merge((claiming("static"),), (STATIC,), is_api_current=True)
    assert cgroups(merged_pods) == {"tenant": "tenant", "static": "static"}


def test_a_saved_pod_keeps_its_cgroup():
    tenant = claiming("victim", status={"phase": "Running"})
    assert cgroups(add_earlier_pods((tenant,), (VICTIM,))) == {"tenant": "tenant", "victim": "victim"}

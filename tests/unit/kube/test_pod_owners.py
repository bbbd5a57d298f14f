"""The workload that a pod is counted for."""

import pytest

from netqos.kube.pods import parse_pod
from netqos.model.inputs import PodOwner
from netqos.sources.checkpoint import encode_pod


def controller(kind, name):
    return [{"kind": "Other", "name": "first"}, {"kind": kind, "name": name, "controller": True}]


@pytest.mark.parametrize(
    ("references", "owner"),
    [
        (controller("ReplicaSet", "my-web-7d4b9c"), PodOwner("Deployment", "my-web")),
        (controller("ReplicaSet", "my-web"), PodOwner("ReplicaSet", "my-web")),
        (controller("Job", "report-7d4b9c"), PodOwner("Job", "report-7d4b9c")),
        (controller("Node", "a"), None),
        (controller(1, None), None),
        ([None], None),
        ("text", None),
    ],
)
def test_the_owner_is_parsed_and_survives_a_restart(references, owner):
    metadata = {"uid": "1", "name": "web", "namespace": "shop", "labels": {"pod-template-hash": "7d4b9c"}}
    _, pod = parse_pod({"metadata": {**metadata, "ownerReferences": references}})
    _, restored = parse_pod(encode_pod(pod))
    assert pod.facts.owner == restored.facts.owner == owner

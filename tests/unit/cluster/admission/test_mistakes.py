"""Warnings about a declared kind whose paths miss the object's contents."""

from __future__ import annotations

import json

import pytest

from netqos.cluster.admission.mistakes import find_mistakes
from netqos.cluster.admission.review import parse_review
from netqos.cluster.model.resources import Resource
from netqos.cluster.model.workloads import PartPaths, WorkloadKind
from netqos.settings.values import Settings
from testbed.cluster.objects import template
from tests.unit.cluster.admission.reviews import review

WORKER = {"replicas": 9, "template": template()}


@pytest.mark.parametrize(
    ("replicas", "path", "worker", "expected"),
    [
        ("spec.Worker.replicas", "spec.Worker.template", WORKER, ""),
        ("spec.Worker.replicas", "spec.Worker.template", {"template": template()}, ""),
        ("spec.Worker.replicas", "spec.worker.template", WORKER, "spec.Worker.template is not a declared"),
        ("spec.worker.replicas", "spec.Worker.template", WORKER, "spec.Worker.replicas is not a declared"),
        ("", "spec.Worker.template", WORKER, "spec.Worker.replicas is not a declared"),
        ("spec.size.pods", "spec.Worker.template", {"template": template()}, "spec.size.pods is absent"),
        ("spec.Worker.replicas", "spec.Worker.template", WORKER | {"replicas": "nine"}, 'is "nine"'),
        (
            "spec.Worker.replicas",
            "spec.Worker.template",
            [WORKER],
            "spec.Worker[0].template is not a declared",
        ),
        ("spec.Worker.replicas", "spec.Worker.template", {}, "none of the declared"),
    ],
    ids=range(9),
)
def test_a_path_that_misses_is_reported(replicas, path, worker, expected):
    part = PartPaths(replicas=tuple(filter(None, replicas.split("."))), template=tuple(path.split(".")))
    optional = PartPaths(replicas=("spec", "Chief", "replicas"), template=("spec", "Chief", "template"))
    kind = WorkloadKind(resource=Resource("kubeflow.org", "v1", "mpijobs", ""), parts=(part, optional))
    resource = {"group": "kubeflow.org", "resource": "mpijobs"}
    body = json.dumps(review(resource=resource, object={"spec": {"Worker": worker}})).encode()
    warnings = find_mistakes(parse_review(body), kind, Settings(), 0)
    assert [expected in warning for warning in warnings] == [True] * bool(expected), warnings

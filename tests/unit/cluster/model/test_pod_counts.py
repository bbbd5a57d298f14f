import pytest

from netqos.cluster.admission.size import refuse_oversized
from netqos.cluster.model.pod_counts import replicas_of
from netqos.cluster.model.resources import JOBS
from netqos.cluster.model.workloads import PartPaths, parse_workload, workload_kinds
from netqos.settings.loader import parse_documents

NESTED = """
controller:
  customKinds:
    - resource: fleets.v1.example.org
      parts:
        - replicas: spec.zones[*].copies
          podsPerReplica: spec.zones[*].roles[*].pods
          template: spec.zones[*].roles[*].template
"""
INDEXED = {"completionMode": "Indexed"}


@pytest.mark.parametrize(
    ("spec", "status", "expected"),
    [
        ({"completions": 10}, {"succeeded": 2}, 5),
        ({"completions": 10}, {"succeeded": 7}, 3),
        ({}, {}, 5),
        ({}, {"succeeded": 1}, 0),
        ({"completions": 10, **INDEXED}, {"completedIndexes": "0,2-6", "failedIndexes": "9"}, 3),
        # It has shrunk from ten, and none of the indexes that it kept has finished.
        ({"completions": 5, **INDEXED}, {"succeeded": 5, "completedIndexes": "5-9"}, 5),
        ({"completions": 5, **INDEXED}, {"completedIndexes": "x,-,3-1,"}, 5),
    ],
)
def test_the_pods_that_a_job_can_still_run(spec, status, expected):
    job = {"spec": {"parallelism": 5, **spec}, "status": status}
    assert replicas_of(job, JOBS, PartPaths(replicas=("spec", "parallelism"), template=())) == expected


def test_each_item_of_nested_lists_is_a_part():
    settings = parse_documents([("netqos.yaml", NESTED)])
    zones = [
        {"copies": 2, "roles": [{"pods": 3, "template": {}}, "text", {"template": {}}]},
        {"roles": {"not": "a list"}},
        {"roles": [{"pods": 7, "template": {}}]},
    ]
    parts = parse_workload({"spec": {"zones": zones}}, workload_kinds(settings)[-1], settings).parts
    assert [(part.template_path[2::2], part.replicas) for part in parts] == [
        ((0, 0), 6),
        ((0, 2), 2),
        ((2, 0), 7),
    ]


@pytest.mark.parametrize(("templates", "is_refused"), [(200, False), (201, True)])
def test_a_list_of_templates_is_bounded(templates, is_refused):
    kind = workload_kinds(parse_documents([("netqos.yaml", NESTED)]))[-1]
    fleet = {"spec": {"zones": [{"roles": [{"template": {}}] * templates}]}}
    assert bool(refuse_oversized(fleet, {}, kind)) is is_refused


@pytest.mark.parametrize(
    ("surge", "pods", "expected"), [(1, 4, 4), ("10%", 4, 4), ("50%", 4, 8), ("50%", 0, 0)]
)
def test_a_surge_adds_whole_replicas(surge, pods, expected):
    settings = parse_documents([("netqos.yaml", f"{NESTED}      surge: spec.surge")])
    fleet = {"spec": {"surge": surge, "zones": [{"copies": 3, "roles": [{"pods": pods, "template": {}}]}]}}
    workload = parse_workload(fleet, workload_kinds(settings)[-1], settings)
    (part,) = workload.parts
    assert workload.surge(part.replicas, part.pods_per_replica) == expected

"""A template's claim under `policy.batchPods` has the level that its pods will have."""

import pytest

from netqos.cluster.model.kinds import parse_project
from netqos.cluster.model.limit_ranges import NO_FIELDS
from netqos.cluster.model.workloads import BUILT_IN_KINDS, parse_workload
from netqos.model.levels import Level
from netqos.settings.loader import parse_documents


def part_of(kind_name, expression):
    settings = parse_documents(
        [("netqos.yaml", f"policy: {{batchPods: [{{matchExpressions: [{expression}]}}]}}")]
    )
    kind = next(kind for kind in BUILT_IN_KINDS if kind.resource.kind == kind_name)
    spec = {"template": {"spec": {"containers": [{"name": "main"}]}}}
    document = {"metadata": {"namespace": "shop"}, "spec": {**spec, "jobTemplate": {"spec": spec}}}
    return parse_workload(document, kind, settings).parts[0]


def defaults(*levels):
    return parse_project({"spec": {"grants": {"levels": list(levels)}}}).spec.defaults


@pytest.mark.parametrize(
    ("kind", "expression", "is_matched"),
    [
        ("CronJob", "{key: job-name, operator: Exists}", True),
        ("CronJob", "{key: batch.kubernetes.io/job-name, operator: Exists}", True),
        ("CronJob", "{key: job-name, operator: In, values: ['']}", False),
        ("Job", "{key: job-name, operator: Exists}", False),  # as with manualSelector
        ("Deployment", "{key: job-name, operator: Exists}", False),
        ("Deployment", "{key: pod-template-hash, operator: Exists}", True),
        ("StatefulSet", "{key: statefulset.kubernetes.io/pod-name, operator: Exists}", True),
        ("DaemonSet", "{key: controller-revision-hash, operator: Exists}", True),
    ],
)
def test_a_template_matches_by_the_labels_that_kubernetes_adds(kind, expression, is_matched):
    assert (part_of(kind, expression).claim.unmatched_level is not None) == is_matched


def test_a_limit_range_raises_a_matching_template_only_where_l2_is_not_granted():
    part = part_of("CronJob", "{key: job-name, operator: Exists}")
    assert part.pod_claim(defaults("l1", "l2"), part.unset_fields).level is Level.L2
    assert part.pod_claim(defaults("l1"), part.unset_fields).level is Level.L1
    assert part.pod_claim(defaults("l1"), NO_FIELDS).level is Level.L2

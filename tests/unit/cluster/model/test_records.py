"""Slim records of pods, nodes and workloads."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.cluster.model import records
from netqos.cluster.model.workloads import parse_autoscaler, parse_workload, workload_kinds
from netqos.errors import Rejected
from netqos.model.levels import PerDirection
from netqos.settings.loader import parse_documents

MBPS = "netqos.koordinator.sh/egress-mbps"
SETTINGS = parse_documents(
    [
        (
            "netqos.yaml",
            """
controller:
  customKinds:
    - resource: mpijobs.v2beta1.kubeflow.org
      parts: [{template: .spec.launcher}, {replicas: spec.worker.replicas, template: spec.worker.template}]
""",
        )
    ]
)
KINDS = {kind.resource.plural: kind for kind in workload_kinds(SETTINGS)}


def container(**more):
    return {"restartPolicy": more.pop("restartPolicy", None), "resources": {"requests": more}}


def test_requests_are_summed_as_the_scheduler_does():
    spec = {
        "initContainers": [container(cpu="100m", restartPolicy="Always"), container(cpu="2", memory="1")],
        "containers": [container(cpu="1", memory="1Ki", **{MBPS: "1k"}), container(cpu="500m")],
        "overhead": {"cpu": "10m"},
    }
    pod = records.parse_pod({"spec": spec}, SETTINGS)
    assert pod.requests == {"cpu": 2110, "memory": 1024_000, MBPS: 1000_000}
    assert pod.requested_mbps == PerDirection(tx=1000, rx=0)


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{}]}}}, False),
        ({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{}]}}}, True),
        ({"topologySpreadConstraints": [{"whenUnsatisfiable": "DoNotSchedule"}]}, True),
        ({"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}, True),
        ({"containers": [{"ports": [{"hostPort": 80}]}]}, True),
    ],
)
def test_constraints_that_depend_on_other_objects_are_noted(spec, expected):
    assert records.parse_pod({"spec": spec}, SETTINGS).has_other_constraints is expected


@pytest.mark.parametrize(("annotation", "bps"), [("10G", 10**10), ("fast", None), ("0", None)])
def test_a_nodes_annotated_total(annotation, bps):
    node = {"metadata": {"annotations": {"node.koordinator.sh/network-bandwidth": annotation}}}
    assert records.parse_node(node).annotated_bps == bps


@pytest.mark.parametrize(
    ("plural", "spec", "replicas", "surge"),
    [
        ("deployments", {"replicas": 10}, [10], 3),
        ("deployments", {"replicas": 10, "strategy": {"type": "Recreate"}}, [10], 0),
        ("deployments", {"strategy": {"rollingUpdate": {"maxSurge": 0}}}, [1], 0),
        ("daemonsets", {"updateStrategy": {"rollingUpdate": {"maxSurge": "50%"}}}, [0], 5),
        ("statefulsets", {"replicas": 0}, [0], 0),
        ("jobs", {"parallelism": 8, "completions": 3}, [3], 0),
        ("cronjobs", {"jobTemplate": {"spec": {"parallelism": 4, "template": {}}}}, [4], 0),
        ("mpijobs", {"launcher": {}, "worker": {"replicas": 6, "template": {}}}, [1, 6], 0),
    ],
)
def test_replicas_and_the_surge_of_ten(plural, spec, replicas, surge):
    workload = parse_workload({"spec": {"template": {}, **spec}}, KINDS[plural], SETTINGS)
    assert ([part.replicas for part in workload.parts], workload.surge(10)) == (replicas, surge)


def test_jobs_stop_when_suspended_or_finished():
    finished = {"status": {"conditions": [{"type": "Failed", "status": "True"}]}}
    documents = [{}, {"spec": {"suspend": True}}, finished]
    assert [parse_workload(document, KINDS["jobs"], SETTINGS).is_stopped for document in documents] == [
        False,
        True,
        True,
    ]


@pytest.mark.parametrize(
    "entry",
    [
        "{resource: mpijobs, parts: [{template: spec.template}]}",
        "{resource: deployments.v1.apps, parts: [{template: spec.template}]}",
        "{resource: mpijobs.v1.kubeflow.org, parts: []}",
        "{resource: mpijobs.v1.kubeflow.org, parts: [{template: status.template}]}",
        "{resource: jobs.v1.example.org, parts: [{template: 'spec.tasks[0].template'}]}",
        "{resource: jobs.v1.example.org, parts: [{replicas: 'spec.tasks[*].n', template: spec.template}]}",
        "{resource: jobs.v1.example.org, parts: [{podsPerReplica: 'spec.a[*].n', template: 'spec.b[*].t'}]}",
    ],
)
def test_an_invalid_declaration_is_rejected_with_its_place(entry):
    with pytest.raises(Rejected, match=r"netqos.yaml:1:\d+: controller.customKinds\[0\]"):
        parse_documents([("netqos.yaml", f"controller: {{customKinds: [{entry}]}}")])


KEYS = "metadata spec status template annotations labels containers resources requests ownerReferences replicas taints"
DOCUMENTS = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=4),
    lambda inner: (
        st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(KEYS.split()), inner, max_size=4)
    ),
)


@given(DOCUMENTS)
def test_any_document_gives_a_record(document):
    parsed = [records.parse_pod(document, SETTINGS), records.parse_node(document), parse_autoscaler(document)]
    parsed += [parse_workload(document, kind, SETTINGS) for kind in KINDS.values()]
    assert {record.uid for record in parsed} == {""}
    assert records.parse_load(document) is None

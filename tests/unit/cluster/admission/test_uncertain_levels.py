"""A template gets a warning where its pods' QoS class, and so their level, may differ from its own."""

from __future__ import annotations

from contextlib import closing

import pytest

from netqos.cluster.model.resources import LIMIT_RANGES, PROJECTS
from testbed.cluster.quotas import refusal
from tests.cluster.admission.calls import LEVEL
from tests.unit.cluster.quota.simulation import Simulation
from tests.unit.cluster.quota.steps import create, path, set_quota

REQUESTING = {"containers": [{"name": "main", "resources": {"requests": {"cpu": "1"}}}]}
ONLY_L2 = {"grants": {"levels": ["l2"]}}
FIELD = "spec.template.spec.resources"


@pytest.fixture
def cluster(monkeypatch):
    with closing(Simulation(monkeypatch, {"egress": "1G"})) as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("project", "hard", "fields", "is_warned"),
    [
        (ONLY_L2, {}, {}, True),
        (ONLY_L2, {}, {"resources": {}}, True),
        ({}, {"l1.egress": "1G"}, {}, True),
        ({}, {}, {}, False),
        ({}, {"l0.egress": "1G", "l1.egressMin": "1G", "l2.egress": "1G"}, {}, False),
        ({**ONLY_L2, "defaults": {"level": "l2"}}, {}, {}, False),
        (ONLY_L2, {}, {"annotations": {LEVEL: "l2"}}, False),
        ({}, {"l1.egress": "1G"}, REQUESTING, False),
        ({}, {"l1.ingress": "1G"}, {}, True),
    ],
)
def test_a_template_warns_once_if_a_sidecar_could_get_its_pods_refused(
    cluster, project, hard, fields, *, is_warned
):
    cluster.edit(PROJECTS.path("shop"), {"spec": project})
    set_quota(cluster, hard=hard)
    create(cluster, "Deployment", "web", 1, 100, **fields)
    assert ["defaults.level" in warning for warning in cluster.warnings] == [True] * is_warned
    cluster.patch(
        path("Deployment", "web"), {"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}}
    )
    assert not cluster.warnings


@pytest.mark.parametrize(
    ("fields", "is_warned"),
    [
        ({"resources": {}, **REQUESTING}, True),
        ({"resources": {"requests": {}, "limits": {}}, **REQUESTING}, True),
        ({"resources": {}}, False),
        ({"resources": {"requests": {"cpu": "1"}}, **REQUESTING}, False),
        ({"resources": {}, "annotations": {LEVEL: "l2"}, **REQUESTING}, False),
    ],
)
def test_empty_pod_level_resources_are_named_if_they_decide_the_level(cluster, fields, is_warned):
    create(cluster, "Deployment", "web", 1, 100, **fields)
    assert [FIELD in warning for warning in cluster.warnings] == [True] * is_warned


def test_a_refusal_names_the_empty_resources_that_hide_a_limit_range(cluster):
    cluster.edit(PROJECTS.path("shop"), {"spec": {"grants": {"levels": ["l1"]}}})
    spec = {"limits": [{"type": "Container", "defaultRequest": {"cpu": "1"}}]}
    cluster.put(LIMIT_RANGES.path(namespace="shop"), {"metadata": {"name": "cpu"}, "spec": spec})
    assert "level l2" in refusal(create, cluster, "Deployment", "web", 1, 100, resources={})
    assert [FIELD in warning for warning in cluster.warnings] == [True]

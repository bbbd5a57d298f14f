"""An operator that replaces its pod's annotations does not remove the project's defaults."""

import pytest

from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import pod
from testbed.cluster.quotas import tenant
from testbed.waiting import wait_until
from tests.cluster.admission.calls import EGRESS, LEVEL, PROJECT, refusal_if_any

pytestmark = pytest.mark.usefixtures("controllers")

DEFAULTS = {"level": "l2", "egress": "100M"}


def overwrite(api, path, annotations):
    operations = [{"op": "add", "path": "/metadata/annotations", "value": annotations}]
    return api.call("PATCH", path, operations, content="application/json-patch+json")["metadata"][
        "annotations"
    ]


@pytest.mark.parametrize("has_quota", [True, False])
def test_the_defaults_are_put_back(objects, join, has_quota):
    namespace = (
        tenant(objects, {"egress": "100M"}, defaults=DEFAULTS).namespace
        if has_quota
        else join(defaults=DEFAULTS)
    )
    api, path = objects.api, pods_path(namespace, "db")
    api.create(pods_path(namespace), pod("db"))
    assert overwrite(api, path, {"role": "primary"}) == {"role": "primary", LEVEL: "l2", EGRESS: "100M"}
    own = {"kubernetes.io/egress-bandwidth": "10M"}
    assert overwrite(api, path, own) == {**own, LEVEL: "l2"}


def test_a_default_in_place_of_a_lower_limit_needs_room(objects):
    team = tenant(objects, {"egress": "50M"}, defaults=DEFAULTS)
    objects.api.create(team.pods, pod("small", egress="10M"))
    assert "asked 90M" in refusal_if_any(overwrite, objects.api, f"{team.pods}/small", {})


def test_a_pod_from_before_a_default_does_not_get_it(objects):
    name, namespace = objects.unique("late"), objects.namespace()
    objects.project(name, defaults=DEFAULTS)
    api, pods = objects.api, pods_path(namespace)
    api.create(pods, pod("old", annotations={LEVEL: "l1"}))
    api.patch(f"/api/v1/namespaces/{namespace}", {"metadata": {"labels": {PROJECT: name}}})
    wait_until(lambda: all(EGRESS in str(api.create(pods, pod("new"), dryRun="All")) for _ in range(10)))
    assert overwrite(api, f"{pods}/old", {"role": "primary"}) == {"role": "primary", LEVEL: "l2"}

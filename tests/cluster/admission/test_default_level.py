"""A namespace's `defaultLevel` beside its project's grants, on the real API server."""

import json

import pytest

from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import pod
from testbed.waiting import wait_until
from tests.cluster.admission.calls import refusal


@pytest.mark.timeout(240)
def test_a_project_that_lacks_the_default_level_is_reported(own_controllers, objects, join, tmp_path):
    config = tmp_path / "netqos.yaml"
    config.write_text(json.dumps({"policy": {"namespaces": [{"match": ["shop*"], "defaultLevel": "l1"}]}}))
    own_controllers.start(f"--config={config}", replicas=1)
    lacking, granted = join(levels=["l2"]), join(levels=["l1"])
    with_own_default = join(levels=["l2"], defaults={"level": "l2"})
    assert "defaultLevel in policy.namespaces selects level l1" in refusal(
        objects.api.create, pods_path(lacking), pod("job")
    )
    for namespace in (granted, with_own_default):
        objects.api.create(pods_path(namespace), pod("job"))

    def reported():
        events = objects.api.get("/api/v1/namespaces/default/events")["items"]
        names = {
            event["involvedObject"]["name"] for event in events if event["reason"] == "DefaultLevelNotGranted"
        }
        return names & {lacking, granted, with_own_default}

    wait_until(lambda: reported() == {lacking})

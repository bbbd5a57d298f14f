"""Extreme values that were stored without the webhooks end no loop."""

import json
import re

from netqos.cluster.model.keys import EXPIRES_ANNOTATION, MBPS
from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.objects import deployment, deployments_path, pod
from testbed.cluster.plane import DOMAINS, QUOTAS
from testbed.waiting import wait_until
from tests.cluster.admission.calls import annotated, refusal_if_any

TIMES = ["0001-01-01T00:00:00+23:59", "0001-01-01T00:00:00Z", "9999-12-31T23:59:59-23:59", "\x00"]
MOST = 2**31 - 1


def test_the_loops_go_on_beside_extreme_objects(own_controllers, objects):
    api, name = objects.api, objects.unique("extreme")
    objects.quota(name, {"egress": "1P"}, maxLifetime="36500d")
    objects.project(name, quotas=[name])
    objects.domain(name, {"rack": name}, capacity={"egress": "1k"}, maxNodes=2**63 - 1)
    objects.policy(name, {"rack": name}, overcommit=2**63 - 1)
    objects.node(name, bandwidth="1P", labels={"rack": name})
    namespace = objects.namespace(name)
    wait_until(
        lambda: not refusal_if_any(api.create, pods_path(namespace), pod("probe", egress="1P"), dryRun="All")
    )
    for index, time in enumerate(TIMES):
        api.create(
            pods_path(namespace), pod(f"time-{index}", egress="1P", annotations={EXPIRES_ANNOTATION: time})
        )
    huge = pod("huge", egress="1P", nodeName=name, terminationGracePeriodSeconds=2**63 - 1)
    huge["spec"]["containers"][0]["resources"] = {"limits": {"cpu": "1e999", MBPS.tx: "9P"}}
    api.create(pods_path(namespace), huge)
    surge = {"rollingUpdate": {"maxSurge": f"{MOST}%"}}
    api.create(deployments_path(namespace), deployment("many", MOST, strategy=surge, egress="1P"))

    (replica,) = own_controllers.start(replicas=1).replicas
    wait_until(lambda: api.get(f"{QUOTAS}/{name}").get("status", {}).get("used"))
    wait_until(lambda: api.get(f"{DOMAINS}/{name}").get("status", {}).get("used"))
    wait_until(lambda: MBPS.tx in api.get(f"{NODES}/{name}")["status"]["allocatable"])
    wait_until(lambda: '"Expired"' in replica.log())
    keys = {
        "koordinator.sh/networkQOS": json.dumps(
            {f"{number:x}": 1 for number in range(7000)}, separators=(",", ":")
        )
    }
    api.patch(pods_path(namespace, "time-1"), annotated(keys))
    assert (
        re.findall(r'"(?:loop-failed|object-skipped|listener-failed|review-failed)".*', replica.log()) == []
    )

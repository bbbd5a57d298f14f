"""The room of an ended pod goes to its successor, against the real controller."""

import time
from functools import partial

import pytest

from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import pod
from testbed.cluster.plane import DOMAINS
from testbed.cluster.quotas import at_once, attempt, becomes, creations, refusal, settled, tenant
from tests.cluster.placement.racks import offer, rack

pytestmark = [pytest.mark.usefixtures("controllers"), pytest.mark.timeout(300)]


def test_a_successor_is_not_refused_before_the_recount(objects):
    team = tenant(objects, {"egress": "100M"})
    admitted = 0
    for number, create in enumerate(creations(team.api, team.namespace, 8)):
        start_s = time.monotonic()
        if attempt(create) == "admitted":
            admitted += 1
            team.wait_charged("100M")  # The leader has just recounted, so it now pauses for a second.
            team.api.delete(f"{team.pods}/p{number}")
        else:
            # On a busy machine the recount can come too late. The request must still have waited for it.
            assert time.monotonic() - start_s > 1
            team.wait_charged("0")
    assert admitted > 4, "no pod was admitted directly after its predecessor"


def test_a_full_domain_treats_a_successor_as_a_full_quota_does(objects):
    api = objects.api
    pods = pods_path(objects.namespace())
    name, (node,) = rack(objects, "100M", nodes=1)
    becomes(lambda: offer(api, node), 100)
    wait_used = partial(becomes, lambda: settled(api, f"{DOMAINS}/{name}"))

    def creation(pod_name):
        return partial(api.create, pods, pod(pod_name, egress="100M", nodeName=node))

    admitted = 0
    for number in range(6):
        start_s = time.monotonic()
        if attempt(creation(f"p{number}")) == "admitted":
            admitted += 1
            wait_used("100M")  # The leader has just recounted, so it now pauses for a second.
            api.patch(f"{pods}/p{number}/status", {"status": {"phase": "Succeeded"}})
        else:
            # On a busy machine the recount can come too late. The request must still have waited for it.
            assert time.monotonic() - start_s > 1
            wait_used("0")
    assert admitted > 3, "no pod was admitted directly after its predecessor"

    # Rivals for the last pod's room get it once. If the recount came too late for all, a later pod gets it.
    outcomes = at_once([creation(f"rival{number}") for number in range(6)])
    if "admitted" not in outcomes:
        wait_used("0")
        outcomes[0] = attempt(creation("late"))
    assert sorted(outcomes) == ["admitted"] + ["full"] * 5
    wait_used("100M")
    assert f'is forbidden: exceeded quota: NetworkDomain "{name}"' in refusal(creation("more"))

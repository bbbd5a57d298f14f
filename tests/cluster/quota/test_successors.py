"""The room of an ended pod goes to its successor, against the real controller."""

import time

import pytest

from testbed.cluster.quotas import attempt, creations, tenant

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

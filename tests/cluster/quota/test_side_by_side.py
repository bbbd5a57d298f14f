"""A replica of the latest release and one of the working tree share the ledgers, whichever of them leads."""

from __future__ import annotations

from collections import Counter

import psutil
import pytest

from testbed.cluster.objects import deployment, deployments_path
from testbed.cluster.observing import metric
from testbed.cluster.quotas import at_once, becomes, creations, tenant
from tests.compat.release import LATEST


@pytest.mark.timeout(300)
def test_an_old_and_a_new_replica_admit_exactly_the_quota(own_controllers, objects, tmp_path):
    source = LATEST.unpack(tmp_path)["PYTHONPATH"]
    controllers = own_controllers.start("--lease-duration=5s")
    old, new = controllers.replicas
    for leader, restarted in ((new, old), (old, new)):
        restarted.stop()
        becomes(lambda leader=leader: metric(leader, "leader"), 1)
        with pytest.MonkeyPatch.context() as patch:
            if restarted is old:
                patch.setenv("PYTHONPATH", source)
            controllers.revive()
        paths = [psutil.Process(replica.process.pid).environ().get("PYTHONPATH") for replica in (old, new)]
        assert [path == source for path in paths] == [True, False]

        team = tenant(objects, {"egress": "1300M"})
        objects.api.create(deployments_path(team.namespace), deployment("web", 2, egress="100M"))
        assert Counter(at_once(creations(objects.api, team.namespace, 30))) == {"admitted": 10, "full": 20}
        team.wait_charged("1300M")
        objects.api.delete_collection(team.pods)
        team.wait_charged("300M")
    assert ["review-refused" in replica.log() for replica in (old, new)] == [True, True]

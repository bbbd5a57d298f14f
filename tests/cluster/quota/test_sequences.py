"""Seeds of the simulation's property test, on the real control plane. NETQOS_REPEAT sets their number."""

from __future__ import annotations

import pytest

from netqos.cluster.model.documents import quantity
from testbed.cluster.quotas import becomes, repeats, tenant
from tests.cluster.quota.sequences import Sequence

HARD = 1000
STEPS = 20


@pytest.mark.timeout(300 + 100 * repeats(0))
def test_real_controllers_never_stall_or_pass_the_quota(controllers, plane, objects):
    plane.start_manager("deployment", "replicaset", "statefulset", "job", "garbagecollector")
    plane.start_kubelets()
    node = objects.node(objects.unique("node"))["metadata"]["name"]
    for seed in range(repeats(2)):
        replay(tenant(objects, {"egress": f"{HARD}M"}), seed, node)


def replay(team, seed, node):
    def state():
        assert shop.claimed()[0] <= HARD, shop.log
        stuck, charge = shop.at_rest()
        used = team.api.get(team.ledger).get("status", {}).get("used", {}).get("default", {})
        return stuck, quantity(used.get("egress")) / 10**6 - charge, shop.log

    shop = Sequence(team.api, team.namespace, seed, lambda: becomes(state, ([], 0, shop.log)), nodeName=node)
    for _ in range(STEPS):
        shop.act()
        state()
    shop.rest()

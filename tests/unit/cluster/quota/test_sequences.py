"""Random operations in any order never break the rules of quotas. NETQOS_REPEAT sets the number of seeds."""

from __future__ import annotations

import contextlib
import random

import pytest

from netqos.cluster.ledgers.ledger import RESERVATION_S
from netqos.cluster.model.resources import PODS, QUOTAS
from tests.apiserver.client import ApiError
from tests.cluster.quota.sequences import Sequence, workload
from tests.cluster.quota.support import repeats
from tests.unit.cluster.quota.stock_controllers import settle, step

MOST = 1000
STEPS = 40


def take_room(cluster, name, mbps):
    """Let the neighbour take what the ledger shows as free."""
    if mbps > 0:
        with contextlib.suppress(ApiError):
            cluster.create(PODS.path(namespace="other"), workload("Pod", name, 1, mbps))


@pytest.mark.parametrize("seed", range(repeats(8)))
def test_pods_stay_within_the_quota_are_charged_once_and_never_stall(simulate, seed):
    cluster, chance = simulate(MOST), random.Random(seed)
    hard = ceiling = MOST

    def check_bounds():
        running, everything = shop.claimed()
        others = other.claimed()[0]
        assert running + others <= min(ceiling, cluster.charged()), shop.log
        assert everything <= 2 * (cluster.charged() - others), shop.log

    def rest():
        """What was admitted runs, at exactly its charge, although the neighbour has taken all free room."""
        cluster.fails_later = lambda _: False
        settle(cluster, wait_s=RESERVATION_S + 1)
        stuck, charge = shop.at_rest()
        assert (stuck, cluster.charged()) == ([], charge + other.claimed()[0]), (
            shop.log,
            cluster.refusals[-1:],
        )

    shop, other = (Sequence(cluster, namespace, seed, rest) for namespace in ("shop", "other"))
    for number in range(STEPS):
        if chance.random() < 0.5:
            for one in other.objects("Pod"):
                cluster.delete(PODS.path(one["metadata"]["name"], "other"), gracePeriodSeconds=0)
            cluster.resync()
        if chance.random() < 0.15:
            # A lowered quota evicts nothing, so the bound only falls with the charge.
            hard = chance.choice([300, 600, MOST, MOST])
            cluster.edit(QUOTAS.path("uplink"), {"spec": {"hard": {"egress": f"{hard}M"}}})
        ceiling = max(hard, min(ceiling, cluster.charged()))
        fits = cluster.charged() <= hard
        shop.act()
        if fits and shop.log[-1].startswith("_restore"):
            assert "403" not in shop.log[-1], shop.log
        cluster.fails_later = lambda one: one["kind"] == "Pod" and chance.random() < 0.2
        for turn in range(chance.randint(0, 3)):
            step(cluster, lambda paths: chance.sample(paths, (len(paths) * 2 + 2) // 3))
            take_room(cluster, f"p{number}-{turn}", int(hard - cluster.charged()))
            check_bounds()
        if chance.random() < 0.2:
            rest()
    rest()
    check_bounds()

"""Random operations in any order never break the rules of quotas. NETQOS_REPEAT sets the number of seeds."""

from __future__ import annotations

import contextlib
import random

import pytest

from netqos.cluster.ledgers.ledger import RESERVATION_S
from netqos.cluster.model.placement import Mode, Placement
from netqos.cluster.model.resources import PODS, QUOTAS
from testbed.apiserver.client import ApiError
from testbed.cluster.quotas import refusal, repeats
from tests.cluster.quota.sequences import Sequence, generated, workload
from tests.unit.cluster.quota.stock_controllers import settle, step

MOST = 1000
STEPS = 40


def take_room(cluster, name, mbps):
    """Let the neighbour take what the ledger shows as free."""
    if mbps > 0:
        with contextlib.suppress(ApiError):
            cluster.create(PODS.path(namespace="other"), workload("Pod", name, 1, mbps))


def free_room(cluster, neighbour):
    for pod in neighbour.objects("Pod"):
        cluster.delete(PODS.path(pod["metadata"]["name"], "other"), gracePeriodSeconds=0)
    cluster.resync()


def retry_in_vain(cluster, owner):
    """Let an operator retry a pod that a later step refuses, which may hold one share."""
    cluster.fails_later, before = lambda _: True, cluster.charged()
    for _ in range(4):
        refusal(cluster.create, PODS.path(namespace="shop"), generated(workload("Pod", "", 1, 50), owner))
        cluster.now_s += 2
    cluster.fails_later = lambda _: False
    assert cluster.charged() <= before + 50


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
    shop.is_autoscaled = seed % 2 == 1
    cluster.context.view.set_placement(
        Placement(mode=Mode.AUTOSCALED if shop.is_autoscaled else Mode.STRICT, reason="")
    )
    for number in range(STEPS):
        if chance.random() < 0.5:
            free_room(cluster, other)
        if chance.random() < 0.15:
            # A lowered quota evicts nothing, so the bound only falls with the charge.
            hard = chance.choice([300, 600, MOST, MOST])
            cluster.edit(QUOTAS.path("uplink"), {"spec": {"hard": {"egress": f"{hard}M"}}})
        ceiling = max(hard, min(ceiling, cluster.charged()))
        if chance.random() < 0.1:
            retry_in_vain(cluster, f"operator-{number}")
        fits = cluster.charged() <= hard
        shop.act()
        if fits and shop.log[-1].startswith("_restore"):
            assert "403" not in shop.log[-1], shop.log
        cluster.fails_later = lambda document: document["kind"] == "Pod" and chance.random() < 0.2
        for turn in range(chance.randint(0, 3)):
            step(cluster, lambda paths: chance.sample(paths, (len(paths) * 2 + 2) // 3))
            take_room(cluster, f"p{number}-{turn}", int(hard - cluster.charged()))
            check_bounds()
        if chance.random() < 0.2:
            rest()
    rest()
    check_bounds()

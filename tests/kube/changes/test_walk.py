"""After any series of changes, the node is as a fresh start makes it.

NETQOS_WALK_STEPS and NETQOS_WALK_SEED choose another long walk for each network.
"""

import os
from contextlib import closing

import pytest

from tests.kube.changes.node import KERNEL, kube_node
from tests.kube.changes.walk import Walk

STEPS = int(os.environ.get("NETQOS_WALK_STEPS", "120"))
SEED = os.environ.get("NETQOS_WALK_SEED", "1")
CHECK_EVERY = 40

pytestmark = pytest.mark.kernel(*KERNEL, "macvlan")


def walk_and_check(apiserver, kube, network, *, seed, steps):
    with kube_node(apiserver, kube, network) as node, closing(Walk(node, f"{seed} {network}")) as walk:
        try:
            for number in range(1, steps + 1):
                walk.step()
                if number % CHECK_EVERY == 0 or number == steps:
                    walk.settle_and_check()
        except BaseException as failure:
            failure.add_note("\n".join([f"step {number}, after:", *walk.steps[-CHECK_EVERY - 1 :]]))
            failure.add_note(node.daemon.log_end(60))
            raise


@pytest.mark.timeout(10 * CHECK_EVERY + 300)
def test_a_short_walk_ends_like_a_fresh_start(apiserver, kube):
    walk_and_check(apiserver, kube, "bridge", seed="1", steps=CHECK_EVERY)


@pytest.mark.timeout(10 * STEPS + 300)
@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_a_random_walk_ends_like_a_fresh_start(apiserver, kube, network):
    walk_and_check(apiserver, kube, network, seed=SEED, steps=STEPS)

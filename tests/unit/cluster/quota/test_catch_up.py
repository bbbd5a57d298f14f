"""The end of a failed write's reservation needs a current view of its own kind only."""

from __future__ import annotations

import math
from functools import partial

import pytest

from netqos.cluster.ledgers.ledger import RESERVATION_S
from testbed.cluster.quotas import refusal
from tests.cluster.quota.sequences import KINDS
from tests.unit.cluster.quota.steps import create


@pytest.mark.parametrize("kind", ["Pod", "Deployment", "Job"])
def test_only_the_kind_of_a_failed_write_catches_up(simulate, kind):
    cluster = simulate(100)
    stores = cluster.context.view.stores()
    asked = set()
    for resource, store in stores.items():
        store.complete_until_s = -math.inf
        store.request_catch_up = partial(asked.add, resource)
    cluster.fails_later = lambda _document: True
    refusal(create, cluster, kind, "web", 1, 10)
    cluster.now_s += RESERVATION_S
    assert cluster.charged()
    assert asked == {KINDS[kind]}
    stores[KINDS[kind]].complete_until_s = cluster.now_s
    assert not cluster.charged()

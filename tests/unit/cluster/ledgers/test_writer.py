"""The batching of ledger writes."""

from __future__ import annotations

import asyncio
import time
from collections import Counter

from netqos.cluster.ledgers.writer import LedgerRef
from netqos.cluster.model.kinds import parse_quota
from netqos.cluster.model.resources import QUOTAS
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.settings.values import Settings


class Recorder:
    """A client that records the status of each write."""

    def __init__(self):
        self.statuses = []

    async def replace(self, _path, body, **_):
        self.statuses.append(body["status"])
        return {"metadata": {"resourceVersion": "2"}, "status": body["status"]}


def edit_at_once(*edits):
    """Submit the edits concurrently in one replica. Return the results and the statuses."""
    context, client = create_context(Options(), Settings()), Recorder()
    store = context.view.quotas
    store.put("uplink", parse_quota({"metadata": {"name": "uplink", "resourceVersion": "1"}, "spec": {}}))
    ref = LedgerRef(resource=QUOTAS, name="uplink", client=client, store=store)

    async def submit():
        calls = [context.ledgers.edit(ref, edit, time.monotonic() + 60) for edit in edits]
        return await asyncio.gather(*calls, return_exceptions=True)

    return asyncio.run(submit()), client.statuses


def charge(cluster):
    return lambda ledger: ledger.used.update({cluster: Counter(egress=1)})


def test_all_edits_of_a_replica_share_one_write():
    results, statuses = edit_at_once(charge("east"), charge("west"))
    assert results == [None, None]
    assert [list(status["used"]) for status in statuses] == [["east", "west"]]


def test_an_edit_that_raises_fails_alone_and_stores_nothing():
    problem = ValueError("broken")

    def broken(ledger):
        charge("north")(ledger)
        raise problem

    results, statuses = edit_at_once(charge("east"), broken, charge("west"))
    assert results == [None, problem, None]
    assert [list(status["used"]) for status in statuses] == [["east", "west"]]

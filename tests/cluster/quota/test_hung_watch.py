"""A reservation ends only on a view that is newer than its write, also if a proxy swallows the leader's watch."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter

import pytest

from netqos.cluster.api.client import Client
from netqos.cluster.api.store import Store
from netqos.cluster.ledgers.ledger import Ledger, Reservation
from netqos.cluster.model.resources import DEPLOYMENTS, PODS
from netqos.cluster.quota.ledger_resync import LedgerResync
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.cluster.state.watches import create_informers
from netqos.settings.values import Settings
from testbed.apiserver.launch import write_kubeconfig
from testbed.cluster.objects import pod
from testbed.faults.replies import NoAnswer, Silence, status
from testbed.waiting import wait_until


@pytest.fixture
def proxy(plane, make_proxy):
    return make_proxy(plane.server)


@contextlib.asynccontextmanager
async def leading(plane, proxy, folder, other_stores=None):
    """Watch the pods through the proxy. Yield the view and its resync."""
    kubeconfig = write_kubeconfig(folder / "kubeconfig", proxy.url, proxy.ca_file, token=plane.api.token)
    context = create_context(Options(), Settings())
    async with Client(kubeconfig) as context.home:
        task = asyncio.create_task(create_informers(context)[PODS].run())
        try:
            await asyncio.to_thread(wait_until, lambda: any("watch" in sent.query for sent in proxy.requests))
            with contextlib.ExitStack() as stack:
                yield (
                    context.view,
                    LedgerResync(context, {PODS: context.view.pods, **(other_stores or {})}, (), stack),
                )
        finally:
            task.cancel()
            await asyncio.wait([task])


def expiring(*uids, **fields):
    """Return a ledger with a reservation of 1 bit/s for each creation, whose time is up."""
    ledger = Ledger({})
    for uid in uids:
        reservation = Reservation(cluster="default", delta=Counter(egress=1), until_s=time.time(), **fields)
        ledger.reserve(f"{uid}@0", reservation, {})
    return ledger


@pytest.mark.parametrize("reply", [Silence(), NoAnswer(), status(502)], ids=["silent", "no headers", "error"])
async def test_without_a_watch_a_stored_pod_stays_charged_and_a_refused_one_is_freed(
    plane, objects, proxy, tmp_path, *, reply
):
    namespace = objects.namespace()
    proxy.answer(reply, watch=True)
    async with leading(plane, proxy, tmp_path) as (view, resync):
        stored = plane.api.create(PODS.path(namespace=namespace), pod("stored"))
        ledger = expiring(stored["metadata"]["uid"], "refused")
        while ledger.reserved:
            resync.recount(ledger, Counter(egress=len(view.pods_by_namespace.get(namespace))))
            await asyncio.sleep(0.1)
    assert ledger.total() == {"egress": 1}


async def test_a_refused_pod_is_freed_without_the_other_kinds(plane, proxy, tmp_path):
    quiet = Store()
    quiet.request_catch_up = lambda: pytest.fail("a pod cannot appear among the Deployments")
    async with leading(plane, proxy, tmp_path, {DEPLOYMENTS: quiet}) as (_, resync):
        ledger = expiring("refused", resource=PODS.full_name)
        while ledger.reserved:
            resync.recount(ledger, Counter())
            await asyncio.sleep(0.1)
    assert not ledger.total()


async def test_a_watch_that_delivers_frees_a_refused_pod_without_a_list(
    plane, objects, proxy, tmp_path, *, monkeypatch
):
    monkeypatch.setattr("netqos.cluster.api.informer._SHORT_WATCH_S", 60)  # for a busy machine
    namespace = objects.namespace()
    plane.api.create(PODS.path(namespace=namespace), pod("busy"))
    async with leading(plane, proxy, tmp_path) as (view, resync):
        earlier = len(proxy.requests)
        ledger = expiring("refused")
        while ledger.reserved:
            change = {"metadata": {"annotations": {"at": str(time.time())}}}
            plane.api.patch(PODS.path("busy", namespace), change)
            resync.recount(ledger, Counter())
            await asyncio.sleep(0.1)
            assert view.pods.is_fresh
    assert [sent.query for sent in proxy.requests[earlier:] if "watch" not in sent.query] == [{"limit": "1"}]

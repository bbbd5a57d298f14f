"""The leader's loop that recomputes the usage and conditions of each NetworkDomain."""

from __future__ import annotations

import functools
from contextlib import ExitStack

from netqos.cluster.api.store import Trigger
from netqos.cluster.ledgers.ledger import Ledger, excess
from netqos.cluster.ledgers.writer import LedgerRef
from netqos.cluster.model.resources import DOMAINS, PODS
from netqos.cluster.placement.room import Rooms, capacity_of
from netqos.cluster.quota.ledger_resync import RETRY_S, LedgerResync, set_conditions
from netqos.cluster.state.context import Context


def domain_ledger(context: Context, name: str) -> LedgerRef:
    """Return the place of a domain's ledger."""
    columns = ("egress", "ingress", "nodes")
    return LedgerRef(
        resource=DOMAINS, name=name, client=context.home, store=context.view.domains, columns=columns
    )


async def run(context: Context) -> None:
    """Resync after changes, at most once a second."""
    view, cluster = context.view, context.options.cluster_name
    stores = (view.pods, view.nodes, view.domains, view.policies, view.loads)
    with ExitStack() as stack:
        rooms = Rooms(view)
        rooms.follow(stack)
        resync = LedgerResync(context, {PODS.plural: view.pods}, (DOMAINS,), stack)
        trigger = stack.enter_context(Trigger(*stores))

        def edit(name: str, ledger: Ledger) -> None:
            domain = view.domains.get(name)
            if domain is None:
                return
            # A domain belongs to one cluster, so any other entry is from before a change of --cluster-name.
            ledger.keep_only(cluster)
            resync.recount(ledger, rooms.domain_usage(name))
            bounds = capacity_of(domain)
            if domain.spec is not None and domain.spec.max_nodes is not None:
                bounds["nodes"] = domain.spec.max_nodes
            set_conditions(ledger, domain, excess(bounds, ledger.counted()))

        while True:
            max_s = RETRY_S
            if all(store.is_synced for store in stores):
                names = [domain.name for domain in view.domains.values()]
                max_s = await resync.store(
                    {domain_ledger(context, name): functools.partial(edit, name) for name in names}
                )
            await trigger.wait(max_s=max_s, min_s=1.0)

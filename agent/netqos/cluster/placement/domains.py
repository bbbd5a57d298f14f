"""The leader's loop that recomputes the usage and conditions of each NetworkDomain."""

from __future__ import annotations

import functools
import time
from contextlib import ExitStack

from netqos.cluster.api.store import Trigger
from netqos.cluster.ledgers.ledger import Ledger, excess
from netqos.cluster.ledgers.writer import LedgerRef
from netqos.cluster.model.kinds import Domain
from netqos.cluster.model.resources import DOMAINS, PODS
from netqos.cluster.placement import conditions
from netqos.cluster.placement.room import MBIT, Rooms, capacity_of
from netqos.cluster.quota.ledger_resync import RETRY_S, LedgerResync, set_conditions
from netqos.cluster.state.context import Context
from netqos.cluster.state.skipping import skipping
from netqos.model.levels import Direction


def domain_ledger(context: Context, name: str) -> LedgerRef:
    """Return the place of a domain's ledger."""
    columns = ("egress", "ingress", "nodes")
    return LedgerRef(
        resource=DOMAINS, name=name, client=context.home, store=context.view.domains, columns=columns
    )


def set_capacity_conditions(context: Context, rooms: Rooms, domain: Domain, ledger: Ledger) -> None:
    """Set the conditions. Report a missing expander at first, and again while pods do not fit into the domain."""
    desired = conditions.capacity_conditions(domain, context.view.placement, context.options)
    if not desired:
        ledger.conditions = [
            condition for condition in ledger.conditions if condition.get("type") not in conditions.TYPES
        ]
    true = {condition.get("type") for condition in ledger.conditions if condition.get("status") == "True"}
    for condition in desired:
        ledger.set_condition(condition, time.time())
        is_needed = (condition["type"], condition["status"]) == (conditions.NEEDS_EXPANDER, "True")
        if is_needed and (condition["type"] not in true or _keeps_pods_waiting(context, rooms, domain)):
            context.events.emit(domain.ref, condition["type"], condition["message"], is_warning=True)


def _keeps_pods_waiting(context: Context, rooms: Rooms, domain: Domain) -> bool:
    room_bps = rooms.domain_room(domain.name)
    return any(
        pod.requested_mbps[direction] * MBIT > room_bps[direction.pod_word]
        for direction in Direction
        if direction.pod_word in room_bps
        for pod in context.view.unbound_pods()
    )


async def run(context: Context) -> None:
    """Resync after changes, at most once a second."""
    view = context.view
    cluster = context.options.cluster_name
    stores = view.room_stores()
    with ExitStack() as stack:
        rooms = Rooms(view)
        rooms.follow(stack)
        resync = LedgerResync(context, {PODS: view.pods}, (DOMAINS,), stack)
        trigger = stack.enter_context(Trigger(*stores))

        def edit(name: str, ledger: Ledger) -> None:
            if domain := view.domains.get(name):
                with skipping(context, domain.ref, "domains"):
                    recount(domain, ledger)

        def recount(domain: Domain, ledger: Ledger) -> None:
            # A domain belongs to one cluster, so any other entry is from before a change of --cluster-name.
            ledger.keep_only(cluster)
            resync.recount(ledger, rooms.domain_usage(domain.name))
            bounds = capacity_of(domain)
            if domain.spec is not None and domain.spec.max_nodes is not None:
                bounds["nodes"] = domain.spec.max_nodes
            set_conditions(ledger, domain, excess(bounds, ledger.counted()))
            set_capacity_conditions(context, rooms, domain, ledger)

        while True:
            max_s = RETRY_S
            if all(store.is_synced for store in stores):
                names = [domain.name for domain in view.domains.values()]
                max_s = await resync.store(
                    {domain_ledger(context, name): functools.partial(edit, name) for name in names}
                )
            await trigger.wait(max_s=min(max_s, rooms.valid_for_s()), min_s=1.0)

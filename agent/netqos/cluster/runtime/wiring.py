"""Connect the features: their webhook routes, and the tasks of every replica and of the leader."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from netqos.cluster.admission.routes import add_routes
from netqos.cluster.congestion import loop as congestion
from netqos.cluster.expander import capacity_quotas, scale_ups
from netqos.cluster.placement import domains, offers
from netqos.cluster.policies import writer as policies
from netqos.cluster.quota import lifetime, resync
from netqos.cluster.runtime.tasks import Task, Tasks
from netqos.cluster.state.context import Context


def wire(context: Context, app: web.Application) -> Tasks:
    """Add the routes to the TLS listener's application, and return the tasks."""
    add_routes(app, context)
    everywhere: dict[str, Task] = {}
    if context.options.expander_listen is not None:
        from netqos.cluster.expander import server  # noqa: PLC0415 only the expander needs grpc's memory

        everywhere["expander"] = partial(server.run, context)
    leader: dict[str, Task] = {
        "policies": partial(policies.run, context),
        "quotas": partial(resync.run, context),
        "lifetimes": partial(lifetime.run, context),
        "offers": partial(offers.run, context),
        "domains": partial(domains.run, context),
        "scale-ups": partial(scale_ups.run, context),
        "capacity-quotas": partial(capacity_quotas.run, context),
        "congestion": partial(congestion.run, context),
    }
    return Tasks(everywhere=everywhere, leader=leader)

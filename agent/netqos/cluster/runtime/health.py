"""The metrics port: /healthz, /readyz and /metrics."""

from __future__ import annotations

from collections.abc import Callable

from aiohttp import web
from prometheus_client import CONTENT_TYPE_LATEST, generate_latest

from netqos.cluster.state.context import Context
from netqos.cluster.state.watches import HUB_RESOURCES


def health_app(context: Context, obstacles: Callable[[], list[str]]) -> web.Application:
    """Build the application. `obstacles` returns the reasons why the replica is not ready."""

    async def healthz(_request: web.Request) -> web.Response:
        # A restart would not bring an API server back, so a responsive event loop is enough.
        return web.Response(text="ok\n")

    async def readyz(_request: web.Request) -> web.Response:
        reasons = obstacles()
        return web.Response(status=503 if reasons else 200, text="\n".join(reasons or ["ok"]) + "\n")

    async def metrics(_request: web.Request) -> web.Response:
        for resource, store in context.view.stores().items():
            name = context.view.short_name(resource)
            context.metrics.objects.labels(name).set(len(store))
            is_cut_off = resource in HUB_RESOURCES and context.hub_error
            context.metrics.watch_healthy.labels(name).set(store.is_fresh and not is_cut_off)
        body = generate_latest(context.metrics.registry)
        return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE_LATEST})

    app = web.Application()
    app.add_routes([web.get("/healthz", healthz), web.get("/readyz", readyz), web.get("/metrics", metrics)])
    return app

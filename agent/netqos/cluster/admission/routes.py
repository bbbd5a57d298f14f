"""Serve `/mutate`, `/validate` and `/bind`.

A body that is no review gets HTTP 400 or 413, and an internal error HTTP 500. The API server then applies the webhook's
`failurePolicy`, as it does while the controller is down.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus

from aiohttp import web

from netqos.cluster.admission.review import Verdict, encode_response, parse_review
from netqos.cluster.admission.webhooks import Webhooks
from netqos.cluster.model.review import Review
from netqos.cluster.state.context import Context
from netqos.errors import Rejected
from netqos.telemetry.logs import get_logger

MAX_BODY_BYTES = 20 << 20
"""Two objects of etcd's limit of 1.5 MiB, with every character escaped to six bytes, fit."""

Judge = Callable[[Review], Awaitable[Verdict]]

_LOG = get_logger("netqos.cluster.admission")


def add_routes(app: web.Application, context: Context) -> None:
    """Add the three webhooks to the TLS listener's application."""
    webhooks = Webhooks(context)
    for name, judge in (
        ("mutate", webhooks.mutate),
        ("validate", webhooks.validate),
        ("bind", webhooks.bind),
    ):
        app.router.add_post(f"/{name}", partial(_serve, context, name, judge))


async def _serve(context: Context, name: str, judge: Judge, request: web.Request) -> web.Response:
    start_s = time.monotonic()
    result, response = await _respond(context, judge, request)
    context.metrics.decisions.labels(name, result).inc()
    context.metrics.review_seconds.labels(name).observe(time.monotonic() - start_s)
    return response


async def _respond(context: Context, judge: Judge, request: web.Request) -> tuple[str, web.Response]:
    """Return the result for the metrics, and the response."""
    try:
        review = parse_review(await request.clone(client_max_size=MAX_BODY_BYTES).read())
    except web.HTTPRequestEntityTooLarge:
        limit = f"the review is larger than {MAX_BODY_BYTES >> 20} MiB (make the object smaller)"
        return _error(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, limit)
    except (Rejected, web.RequestPayloadError) as problem:
        return _error(HTTPStatus.BAD_REQUEST, str(problem))
    about = {
        "resource": review.plural,
        "namespace": review.namespace,
        "name": review.name,
        "user": review.user,
    }
    try:
        verdict = await judge(review)
    except Exception:  # noqa: BLE001 isolates a request
        _LOG.exception("review-failed", **about)
        failure = "netqos-controller failed to judge the request (see its log)"
        if context.options.is_enforcing:
            return _error(HTTPStatus.INTERNAL_SERVER_ERROR, failure)
        return "error", web.json_response(encode_response(review, Verdict(warnings=(failure,))))
    if verdict.refusals:
        _LOG.info("review-refused", **about, reason=verdict.refusals[0], mode=context.options.mode)
        verdict = verdict if context.options.is_enforcing else verdict.as_warnings()
    return verdict.result, web.json_response(encode_response(review, verdict))


def _error(status: HTTPStatus, message: str) -> tuple[str, web.Response]:
    return "error", web.Response(status=status, text=f"{message}\n")

"""The endpoints of the status API. Each queries the agent and returns a model of `netqos.status.schema`.

Plans and counters are cached briefly and shared between clients. Requests that change state require root or the
daemon's own user.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping
from contextlib import aclosing

from netqos.errors import NetqosError, Rejected, Retryable, Unsupported
from netqos.host.clock import Clock
from netqos.model.composed import PodView
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.recording.format import Header, RoundWriter, header_line
from netqos.server import requests
from netqos.server.cache import MAX_AGE_S, CachedRead
from netqos.server.http import Endpoint, HttpError, Request, Response, Router
from netqos.server.openapi import document
from netqos.server.routes import ROUTES, Route
from netqos.status import schema
from netqos.status.enforcement import Enforcement
from netqos.status.host_ingress import configured_level, downloads_view
from netqos.status.presentation import convert, responses
from netqos.status.presentation.decisions import TickEncoder, decision, rate_point
from netqos.status.rates.counter_deltas import CounterReading, LastReadings
from netqos.status.rates.reading import Reading
from netqos.status.view import Agent, AgentView, Moment
from netqos.telemetry.metrics import Recorder

MAX_STREAMS = 16
MAX_MESSAGE_CHARS = 1000

ENCODE_BATCH = 50
"""List items encoded between two yields to the event loop."""

REJECTION_STATUSES = frozenset({400, 413, 415, 422})
"""Status codes that count as a rejected input in the metrics."""

Params = Mapping[str, str]


class StatusApi:
    """The handlers of the status API. The route named `x` is handled by the method `_x`."""

    def __init__(self, agent: Agent, clock: Clock, recorder: Recorder | None = None) -> None:
        """Serve the state of `agent`, and count rejected requests in `recorder`."""
        self._agent = agent
        self._recorder = recorder
        self._clock = clock
        self._plan_cache = CachedRead(agent.plan, clock)
        self._last_readings = LastReadings()
        self._tick_encoder = TickEncoder(clock)
        self._open_streams = 0

    def router(self) -> Router:
        """Build a router for all routes of `netqos.server.routes`."""
        router = Router()
        for route in ROUTES:
            router.add(route.method, route.path, self._endpoint(route))
        return router

    def _endpoint(self, route: Route) -> Endpoint:
        handle: Endpoint = getattr(self, f"_{route.name}")

        async def endpoint(request: Request, params: Params) -> Response:
            if route.mutates:
                require_root(request)
            query = requests.validate_query(request, route)
            try:
                return await handle(request, {**params, **query})
            except NetqosError as error:
                raise self._count_rejection(to_http_error(error)) from None
            except HttpError as error:
                raise self._count_rejection(error) from None

        return endpoint

    def _count_rejection(self, error: HttpError) -> HttpError:
        """Count the error if it is a rejected input, and return it."""
        if error.status in REJECTION_STATUSES and self._recorder is not None:
            self._recorder.rejected("invalid-override")
        return error

    async def _reading(self, max_age_s: float) -> Reading:
        """Read the counters. If that fails, the rest of a response is still useful."""
        return await self._agent.counters(max_age_s) or Reading(at_s=self._clock.monotonic(), leaves={})

    async def _status(self, _request: Request, _params: Params) -> Response:
        return _json(responses.status(self._agent.view(), Moment.now(self._clock)))

    async def _node(self, _request: Request, _params: Params) -> Response:
        return _json(responses.node(self._agent.view()))

    async def _pods(self, _request: Request, params: Params) -> Response:
        read = await self._reading(MAX_AGE_S) if params.get("counters") == "true" else None
        counters, at_s = (None, None) if read is None else (read.leaves, read.at_s)
        view = self._agent.view()
        enforcement = Enforcement(view)
        pods = sorted(view.composition.pods if view.composition is not None else (), key=_sort_key)
        downloads = (
            convert.pod(downloads_view(view), enforcement, counters) if configured_level(view) else None
        )
        head = b'{"counters_at_s":%s,"host_downloads":%s,"pods":[' % (
            schema.encode(at_s),
            schema.encode(downloads),
        )
        return await _json_list(head, (convert.pod(pod, enforcement, counters) for pod in pods))

    async def _pod(self, _request: Request, params: Params) -> Response:
        counters = (await self._reading(MAX_AGE_S)).leaves
        view = self._agent.view()
        return _json(convert.pod(requests.pod_by_uid(view, params["uid"]), Enforcement(view), counters))

    async def _explain(self, _request: Request, params: Params) -> Response:
        return await self._explain_pod(_explained(self._agent.view(), params["uid"], requests.pod_by_uid))

    async def _explain_named(self, _request: Request, params: Params) -> Response:
        return await self._explain_pod(_explained(self._agent.view(), params["pod"], requests.pod_by_name))

    async def _explain_pod(self, requested: PodView) -> Response:
        counters = (await self._reading(0)).leaves.get(requested.uid, ())
        view = self._agent.view()
        # The pod may have changed or been deleted while its counters were read.
        pod = _explained(view, requested.uid, requests.pod_by_uid)
        moment = Moment.now(self._clock)
        previous = self._last_readings.swap(pod.uid, CounterReading.of(moment.monotonic_s, counters))
        return _json(responses.explain(view, pod, {pod.uid: counters}, moment, previous=previous))

    async def _plan(self, _request: Request, _params: Params) -> Response:
        plans = (await self._plan_cache.get()).result
        return _json(schema.PlanWire(plans=[convert.plan(plan) for plan in plans]))

    async def _history(self, _request: Request, params: Params) -> Response:
        moment = Moment.now(self._clock)
        matches = requests.history_filter(params, moment.monotonic_s)
        scope = requests.history_scope(params, moment.monotonic_s)
        view = self._agent.view()
        after_s = requests.earliest_s(params, moment.monotonic_s)
        changes = () if "device" in params or "direction" in params else view.override_changes
        head = b'{"now_s":%.6f,"steps":%s,"overrides":%s,"decisions":[' % (
            moment.monotonic_s,
            schema.encode(convert.capacity_steps(view.paths, moment, scope)),
            schema.encode([convert.override_change(change) for change in changes if change.at_s >= after_s]),
        )
        entries = (entry for entry in self._agent.history() if matches(entry.decision))
        return await _json_list(head, (decision(entry, moment, view.rates) for entry in entries))

    async def _rates(self, _request: Request, params: Params) -> Response:
        moment = Moment.now(self._clock)
        series = self._agent.view().rates.series(requests.earliest_s(params, moment.monotonic_s))
        points = (rate_point(unit, mean, moment) for unit, means in series.items() for mean in means)
        return await _json_list(b'{"points":[', points)

    async def _stream(self, _request: Request, _params: Params) -> Response:
        return self._stream_response(self._tick_lines())

    async def _record(self, _request: Request, _params: Params) -> Response:
        return self._stream_response(self._recording_lines())

    def _stream_response(self, lines: AsyncGenerator[bytes, None]) -> Response:
        if self._open_streams >= MAX_STREAMS:
            hint = "close another stream first"
            raise HttpError(503, "too-many-streams", f"{MAX_STREAMS} streams are already open", hint=hint)
        return Response(content_type="application/x-ndjson", chunks=self._count_open_stream(lines))

    async def _count_open_stream(self, lines: AsyncGenerator[bytes, None]) -> AsyncGenerator[bytes, None]:
        self._open_streams += 1
        try:
            async with aclosing(lines):
                async for line in lines:
                    yield line
        finally:
            self._open_streams -= 1

    async def _tick_lines(self) -> AsyncGenerator[bytes, None]:
        rates = self._agent.view().rates
        ticks = self._agent.stream()
        next_number: int | None = None
        async with aclosing(ticks):
            async for batch in ticks:
                lines = []
                for tick in batch:
                    missed = 0 if next_number is None else tick.number - next_number
                    next_number = tick.number + 1
                    lines.append(self._tick_encoder.encode(tick, rates, missed=missed))
                yield b"".join(lines)

    async def _recording_lines(self) -> AsyncGenerator[bytes, None]:
        view = self._agent.view()
        moment = Moment.now(self._clock)
        writer = RoundWriter()
        at_s = moment.monotonic_s
        head = Header(node=view.node, netqos=view.version, at_s=at_s, unix_s=moment.unix_s(at_s))
        yield _join_lines([header_line(head)])
        rounds = self._agent.rounds()
        async with aclosing(rounds):
            async for batch in rounds:
                yield _join_lines(
                    line
                    for numbered_round in batch
                    for line in writer.lines(
                        numbered_round.number, numbered_round.item.backend, numbered_round.item.taken
                    )
                )

    async def _overrides(self, _request: Request, _params: Params) -> Response:
        view = self._agent.view()
        moment = Moment.now(self._clock)
        return _json(
            schema.OverridesWire(
                overrides=[convert.override(override, view, moment) for override in view.overrides]
            )
        )

    async def _put_override(self, request: Request, params: Params) -> Response:
        return await self._override_pod(request, requests.pod_by_uid(self._agent.view(), params["uid"]))

    async def _put_override_named(self, request: Request, params: Params) -> Response:
        return await self._override_pod(request, requests.pod_by_name(self._agent.view(), params["pod"]))

    async def _override_pod(self, request: Request, pod: PodView) -> Response:
        accepted = await self._agent.set_override(pod.uid, requests.parse_override(request))
        view = self._agent.view()
        change = next(
            (
                override_change
                for override_change in view.override_changes
                if override_change.override is accepted
            ),
            None,
        )
        return _json(convert.override(accepted, view, Moment.now(self._clock), change))

    async def _delete_override(self, request: Request, params: Params) -> Response:
        uid = PodUid(params["uid"])
        if not await self._agent.delete_override(uid, requests.parse_author(request)):
            hint = "netqosctl limits lists the active overrides"
            raise HttpError(404, "no-such-override", f"no override exists for {uid[:300]!r}", hint=hint)
        return _json(schema.DeletedWire(uid=uid, saved=self._agent.view().are_overrides_persisted))

    async def _reconcile(self, _request: Request, _params: Params) -> Response:
        results = await self._agent.reconcile()
        by_backend = {name: convert.result(result) for name, result in results.items()}
        return _json(
            schema.ReconcileWire(ok=all(result.ok for result in by_backend.values()), results=by_backend)
        )

    async def _openapi(self, _request: Request, _params: Params) -> Response:
        return Response(body=await asyncio.to_thread(document))


def require_root(request: Request) -> None:
    """Raise 403 unless the client is root in this user namespace or the daemon's own user."""
    if request.peer_uid is not None and request.peer_uid in {0, os.geteuid()}:
        return
    raise HttpError(
        403,
        "forbidden",
        f"this operation requires uid 0, but the request came from uid {request.peer_uid}",
        hint="run the command as root (sudo netqosctl ...)",
    )


def to_http_error(error: NetqosError) -> HttpError:
    """Map a netqos error to its HTTP status and error code."""
    status = 500
    code = "failed"
    if isinstance(error, Rejected):
        status = 422
        code = "rejected"
    elif isinstance(error, Retryable):
        status = 503
        code = "try-again"
    elif isinstance(error, Unsupported):
        status = 501
        code = "unsupported"
    text = f"{error.subject}: {error.message}" if error.subject else error.message
    problems = (error.problems if isinstance(error, Rejected) else ()) or (error.message,)
    return HttpError(status, code, _truncate(text), hint=error.hint, problems=tuple(map(_truncate, problems)))


def _truncate(text: str) -> str:
    """Truncate a message, which may quote a long input."""
    return text if len(text) <= MAX_MESSAGE_CHARS else text[:MAX_MESSAGE_CHARS] + "..."


def _explained(view: AgentView, name: str, find: Callable[[AgentView, str], PodView]) -> PodView:
    """Find a pod, or the host's downloads, which can be explained but not overridden."""
    return downloads_view(view) if name == DOWNLOADS_UID else find(view, name)


def _sort_key(pod: PodView) -> tuple[str, str]:
    return pod.full_name, pod.uid


def _join_lines(lines: Iterable[str]) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode("ascii")


def _json(model: object) -> Response:
    return Response(body=schema.encode(model) + b"\n")


async def _json_list(head: bytes, items: Iterable[object]) -> Response:
    """Encode a JSON list in batches, so that a long one does not block the event loop or other threads."""
    encoded: list[bytes] = []
    for item in items:
        encoded.append(schema.encode(item))
        if len(encoded) % ENCODE_BATCH == 0:
            await asyncio.sleep(0)
    return Response(body=head + b",".join(encoded) + b"]}\n")

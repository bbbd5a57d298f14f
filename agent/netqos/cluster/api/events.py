"""Write Kubernetes Events in the background, at a bounded rate. Events are best effort: a failed one is only logged."""

from __future__ import annotations

import asyncio
import time
import uuid

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.model.documents import Json, format_time
from netqos.cluster.model.keys import NAME
from netqos.cluster.model.resources import EVENTS, Ref
from netqos.telemetry.logs import get_logger

_LOG = get_logger("netqos.cluster.events")

SKIPPED = "ObjectSkipped"

_REPEAT_S = 600.0
_GAP_S = 0.1
_MAX_QUEUED = 1000
_MAX_REMEMBERED = 10_000
_MAX_MESSAGE_LENGTH = 1024


class Events:
    """A queue of Events. Those about cluster-scoped objects go to the namespace `default`."""

    def __init__(self, client: Client, identity: str = NAME) -> None:
        self._client = client
        self._identity = identity
        self._queue: asyncio.Queue[Json] = asyncio.Queue(_MAX_QUEUED)
        self._emitted_s: dict[tuple[Ref, str, str], float] = {}

    def emit(self, ref: Ref, reason: str, message: str, *, is_warning: bool = False) -> None:
        """Queue an Event, unless the same one was queued within ten minutes or the queue is full."""
        key = (ref, reason, message)
        now_s = time.monotonic()
        if self._queue.full() or self._is_recent(*key):
            return
        self._emitted_s.pop(key, None)
        self._emitted_s[key] = now_s
        if len(self._emitted_s) > _MAX_REMEMBERED:
            del self._emitted_s[next(iter(self._emitted_s))]
        _LOG.info("event", object=str(ref), reason=reason, message=message)
        self._queue.put_nowait(self._event(ref, reason, message, is_warning=is_warning))

    def skipped(self, ref: Ref, part: str, problem: Exception) -> None:
        """Report that a part of the controller failed on an object. A repeat within ten minutes is not reported."""
        message = (
            f"{part} of {NAME} skips this object, because it fails on it with {type(problem).__name__} "
            "(undo the object's last change; the controller's log has the details)"
        )
        if not self._is_recent(ref, SKIPPED, message):
            _LOG.error("object-skipped", object=str(ref), part=part, exc_info=problem)
            self.emit(ref, SKIPPED, message, is_warning=True)

    def _is_recent(self, ref: Ref, reason: str, message: str) -> bool:
        return time.monotonic() - self._emitted_s.get((ref, reason, message), -_REPEAT_S) < _REPEAT_S

    async def run(self) -> None:
        """Send queued Events until cancelled."""
        while True:
            await self._send(await self._queue.get())
            await asyncio.sleep(_GAP_S)

    async def write(self, ref: Ref, reason: str, message: str, *, is_warning: bool = False) -> bool:
        """Write an Event on which a later step depends, bypassing the queue. Return whether it was stored."""
        _LOG.info("event", object=str(ref), reason=reason, message=message)
        return await self._send(self._event(ref, reason, message, is_warning=is_warning))

    async def _send(self, event: Json) -> bool:
        try:
            await self._client.create(EVENTS.path(namespace=event["metadata"]["namespace"]), event)
        except ApiError as problem:
            _LOG.warning("event-not-written", reason=event["reason"], error=str(problem))
            return False
        return True

    def _event(self, ref: Ref, reason: str, message: str, *, is_warning: bool) -> Json:
        now = format_time(time.time())
        name = f"{ref.name[:200].rstrip('.-')}.{uuid.uuid4().hex[:16]}"
        return {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": name, "namespace": ref.namespace or "default"},
            "involvedObject": {
                "apiVersion": ref.api_version,
                "kind": ref.kind,
                "namespace": ref.namespace,
                "name": ref.name,
                "uid": ref.uid,
            },
            "type": "Warning" if is_warning else "Normal",
            "reason": reason,
            "message": message[:_MAX_MESSAGE_LENGTH],
            "source": {"component": NAME},
            "reportingComponent": NAME,
            "reportingInstance": self._identity,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }

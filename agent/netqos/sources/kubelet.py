"""Poll the kubelet's pod list, as a second source for when the API server is unreachable.

The kubelet authenticates the daemon's token through the API server and caches the result
(`authentication.webhook.cacheTTL`, two minutes by default). To keep that cache warm for an outage, the poller sends
one request a minute even while the list is not needed. A failed poll changes only the source's state.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from netqos.host.clock import Clock
from netqos.kube.client import Connection, Response, loopback_get
from netqos.kube.pods import KubePod, parse_pod
from netqos.kube.reflector import Parse
from netqos.kube.responses import RequestFailed, read_page
from netqos.model.inputs import Freshness, SourceState

URL = "https://127.0.0.1:10250/pods"
POLL_S = 5.0
AUTH_REFRESH_S = 60.0
NOT_POLLED = "not asked"
"""The state's detail while the kubelet's list is not needed."""


class Kubelet:
    """Polls the kubelet in its own thread while `is_needed()` returns True."""

    def __init__(
        self,
        connection: Connection,
        clock: Clock,
        *,
        is_needed: Callable[[], bool],
        changed: Callable[[], None],
        parse: Parse[KubePod] = parse_pod,
        url: str = URL,
        poll_s: float = POLL_S,
    ) -> None:
        """The thread calls `changed` after each poll."""
        self._connection = connection
        self._clock = clock
        self._is_needed = is_needed
        self._changed = changed
        self._parse = parse
        self._url = url
        self._poll_s = poll_s
        self._stop = threading.Event()
        self._items: tuple[KubePod, ...] | None = None
        self._state = SourceState(freshness=Freshness.WAITING, detail=NOT_POLLED)
        self._auth_refreshed_s = -AUTH_REFRESH_S
        self._thread = threading.Thread(target=self._run, name="kube-kubelet", daemon=True)

    @property
    def items(self) -> tuple[KubePod, ...] | None:
        """The latest pod list. None before the first response and while not polling, as it would be outdated."""
        return self._items

    @property
    def state(self) -> SourceState:
        """The result of the last poll."""
        return self._state

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """Ask the thread to end after the current poll."""
        self._stop.set()

    def join(self, timeout_s: float) -> None:
        """Wait for the thread to end."""
        self._thread.join(timeout_s)

    def _run(self) -> None:
        while not self._stop.is_set():
            if self._is_needed():
                self._poll()
                self._changed()
            else:
                self._idle()
            self._stop.wait(self._poll_s)

    def _idle(self) -> None:
        """Drop the outdated list, and keep the kubelet's authentication cache warm."""
        if self._items is not None:
            self._items = None
            self._state = SourceState(freshness=Freshness.WAITING, detail=NOT_POLLED)
            self._changed()
        if self._clock.monotonic() - self._auth_refreshed_s >= AUTH_REFRESH_S:
            self._auth_refreshed_s = self._clock.monotonic()
            self._refresh_auth_cache()

    def _refresh_auth_cache(self) -> None:
        """Send an authenticated request without reading the body."""
        generation = self._connection.generation
        try:
            loopback_get(self._url, self._connection.bearer()).close()
        except RequestFailed as problem:
            if problem.failure.needs_credential_reload:
                self._connection.reload(generation)

    def _poll(self) -> None:
        generation = self._connection.generation
        try:
            items = self._read(loopback_get(self._url, self._connection.bearer()))
        except RequestFailed as problem:
            if problem.failure.needs_credential_reload:
                self._connection.reload(generation)
            was_waiting = self._items is None
            self._state = SourceState(
                freshness=Freshness.WAITING if was_waiting else Freshness.STALE,
                since_s=self._state.since_s,
                detail=problem.failure.detail,
            )
            return
        if items != self._items:
            self._items = items
        self._state = SourceState(freshness=Freshness.FRESH, since_s=self._clock.monotonic())

    def _read(self, response: Response) -> tuple[KubePod, ...]:
        previous = {pod.facts.uid: pod for pod in self._items or ()}
        pods_by_uid: dict[str, KubePod] = {}

        def each(document: object) -> None:
            parsed = self._parse(document)
            if parsed is not None and parsed[1] is not None:
                before = previous.get(parsed[1].facts.uid)
                pods_by_uid[parsed[0]] = before if before == parsed[1] and before is not None else parsed[1]

        try:
            read_page(response.pieces(), "Pod", each, has_version=False)
        finally:
            response.close()
        return tuple(pods_by_uid.values())

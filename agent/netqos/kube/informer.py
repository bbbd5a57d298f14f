"""Run a reflector in a thread: send the requests that it asks for and publish its latest snapshot.

The thread survives every error and ends only on `stop`. It is a daemon thread, so it does not delay process exit.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Generic, TypeVar

from netqos.host.clock import Clock
from netqos.kube.client import MAX_RESPONSE_BYTES, MAX_UNPAGED_BYTES, Connection, Response
from netqos.kube.reflector import CheckVersion, ListPage, OpenWatch, Reflector, Wait
from netqos.kube.responses import RequestFailed, malformed_response, read_event, read_page
from netqos.model.inputs import SourceState

T = TypeVar("T")

_MAX_LINE_BYTES = 8 << 20

_ONE_POD_PATH, _ONE_POD_SELECTOR = "/api/v1/namespaces/default/pods", "metadata.name=netqos-version-check"
"""With a namespace and a name, a list reads a single etcd key, which need not exist. With only `limit=1` the server
would scan pods until one matches the node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The objects to follow: the source's name, their kind, the collection's path and the selectors."""

    name: str
    kind: str
    path: str
    selectors: Mapping[str, str]


class Informer(Generic[T]):
    """An informer: one list and watch, in its own thread."""

    def __init__(
        self,
        target: Target,
        reflector: Reflector[T],
        connection: Connection,
        clock: Clock,
        *,
        changed: Callable[[], None],
        crashed: Callable[[str], None] = lambda _name: None,
    ) -> None:
        """The thread calls `changed` when the items or the state change, and `crashed` on an unexpected exception."""
        self.name = target.name
        self._target = target
        self._reflector = reflector
        self._connection = connection
        self._clock = clock
        self._changed = changed
        self._crashed = crashed
        self._stop = threading.Event()
        self._needs_list = threading.Event()
        self._response: Response | None = None
        self._failed_generation = 0
        self._items: tuple[T, ...] | None = None
        self._thread = threading.Thread(target=self._run, name=f"kube-{target.name}", daemon=True)

    @property
    def items(self) -> tuple[T, ...] | None:
        """The latest snapshot, or None before the first list."""
        return self._items

    @property
    def state(self) -> SourceState:
        """The freshness of the snapshot."""
        return self._reflector.state

    @property
    def newest_version(self) -> str:
        """The newest resource version seen, empty if unknown."""
        return self._reflector.newest_version

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """Ask the thread to end, interrupting an open watch."""
        self._stop.set()
        self._interrupt_watch()

    def list_again(self) -> None:
        """Ask for a new list, because the parser's results have changed. The items stay until it is complete."""
        self._needs_list.set()
        self._interrupt_watch()

    def _interrupt_watch(self) -> None:
        response = self._response
        if response is not None:
            response.interrupt()

    def join(self, timeout_s: float) -> None:
        """Wait for the thread to end."""
        self._thread.join(timeout_s)

    def _run(self) -> None:
        while not self._stop.is_set():
            try:
                self._step()
            except RequestFailed as problem:
                self._failed(problem)
            except Exception as problem:  # noqa: BLE001 - an error must not end the source
                self._crashed(self.name)
                self._failed(malformed_response(f"{type(problem).__name__}: {problem}"))

    def _step(self) -> None:
        if self._needs_list.is_set():
            self._needs_list.clear()
            self._reflector.request_list()
        action = self._reflector.next(self._clock.monotonic())
        match action:
            case Wait():
                if action.reload:
                    self._connection.reload(self._failed_generation)
                self._stop.wait(action.seconds)
            case ListPage():
                self._list(action)
            case CheckVersion():
                self._fetch_version()
            case OpenWatch():
                self._watch(action)

    def _failed(self, problem: RequestFailed) -> None:
        self._failed_generation = self._connection.generation
        before = self._reflector.state
        if self._reflector.failed(problem.failure, self._clock.monotonic()):
            self._publish()
        elif self._reflector.state != before:
            self._changed()

    def _list(self, page: ListPage) -> None:
        query = {**self._target.selectors, **page.query()}
        max_bytes = MAX_RESPONSE_BYTES if page.limit else MAX_UNPAGED_BYTES
        count = size_bytes = 0

        def each(item: object) -> None:
            nonlocal count
            count += 1
            self._reflector.take(item)

        def sized(pieces: Iterator[bytes]) -> Iterator[bytes]:
            nonlocal size_bytes
            for piece in pieces:
                size_bytes += len(piece)
                yield piece

        response = self._connection.request("GET", self._target.path, query=query)
        try:
            meta = read_page(sized(response.pieces(max_bytes)), self._target.kind, each)
        finally:
            response.close()
        if self._reflector.page_read(meta, items=count, size_bytes=size_bytes, now_s=self._clock.monotonic()):
            self._publish()

    def _fetch_version(self) -> None:
        path = self._target.path
        query = {**self._target.selectors, "limit": "1"}
        if self._target.kind == "Pod":
            # The node's selector stays: the Node authorizer requires it of a kubelet's credentials.
            path = _ONE_POD_PATH
            query["fieldSelector"] = f"{query['fieldSelector']},{_ONE_POD_SELECTOR}"
        response = self._connection.request("GET", path, query=query)
        try:
            meta = read_page(response.pieces(), self._target.kind, lambda _item: None)
        finally:
            response.close()
        self._reflector.version_read(meta.version)

    def _watch(self, watch: OpenWatch) -> None:
        query = {
            **self._target.selectors,
            "watch": "true",
            "allowWatchBookmarks": "true",
            "resourceVersion": watch.version,
            "timeoutSeconds": watch.timeout_s,
        }
        silence_timeout_s = self._reflector.silence_timeout_s(watch)
        response = self._connection.request("GET", self._target.path, query=query)
        self._response = response
        try:
            self._reflector.opened(self._clock.monotonic())
            self._changed()
            self._read_watch(response, watch, silence_timeout_s)
        except RequestFailed:
            if not self._needs_list.is_set():  # otherwise `list_again` broke the watch, which is no failure
                raise
        finally:
            self._response = None
            response.close()

    def _read_watch(self, response: Response, watch: OpenWatch, silence_timeout_s: float) -> None:
        incomplete = b""
        response.set_read_timeout(silence_timeout_s)
        while not self._stop.is_set() and not self._needs_list.is_set():
            data = response.read_some()
            if self._needs_list.is_set():
                return
            if not data:
                self._reflector.ended(self._clock.monotonic())
                return
            *lines, incomplete = (incomplete + data).split(b"\n")
            if len(incomplete) > _MAX_LINE_BYTES:
                raise malformed_response(f"the watch sent a line of more than {_MAX_LINE_BYTES >> 20} MiB")
            if not self._apply_events(lines):
                return
            response.set_read_timeout(self._reflector.silence_timeout_s(watch))

    def _apply_events(self, lines: list[bytes]) -> bool:
        """Apply a batch of watch lines and publish once. Return False if the watch has failed."""
        is_changed = False
        is_over = False
        for line in filter(None, lines):
            event = read_event(line, self._target.kind)
            is_changed = self._reflector.event(event, self._clock.monotonic()) or is_changed
            if self._reflector.is_broken:
                is_over = True
                break
        if is_changed:
            self._publish()
        elif is_over:
            self._changed()
        return not is_over

    def _publish(self) -> None:
        self._items = tuple(self._reflector.items.values())
        self._changed()

"""One HTTP connection: requests one after the other, each read, answered and written within its deadlines.

HTTP messages as values, the table of routes, and the typed answer to a request that is wrong.

Nothing here touches a socket: `netqos.server.app` turns bytes into a `Request` and a `Response` into bytes.

A small HTTP/1.1 server over asyncio streams: bounded in bytes, in time and in connections, for local readers.

Whatever a client does (half a request, a byte a second, never reading, thousands of connects), it holds only its own
connection and only up to a deadline; no other client and no other task of the process waits for it. The protocol
itself is h11's work, what is answered is the handler's.
"""

from __future__ import annotations

import asyncio
import json
import socket
import struct
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing, closing, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, unquote_to_bytes, urlsplit

import h11

from netqos.host.sockets import stop_accepting
from netqos.telemetry.logs import get_logger

JSON = "application/json"
MOST_PARAMETERS = 16


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """One request: decoded path segments (`/v1/pods/a%2Fb` is `("v1", "pods", "a/b")`), and what came with it.

    Header names are in lower case; of a repeated header the last one counts. `peer_uid` is the user at the other end
    of a Unix socket in this process' user namespace, None over TCP.
    """

    method: str
    path: tuple[str, ...]
    query: Mapping[str, str] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes = b""
    peer_uid: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Response:
    """One answer; with `parts` the body is sent piece by piece as it comes, and the connection ends with it."""

    status: int = 200
    body: bytes = b""
    content_type: str = JSON
    headers: tuple[tuple[str, str], ...] = ()
    parts: AsyncGenerator[bytes, None] | None = None


class HttpError(Exception):
    """Ends a request with a typed error; the text parts are meant for the person at the other end."""

    def __init__(
        self,
        status: int,
        code: str,
        message: str,
        *,
        hint: str = "",
        problems: tuple[str, ...] = (),
        headers: tuple[tuple[str, str], ...] = (),
    ) -> None:
        """`code` is stable and kebab-case; programs compare it, never the message."""
        super().__init__(message)
        self.status = status
        self.code = code
        self.message = message
        self.hint = hint
        self.problems = problems
        self.headers = headers

    def response(self) -> Response:
        """The answer that says so."""
        error = {
            "code": self.code,
            "message": self.message,
            "hint": self.hint,
            "problems": list(self.problems),
        }
        body = json.dumps({"error": error}, ensure_ascii=False).encode("utf-8", "replace") + b"\n"
        return Response(status=self.status, body=body, headers=self.headers)


Handler = Callable[[Request], Awaitable[Response]]
Endpoint = Callable[[Request, Mapping[str, str]], Awaitable[Response]]


def parse_target(target: str) -> tuple[tuple[str, ...], dict[str, str]]:
    """Path segments and query parameters of a request target in origin or absolute form; else `HttpError` 400."""
    if target.startswith("/"):
        path, _, query = target.partition("?")
    else:
        path, query = _split_absolute(target)
    try:
        segments = tuple(unquote_to_bytes(part).decode() for part in path.split("/")[1:])
        pairs = parse_qsl(query, keep_blank_values=True, errors="strict", max_num_fields=MOST_PARAMETERS)
    except ValueError as problem:
        raise HttpError(400, "bad-target", f"the request target cannot be read: {problem}") from None
    names = [name for name, _ in pairs]
    if len(set(names)) < len(names):
        raise HttpError(400, "bad-query", "a query parameter is given twice", hint="give each one once")
    return segments, dict(pairs)


def _split_absolute(target: str) -> tuple[str, str]:
    try:
        parts = urlsplit(target)
    except ValueError:
        parts = urlsplit("")
    if parts.scheme not in {"http", "https"} or not parts.netloc:
        hint = "a target is a path such as /v1/status"
        raise HttpError(400, "bad-target", "the request target is neither a path nor an http URL", hint=hint)
    return parts.path or "/", parts.query


@dataclass(frozen=True, slots=True)
class _Entry:
    pattern: tuple[str, ...]
    endpoints: dict[str, Endpoint]


class Router:
    """Finds the endpoint of a request by path and method: 404 and 405 otherwise. HEAD is answered as GET is."""

    def __init__(self) -> None:
        """Start without routes."""
        self._entries: dict[str, _Entry] = {}

    def add(self, method: str, pattern: str, endpoint: Endpoint) -> None:
        """Answer `method` on `pattern` (`/v1/pods/{uid}`; a braced name takes one whole segment)."""
        entry = self._entries.setdefault(pattern, _Entry(tuple(pattern.split("/")[1:]), {}))
        entry.endpoints[method] = endpoint

    async def __call__(self, request: Request) -> Response:
        """Answer the request."""
        for entry in self._entries.values():
            values = _match(entry.pattern, request.path)
            if values is not None:
                return await self._endpoint(entry, request)(request, values)
        raise HttpError(
            404,
            "no-such-resource",
            f"nothing is at {shown_path(request)}",
            hint="GET /v1/openapi.json lists all",
        )

    def _endpoint(self, entry: _Entry, request: Request) -> Endpoint:
        method = "GET" if request.method == "HEAD" else request.method
        endpoint = entry.endpoints.get(method)
        if endpoint is not None:
            return endpoint
        allowed = sorted(entry.endpoints) + (["HEAD"] if "GET" in entry.endpoints else [])
        raise HttpError(
            405,
            "method-not-allowed",
            f"{request.method[:20]} is not allowed on {shown_path(request)}",
            hint=f"allowed are {', '.join(allowed)}",
            headers=(("Allow", ", ".join(allowed)),),
        )


def shown_path(request: Request) -> str:
    """The path for a message: printable and not longer than a line."""
    text = "/" + "/".join(request.path)
    printable = "".join(char if char.isprintable() else "?" for char in text[:120])
    return printable + ("..." if len(text) > len(printable) else "")


def _match(pattern: tuple[str, ...], path: tuple[str, ...]) -> dict[str, str] | None:
    """The values of the braced names, None when the path is another one."""
    if len(pattern) != len(path):
        return None
    values = {}
    for wanted, met in zip(pattern, path, strict=True):
        if wanted.startswith("{") and met:
            values[wanted[1:-1]] = met
        elif wanted != met:
            return None
    return values


if TYPE_CHECKING:
    import structlog

READ_BYTES = 65536
PIECE_BYTES = 65536
LINGER_BYTES = 1 << 20
UCRED = struct.Struct("=iII")  # struct ucred of socket(7): pid, uid, gid

Peer = str | int | None
"""A TCP client's address, or a Unix socket client's uid."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """What one client may take: sizes in bytes, times in seconds.

    `head_s` runs from a request's first byte (of the first request: from the connect) to the end of its head, `body_s`
    to the end of its body; `idle_s` is the longest rest between two requests; `piece_s` the longest that a client may
    take to accept the next 64 KiB of an answer.
    """

    head_bytes: int = 65536
    body_bytes: int = 65536
    connections: int = 256
    head_s: float = 10.0
    body_s: float = 10.0
    idle_s: float = 60.0
    handle_s: float = 30.0
    piece_s: float = 10.0
    linger_s: float = 1.0


class _Gone(Exception):
    """The client went away, or took too long: there is nobody to answer."""


class Connection:
    """Reads requests from one client and writes the handler's answers."""

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        *,
        handler: Handler,
        limits: Limits,
        log: structlog.stdlib.BoundLogger,
    ) -> None:
        """Nothing is read before `run`."""
        self._reader = reader
        self._writer = writer
        self._handler = handler
        self._limits = limits
        self._log = log
        self._h11 = h11.Connection(h11.SERVER, max_incomplete_event_size=limits.head_bytes)
        self._peer_uid = _peer_uid(writer)
        self._patience_s = limits.head_s
        self._is_idle = False
        self.peer = peer_of(writer)
        self.is_busy = False
        """True while the handler runs or a stream is open; otherwise the connection waits for its client."""
        self.is_aborted = False
        # drain() then returns only when the kernel has taken everything, so that its deadline means the client.
        writer.transport.set_write_buffer_limits(high=0)

    async def run(self) -> None:
        """Serve the client until either side has had enough; the connection is closed afterwards."""
        try:
            while await self._exchange():
                self._h11.start_next_cycle()
                self._patience_s = self._limits.idle_s
            await self._linger()
        except (_Gone, OSError, h11.LocalProtocolError):
            pass
        except Exception:  # noqa: BLE001 - the border of one connection: a fault here must not end the others
            self._log.exception("connection_failed")
        finally:
            self._writer.transport.abort()

    def abort(self) -> None:
        """Close at once."""
        self.is_aborted = True
        self._writer.transport.abort()

    async def _exchange(self) -> bool:
        """One request and its answer; False when no other may follow."""
        method = "GET"
        try:
            head = await self._read_head()
            if head is None:
                return False
            method = head.method.decode("ascii")
            response = await self._answer(await self._read_request(head))
        except HttpError as problem:
            response = problem.response()
        except h11.RemoteProtocolError as problem:
            response = _as_error(problem).response()
        await self._send(response, is_head=method == "HEAD")
        # A body that was refused is still on its way, and after a broken request nothing can be told apart.
        return self._h11.our_state is h11.DONE and self._h11.their_state is h11.DONE

    async def _read_head(self) -> h11.Request | None:
        """The next request's head, None when the client has no more."""
        clock = asyncio.get_running_loop().time
        until_s = clock() + self._patience_s
        self._is_idle = not self._h11.trailing_data[0]
        while True:
            event = self._h11.next_event()
            if isinstance(event, h11.Request):
                return event
            if event is not h11.NEED_DATA:
                return None
            await self._receive(until_s)
            if self._is_idle:
                self._is_idle = False
                until_s = clock() + self._limits.head_s

    async def _read_request(self, head: h11.Request) -> Request:
        if head.http_version not in {b"1.0", b"1.1"}:
            raise HttpError(505, "http-version", "only HTTP/1.0 and HTTP/1.1 are spoken here")
        headers = {name.decode("ascii"): value.decode("latin-1") for name, value in head.headers}
        if int(headers.get("content-length", "0")) > self._limits.body_bytes:
            raise self._body_too_large()
        if self._h11.they_are_waiting_for_100_continue:
            await self._write(h11.InformationalResponse(status_code=100, headers=[], reason="Continue"))
        body = await self._read_body()
        path, query = parse_target(head.target.decode("latin-1"))
        return Request(
            method=head.method.decode("ascii"),
            path=path,
            query=query,
            headers=headers,
            body=body,
            peer_uid=self._peer_uid,
        )

    async def _read_body(self) -> bytes:
        until_s = asyncio.get_running_loop().time() + self._limits.body_s
        body = bytearray()
        while True:
            event = self._h11.next_event()
            if isinstance(event, h11.EndOfMessage):
                return bytes(body)
            if isinstance(event, h11.Data):
                body += event.data
                if len(body) > self._limits.body_bytes:
                    raise self._body_too_large()
            elif event is h11.NEED_DATA:
                await self._receive(until_s)
            else:
                raise _Gone

    def _body_too_large(self) -> HttpError:
        return HttpError(413, "body-too-large", f"a body has at most {self._limits.body_bytes} bytes")

    async def _receive(self, until_s: float) -> None:
        """Hand h11 what comes next, at the latest at loop time `until_s`."""
        try:
            async with asyncio.timeout_at(until_s):
                data = await self._reader.read(READ_BYTES)
        except TimeoutError:
            if self._is_idle or self._h11.our_state is not h11.IDLE:
                raise _Gone from None
            raise HttpError(408, "request-too-slow", "the request did not come in time") from None
        self._h11.receive_data(data)

    async def _answer(self, request: Request) -> Response:
        if self.is_aborted:
            raise _Gone
        self.is_busy = True
        try:
            async with asyncio.timeout(self._limits.handle_s):
                return await self._handler(request)
        except HttpError:
            raise
        except TimeoutError:
            self._log.warning("request_timed_out", method=request.method, path=request.path)
            hint = "the daemon is busy; try again"
            raise HttpError(
                504, "timeout", f"no answer within {self._limits.handle_s:g} s", hint=hint
            ) from None
        except Exception:  # noqa: BLE001 - the border of one request: logged here, once, and the daemon goes on
            self._log.exception("request_failed", method=request.method, path=request.path)
            hint = "the daemon's log has the reason"
            raise HttpError(500, "internal", "the daemon failed to answer", hint=hint) from None

    async def _send(self, response: Response, *, is_head: bool) -> None:
        if self._h11.our_state not in {h11.IDLE, h11.SEND_RESPONSE}:
            raise _Gone
        self.is_busy = response.parts is not None and not is_head
        await self._write(_head_of(response, ends=self._h11.their_state is not h11.DONE))
        if response.parts is not None:
            await self._send_parts(response.parts, is_head=is_head)
            self.is_busy = False
        elif not is_head:
            for start in range(0, len(response.body), PIECE_BYTES):
                await self._write(h11.Data(data=response.body[start : start + PIECE_BYTES]))
        await self._write(h11.EndOfMessage())

    async def _send_parts(self, parts: AsyncGenerator[bytes, None], *, is_head: bool) -> None:
        """Send pieces until they end or the client goes."""
        async with aclosing(parts):
            if is_head:
                return
            pump = asyncio.create_task(self._pump(parts), name="http-pump")
            gone = asyncio.create_task(self._until_gone(), name="http-gone")
            try:
                await asyncio.wait({pump, gone}, return_when=asyncio.FIRST_COMPLETED)
                if not pump.done():
                    raise _Gone
            finally:
                for task in (pump, gone):
                    task.cancel()
                await asyncio.gather(pump, gone, return_exceptions=True)
            pump.result()

    async def _pump(self, parts: AsyncGenerator[bytes, None]) -> None:
        async for part in parts:
            await self._write(h11.Data(data=part))

    async def _until_gone(self) -> None:
        with suppress(OSError):
            while await self._reader.read(READ_BYTES):
                pass

    async def _write(self, event: h11.Event) -> None:
        data = self._h11.send(event)
        if not data:
            return
        self._writer.write(data)
        try:
            async with asyncio.timeout(self._limits.piece_s):
                await self._writer.drain()
        except TimeoutError:
            raise _Gone from None

    async def _linger(self) -> None:
        """Take what is still on its way: a close with unread data resets the connection and may lose the answer."""
        if self._writer.can_write_eof():
            self._writer.write_eof()
        taken = 0
        with suppress(TimeoutError):
            async with asyncio.timeout(self._limits.linger_s):
                while taken < LINGER_BYTES and (data := await self._reader.read(READ_BYTES)):
                    taken += len(data)


def refusal(problem: HttpError) -> bytes:
    """The whole answer to a client whose request is not read at all."""
    connection = h11.Connection(h11.SERVER)
    response = problem.response()
    events = (_head_of(response, ends=True), h11.Data(data=response.body), h11.EndOfMessage())
    return b"".join(connection.send(event) or b"" for event in events)


def _head_of(response: Response, *, ends: bool) -> h11.Response:
    """The head of an answer; `ends` announces that the connection closes after it."""
    headers = [("Content-Type", response.content_type), ("Cache-Control", "no-store"), *response.headers]
    if response.parts is None:
        headers.append(("Content-Length", str(len(response.body))))
    if ends or response.parts is not None:
        headers.append(("Connection", "close"))
    return h11.Response(status_code=response.status, headers=headers)


def _as_error(problem: h11.RemoteProtocolError) -> HttpError:
    if problem.error_status_hint == 431:
        return HttpError(431, "head-too-large", "the request's head is too large")
    return HttpError(problem.error_status_hint, "bad-request", f"this is no HTTP request: {problem}")


def peer_of(writer: asyncio.StreamWriter) -> Peer:
    """Identify the client, so that its connections can be counted together."""
    address = writer.get_extra_info("peername")
    return str(address[0]) if isinstance(address, tuple) else _peer_uid(writer)


def _peer_uid(writer: asyncio.StreamWriter) -> int | None:
    """The user at the other end of a Unix socket as the kernel knows it (SO_PEERCRED), None for other sockets."""
    sock = writer.get_extra_info("socket")
    if sock is None or sock.family != socket.AF_UNIX:
        return None
    _pid, uid, _gid = UCRED.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, UCRED.size))
    return int(uid)


ACCEPT_QUEUE = 512
ACCEPT_BATCH = 8
"""Connections accepted per event loop iteration: few, so that a request is read before a burst can displace it."""

GOODBYE_S = 0.5
MOST_REFUSED = 64

__all__ = ["HttpServer", "Limits"]


class HttpServer:
    """Serves one listening socket."""

    def __init__(self, name: str, handler: Handler, *, limits: Limits | None = None) -> None:
        """`name` is for the log. The handler may raise `HttpError`; all else it raises is logged and answered 500."""
        self._handler = handler
        self._limits = limits if limits is not None else Limits()
        self._log = get_logger("netqos.http").bind(server=name)
        self._connections: dict[Connection, None] = {}
        self._refused: set[asyncio.StreamWriter] = set()
        self._group: asyncio.TaskGroup | None = None

    @property
    def connections(self) -> int:
        """The number of open connections."""
        return len(self._connections)

    async def serve(self, listener: socket.socket) -> None:
        """Serve until cancelled; then the listener and every connection are closed."""
        try:
            async with asyncio.TaskGroup() as group:
                await self._accept(listener, group)
        finally:
            # A connection whose task was cancelled before its first step has closed nothing.
            for connection in self._connections:
                connection.abort()
            for writer in self._refused:
                writer.transport.abort()

    async def _accept(self, listener: socket.socket, group: asyncio.TaskGroup) -> None:
        start = asyncio.start_unix_server if listener.family == socket.AF_UNIX else asyncio.start_server
        server = await start(self._accepted, sock=listener, backlog=ACCEPT_BATCH)
        self._group = group
        try:
            # asyncio uses `backlog` for both the batch and the kernel's queue.
            listener.listen(ACCEPT_QUEUE)
            await asyncio.get_running_loop().create_future()
        finally:
            self._group = None
            with closing(server):
                await stop_accepting(server)

    def _accepted(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._group is None:
            writer.transport.abort()
        elif not self._make_room(peer_of(writer)):
            self._turn_away(writer)
        else:
            connection = Connection(reader, writer, handler=self._handler, limits=self._limits, log=self._log)
            self._connections[connection] = None
            self._group.create_task(self._run(connection), name="http-connection")

    async def _run(self, connection: Connection) -> None:
        try:
            await connection.run()
        finally:
            del self._connections[connection]

    def _make_room(self, peer: Peer) -> bool:
        """Free a slot for `peer` if all are taken; return False if no connection may be closed for it.

        The peer with the most connections loses the oldest one that waits for its client. It loses a busy one only
        to a peer that has fewer, and a peer with half of the slots displaces no other. So no host can lock out the
        kubelet's probes.
        """
        live = [one for one in self._connections if not one.is_aborted]
        if len(live) < self._limits.connections:
            return True
        counts = Counter(one.peer for one in live)

        def may_close(one: Connection) -> bool:
            if one.is_busy:
                return counts[one.peer] > counts[peer] + 1
            return one.peer == peer or counts[peer] < len(live) / 2

        victim = min(filter(may_close, live), key=lambda one: (-counts[one.peer], one.is_busy), default=None)
        if victim is not None:
            victim.abort()
        return victim is not None

    def _turn_away(self, writer: asyncio.StreamWriter) -> None:
        """Tell a client that there is no place, and give it a moment to hear it: a close at once would reset."""
        if len(self._refused) >= MOST_REFUSED:
            writer.transport.abort()
            return
        hint = "try again in a second"
        writer.write(refusal(HttpError(503, "too-many-connections", "all connections are taken", hint=hint)))
        writer.write_eof()
        self._refused.add(writer)
        asyncio.get_running_loop().call_later(GOODBYE_S, self._forget, writer)

    def _forget(self, writer: asyncio.StreamWriter) -> None:
        self._refused.discard(writer)
        writer.transport.abort()

"""A fault-injecting proxy between a client and a real HTTP server, controlled by a test.

At the TCP level it can refuse, reset, delay, truncate and blackhole connections. With `http=True` it also terminates
TLS with a temporary certificate, records requests and substitutes responses from `testbed.faults.replies`. It runs
in its own thread, so tests may block. Each call takes effect before it returns.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import socket
import ssl
import threading
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

import h11

from netqos.host.sockets import stop_accepting
from testbed.faults.certificates import make_certificate
from testbed.faults.http import HttpRelay, ProxyHooks, Upstream
from testbed.faults.replies import Reply, Request, Rule
from testbed.faults.streams import (
    ClientConnection,
    Faults,
    Filterable,
    attach_drop_all,
    detach_drop_all,
    pass_through,
    unacknowledged_bytes,
)

T = TypeVar("T")

CALL_TIMEOUT_S = 10.0
ACK_TIMEOUT_S = 1.0

_log = logging.getLogger(__name__)
_numbers = itertools.count(1)


class FaultProxy:
    """A proxy on 127.0.0.1 for one server. Use it as a context manager, or call `start` and `close`."""

    def __init__(self, upstream: str, upstream_ca: Path | None, *, folder: Path, http: bool = True) -> None:
        """Proxy the URL `upstream`, whose CA is `upstream_ca` (None for plain HTTP).

        With `http`, certificates are written to `folder`. Without it, bytes are forwarded unchanged.
        """
        parts = urlsplit(upstream)
        context = ssl.create_default_context(cafile=str(upstream_ca)) if upstream_ca is not None else None
        self._upstream = Upstream(address=parts, context=context)
        self._folder = folder
        self._server_context: ssl.SSLContext | None = None
        self._ca_file = upstream_ca
        if http:
            self._server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self._ca_file = folder / f"faultproxy-{next(_numbers)}.crt"
            self._install_certificate(self._ca_file, forget=True)
        self._scheme = "https" if http else parts.scheme
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="faultproxy", daemon=True)
        self._faults = Faults()
        self._faults.passing.set()
        self._server: asyncio.Server | None = None
        self._port = 0
        self._wires: dict[ClientConnection, asyncio.Task[None]] = {}
        self._rules: list[Rule] = []
        self._requests: list[Request] = []

    def __enter__(self) -> FaultProxy:
        """Start the proxy."""
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Close the proxy."""
        self.close()

    def start(self) -> None:
        """Start listening. `url` is valid afterwards."""
        self._thread.start()
        self._run_in_thread(self._listen())

    def close(self) -> None:
        """Stop the proxy and reset its open connections."""
        if self._thread.is_alive():
            self._run_in_thread(self._shutdown())
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()
        self._loop.close()

    # -------------------------------------------------------------- client settings and request log

    @property
    def url(self) -> str:
        """The URL for clients, constant for the proxy's lifetime."""
        return f"{self._scheme}://127.0.0.1:{self._port}"

    @property
    def ca_file(self) -> Path:
        """The CA bundle that clients must trust."""
        assert self._ca_file is not None, "plain HTTP is passed through: there is no certificate"
        return self._ca_file

    @property
    def requests(self) -> tuple[Request, ...]:
        """The requests whose response has started or will never be sent, oldest first."""
        return tuple(self._requests)

    @property
    def connections(self) -> int:
        """The number of open client connections."""
        return len(self._wires)

    # -------------------------------------------------------------- TCP faults

    def refuse(self) -> None:
        """Refuse new connections and keep the open ones."""
        self._run_in_thread(self._stop_listening())

    def reset(self) -> None:
        """Reset all open connections."""
        self._run_in_thread(self._reset())

    def blackhole(self) -> None:
        """Drop all packets in both directions, without ACK, RST or FIN. New connections time out."""
        self._run_in_thread(self._blackhole())

    def delay(self, seconds: float) -> None:
        """Delay each chunk of a response."""
        self._faults.delay_s = seconds

    def cut(self, after_bytes: int) -> None:
        """Reset each open or new connection after sending it `after_bytes` more bytes (of HTTP or TLS)."""
        self._run_in_thread(self._cut(after_bytes))

    def restore(self) -> None:
        """Clear all TCP-level faults. Blackholed connections resume through retransmission."""
        self._run_in_thread(self._restore())

    # -------------------------------------------------------------- HTTP faults

    def answer(
        self,
        reply: Reply,
        *,
        method: str | None = None,
        path: str = "",
        watch: bool | None = None,
        times: int | None = None,
    ) -> None:
        """Substitute `reply` for requests that match the method, the path substring and the watch flag.

        The rule applies `times` times, or until `clear` if that is None. The oldest matching rule wins.
        """
        assert self._server_context is not None, "only with http=True"
        rule = Rule(reply=reply, method=method, path=path, watch=watch, left=times)
        self._run_in_thread(self._call(lambda: self._rules.append(rule)))

    def clear(self) -> None:
        """Remove all reply rules. Responses in progress are unaffected."""
        self._run_in_thread(self._call(self._rules.clear))

    def change_certificate(self, *, trusted: bool = True, forget: bool = False) -> None:
        """Use a new certificate for new connections. `trusted` adds it to `ca_file`; `forget` drops the old ones."""
        assert self._server_context is not None, "only with http=True"
        path = self.ca_file if trusted else self._folder / "untrusted.crt"
        self._run_in_thread(self._call(lambda: self._install_certificate(path, forget=forget)))

    def _install_certificate(self, ca_file: Path, *, forget: bool) -> None:
        assert self._server_context is not None
        made = make_certificate(self._folder)
        earlier = "" if forget or not ca_file.exists() else ca_file.read_text(encoding="ascii")
        temporary = ca_file.with_suffix(".new")
        temporary.write_text(earlier + made.certificate.read_text(encoding="ascii"), encoding="ascii")
        temporary.replace(ca_file)
        self._server_context.load_cert_chain(made.certificate, made.key)

    # -------------------------------------------------------------- proxy thread

    def _run_in_thread(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(CALL_TIMEOUT_S)

    async def _call(self, work: Callable[[], object]) -> None:
        work()

    async def _listen(self) -> None:
        listener = socket.socket()
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("127.0.0.1", self._port))
        self._port = listener.getsockname()[1]
        self._server = await asyncio.start_server(
            self._serve, sock=listener, ssl=self._server_context, backlog=1024
        )

    async def _stop_listening(self) -> None:
        if self._server is not None:
            await stop_accepting(self._server)
            self._server.close()
            self._server = None
            await asyncio.sleep(0)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        wire = ClientConnection(reader, writer, self._faults)
        self._wires[wire] = task
        if not self._faults.passing.is_set():
            attach_drop_all(wire.socket)  # the connection was already in the accept queue
        try:
            await self._proxy(wire)
        except (OSError, EOFError, h11.ProtocolError) as problem:
            _log.debug("a connection ended: %r", problem)
            wire.abort()
        except asyncio.CancelledError:
            wire.abort()
        finally:
            self._wires.pop(wire, None)
            await wire.close()

    async def _proxy(self, wire: ClientConnection) -> None:
        if self._server_context is not None:
            await HttpRelay(wire, self._upstream, ProxyHooks(choose=self._choose, record=self._record)).run()
            return
        reader, writer = await self._upstream.connect(tls=False)
        try:
            await pass_through(wire, (reader, writer))
        finally:
            writer.transport.abort()

    def _choose(self, request: Request) -> Reply | None:
        return next((rule.reply for rule in self._rules if rule.takes(request)), None)

    def _record(self, request: Request) -> None:
        self._requests.append(request)

    async def _reset(self) -> None:
        tasks = list(self._wires.values())
        for wire, task in list(self._wires.items()):
            wire.abort()
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _blackhole(self) -> None:
        """Start dropping once in-flight data is acknowledged, since retransmissions would show the peer is alive."""
        self._faults.passing.clear()
        end_s = self._loop.time() + ACK_TIMEOUT_S
        while self._has_data_in_flight() and self._loop.time() < end_s:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.005)
        for sock in self._sockets():
            attach_drop_all(sock)

    def _has_data_in_flight(self) -> bool:
        return any(unacknowledged_bytes(wire.socket) for wire in self._wires)

    async def _cut(self, after_bytes: int) -> None:
        self._faults.cut_after_bytes = after_bytes
        for wire in self._wires:
            wire.budget = after_bytes

    async def _restore(self) -> None:
        self._faults.delay_s = 0.0
        self._faults.cut_after_bytes = None
        for wire in self._wires:
            wire.budget = None
        for sock in self._sockets():
            detach_drop_all(sock)
        self._faults.passing.set()
        if self._server is None:
            await self._listen()

    def _sockets(self) -> list[Filterable]:
        listening = () if self._server is None else self._server.sockets
        return [*listening, *(wire.socket for wire in self._wires)]

    async def _shutdown(self) -> None:
        await self._stop_listening()
        self._faults.passing.set()
        await self._reset()
        while pending := asyncio.all_tasks() - {asyncio.current_task()}:  # handshakes in progress
            await asyncio.sleep(0)  # a task that is cancelled before its first step closes nothing
            for task in pending:
                task.cancel()
            await asyncio.wait(pending)
        await asyncio.sleep(0)
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self._loop.shutdown_asyncgens(), 1)

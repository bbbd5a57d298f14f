"""Make one server on the host's loopback reachable from a rig's node.

Two processes forward the bytes through a Unix socket: one listens on 127.0.0.1 in the node, and the other connects to
the server outside. No port is exposed to a network.

    with Relay(rig, 6443):
        ...  # in the node, 127.0.0.1:6443 now reaches the server
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Protocol, Self

from netqos.errors import NetqosError
from netqos.rig.namespaces import NamespaceHandle
from netqos.rig.processes import tool_environment

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]

_CHUNK = 1 << 16
_START_S = 10.0


class Site(Protocol):
    """A rig, or any other object with a node namespace and a folder."""

    @property
    def node(self) -> NamespaceHandle:
        """The namespace from which the server must be reachable."""

    @property
    def folder(self) -> Path:
        """The folder for the relay's socket."""


class Relay:
    """A context manager that exposes a loopback server at the same address and port in the node."""

    def __init__(self, site: Site, port: int) -> None:
        """Relay the server at 127.0.0.1:`port`."""
        self._site = site
        self._tcp = f"127.0.0.1:{port}"
        self._socket = site.folder / f"relay-{port}.sock"
        self._processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        """Start both processes; connections work when this returns."""
        try:
            self._start()
        except BaseException:  # includes Ctrl-C
            self._stop()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop both processes, resetting open connections."""
        self._stop()

    def _start(self) -> None:
        command = [
            sys.executable,
            "-P",
            __file__,
        ]  # -P, or `http.py` beside it would hide the standard library's
        tied = ["setpriv", "--pdeathsig", "KILL", *command]  # outside the rig, where `sweep` cannot find it
        self._processes.append(
            subprocess.Popen([*tied, str(self._socket), self._tcp], env=tool_environment())
        )
        self._wait(self._socket.exists)
        self._site.node.run(["ip", "link", "set", "lo", "up"])
        ready = self._socket.with_suffix(".ready")
        self._processes.append(self._site.node.popen([*command, self._tcp, str(self._socket), str(ready)]))
        self._wait(ready.exists)

    def _stop(self) -> None:
        for process in self._processes:
            process.kill()
            process.wait()

    def _wait(self, check: Callable[[], bool]) -> None:
        end_s = time.monotonic() + _START_S
        while not check():
            if time.monotonic() > end_s or any(process.poll() is not None for process in self._processes):
                raise NetqosError("the relay did not start", subject=self._tcp)
            time.sleep(0.01)


async def serve(listen: str, connect: str, ready: Callable[[], None]) -> None:
    """Forward each connection from `listen` to `connect`. Both are `host:port` or a Unix socket path."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            upstream = await _connect(connect)
        except OSError:
            writer.transport.abort()
            return
        await _join((reader, writer), upstream)

    server = await _listen(listen, handle)
    ready()
    async with server:
        await server.serve_forever()


async def _listen(address: str, handle: Callable[..., Awaitable[None]]) -> asyncio.Server:
    if address.startswith("/"):
        return await asyncio.start_unix_server(handle, address)
    host, _, port = address.rpartition(":")
    return await asyncio.start_server(handle, host, int(port))


async def _connect(address: str) -> Streams:
    if address.startswith("/"):
        return await asyncio.open_unix_connection(address)
    host, _, port = address.rpartition(":")
    return await asyncio.open_connection(host, int(port))


async def _join(streams: Streams, other: Streams) -> None:
    """Copy in both directions until either side closes."""
    copiers = [
        asyncio.ensure_future(_copy(streams[0], other[1])),
        asyncio.ensure_future(_copy(other[0], streams[1])),
    ]
    await asyncio.wait(copiers, return_when=asyncio.FIRST_COMPLETED)
    for copier in copiers:
        copier.cancel()
    for _, writer in (streams, other):
        writer.transport.abort()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(_CHUNK):
            writer.write(data)
            await writer.drain()


if __name__ == "__main__":
    listening = Path(sys.argv[3] if len(sys.argv) > 3 else os.devnull)
    asyncio.run(serve(sys.argv[1], sys.argv[2], listening.touch))

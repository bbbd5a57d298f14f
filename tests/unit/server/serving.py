"""A status server for tests, and raw HTTP clients for it."""

from __future__ import annotations

import asyncio
import json
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from netqos.server.connection import Limits
from netqos.server.socket import UnixListener, serve_status
from tests.unit.status.sample import CLOCK, SampleAgent

SHORT_LIMITS = Limits(head_s=0.3, body_s=0.3, idle_s=0.3, write_s=0.3, linger_s=0.1, handle_s=0.3)
TIMEOUT_S = 20.0


@dataclass(frozen=True)
class Reply:
    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def error(self) -> dict[str, Any]:
        error: dict[str, Any] = self.json["error"]
        assert set(error) == {"code", "message", "hint", "problems"}
        return error


@asynccontextmanager
async def serving(agent: SampleAgent | None = None, limits: Limits | None = None) -> AsyncIterator[Path]:
    """Serve the status API on a temporary socket. pytest's tmp_path can be too long for a socket path."""
    with tempfile.TemporaryDirectory(prefix="netqos-") as folder:
        path = Path(folder) / "s"
        listener = UnixListener(path)
        task = asyncio.create_task(serve_status(listener, agent or SampleAgent(), CLOCK, limits=limits))
        try:
            yield path
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            assert not path.exists()


async def send_raw(path: Path, sent: bytes, *, half_close: bool = False) -> bytes:
    """Send raw bytes and return everything received until the server closes. `half_close` shuts down sending first."""
    reader, writer = await asyncio.open_unix_connection(path)
    try:
        writer.write(sent)
        if half_close:
            writer.write_eof()
        async with asyncio.timeout(TIMEOUT_S):
            return await reader.read()
    finally:
        writer.close()
        await asyncio.gather(writer.wait_closed(), return_exceptions=True)


async def send(
    path: Path, target: str, method: str = "GET", body: bytes | str | None = None, **headers: str
) -> Reply:
    """Send one request on a new connection."""
    data = body.encode() if isinstance(body, str) else body
    lines = [f"{method} {target} HTTP/1.1", "Host: netqos", "Connection: close"]
    lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
    if data is not None:
        lines.append(f"Content-Length: {len(data)}")
    return parse(await send_raw(path, "\r\n".join([*lines, "", ""]).encode() + (data or b"")))


def parse(raw: bytes) -> Reply:
    """Parse a single response that ends at the end of `raw`."""
    head, _, body = raw.partition(b"\r\n\r\n")
    first, *lines = head.decode("latin-1").split("\r\n")
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    if "content-length" in headers:
        assert len(body) in {0, int(headers["content-length"])}
    return Reply(status=int(first.split()[1]), headers=headers, body=body)


async def until(condition: Callable[[], bool]) -> None:
    """Poll a condition for which there is no event."""
    async with asyncio.timeout(TIMEOUT_S):
        while not condition():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.01)

"""Let the API server, which runs outside the node, reach the pods behind a Service.

The server picks an endpoint itself and tunnels to it through this program, as through Konnectivity: HTTP CONNECT
on a Unix socket. Run it in the node's network namespace, with the socket's path as its argument.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
from pathlib import Path

from testbed.cluster.balancer import copy_stream


def apiserver_flags(socket: Path) -> list[str]:
    """Write an egress configuration beside the socket, and return the flags that make kube-apiserver use it."""
    connection = {"proxyProtocol": "HTTPConnect", "transport": {"uds": {"udsName": str(socket)}}}
    configuration = {
        "apiVersion": "apiserver.k8s.io/v1beta1",
        "kind": "EgressSelectorConfiguration",
        "egressSelections": [{"name": "cluster", "connection": connection}],
    }
    file = socket.with_suffix(".json")
    file.write_text(json.dumps(configuration), encoding="utf-8")
    return [f"--egress-selector-config-file={file}", "--enable-aggregator-routing"]


async def _tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
        host, _, port = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode().rpartition(":")
        replies, requests = await asyncio.open_connection(host, int(port))
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(copy_stream(reader, requests), copy_stream(replies, writer))


async def _serve(socket: str) -> None:
    await (await asyncio.start_unix_server(_tunnel, socket)).serve_forever()


if __name__ == "__main__":
    asyncio.run(_serve(sys.argv[1]))

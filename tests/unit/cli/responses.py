"""Raw HTTP responses for a status socket."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable


def sends(data: bytes) -> Callable[[socket.socket], None]:
    def answer(connection: socket.socket) -> None:
        connection.recv(65536)
        connection.sendall(data)

    return answer


def json_answer(body: object, status: str = "200 OK", length: int | None = None) -> bytes:
    text = json.dumps(body).encode()
    return f"HTTP/1.1 {status}\r\nContent-Length: {length or len(text)}\r\n\r\n".encode() + text

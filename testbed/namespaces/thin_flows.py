"""Small requests and responses, such as DNS queries, heartbeats and storage reads."""

import contextlib
import select
import socket
import struct
import time
from typing import NamedTuple

from netqos.rig.probes import Delays
from netqos.rig.processes import Call

_TIME = struct.Struct("d")
_PATIENCE_S = 0.5


class Exchange(NamedTuple):
    kind: int
    request_bytes: int
    response_bytes: int
    gap_s: float


DNS = Exchange(socket.SOCK_DGRAM, 60, 200, 0.01)
HEARTBEAT = Exchange(socket.SOCK_STREAM, 600, 600, 0.04)
STORAGE_READ = Exchange(socket.SOCK_STREAM, 100, 16_000, 0.02)
LARGE_LIST = Exchange(socket.SOCK_STREAM, 600, 1_000_000, 0.2)


@contextlib.contextmanager
def thin_flow(client, server, address, exchange, *, port=0):
    """Connect to `address` in `server`. Yield a function that sends requests for some seconds, in a `Call`."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with contextlib.ExitStack() as stack:
        with server.entered():
            far = stack.enter_context(socket.socket(family, exchange.kind))
        with client.entered():
            near = stack.enter_context(socket.socket(family, exchange.kind))
        far.bind(("" if port else address, port))
        is_stream = exchange.kind == socket.SOCK_STREAM
        if is_stream:
            far.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            far.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"cubic")
            far.listen()
        near.connect((address, far.getsockname()[1]))
        serve, ask = (_serve_stream, _ask_stream) if is_stream else (_serve_datagrams, _ask_datagrams)
        stack.callback(Call(lambda: serve(far, exchange)).kill)

        def start(seconds):
            call = Call(lambda: ask(near, exchange, time.monotonic() + seconds))
            stack.callback(call.kill)
            return call

        yield start


def _serve_stream(listener, exchange):
    connection, _ = listener.accept()
    while connection.recv(exchange.request_bytes, socket.MSG_WAITALL):
        connection.sendall(bytes(exchange.response_bytes))


def _serve_datagrams(server, exchange):
    while True:
        request, client = server.recvfrom(exchange.request_bytes)
        server.sendto(request.ljust(exchange.response_bytes), client)


def _ask_stream(connection, exchange, end_s):
    answered = {}
    while (sent_s := time.monotonic()) < end_s:
        connection.sendall(bytes(exchange.request_bytes))
        assert connection.recv(exchange.response_bytes, socket.MSG_WAITALL)
        answered[sent_s] = time.monotonic() - sent_s
        time.sleep(exchange.gap_s)
    return Delays(seconds=tuple(answered.values()), sent_at_s=tuple(answered))


def _ask_datagrams(client, exchange, end_s):
    answered = {}
    pending = set()

    def receive(timeout_s):
        if not select.select([client], [], [], timeout_s)[0]:
            return False
        (sent_s,) = _TIME.unpack_from(client.recv(exchange.response_bytes))
        answered[sent_s] = time.monotonic() - sent_s
        pending.discard(sent_s)
        return True

    while (now_s := time.monotonic()) < end_s:
        pending.add(now_s)
        client.send(_TIME.pack(now_s).ljust(exchange.request_bytes))
        while (left_s := now_s + exchange.gap_s - time.monotonic()) > 0:
            receive(left_s)
    while pending and receive(_PATIENCE_S):
        pass
    return Delays(
        seconds=tuple(answered.values()), sent_at_s=tuple(answered), lost_at_s=tuple(sorted(pending))
    )

"""Services whose requests arrive at random times, and whose responses are as large as the requests."""

from __future__ import annotations

import random
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from netqos.rig.node import Rig

_MESSAGE_BYTES = 8000
_WIRE_BYTES = _MESSAGE_BYTES + 6 * 66
"""A message takes six segments, each with Ethernet, IP and TCP headers."""


@contextmanager
def serving(rig: Rig, pod_name: str, rate_bps: float) -> Iterator[None]:
    """Exchange `rate_bps` in each direction between a pod and a client on the wire."""
    pod = rig.pod(pod_name)
    with ExitStack() as stack:
        with pod.entered():
            listener = stack.enter_context(socket.create_server((pod.address, 0)))
        stack.callback(pod.fork(_respond, listener).kill)
        stack.callback(rig.wire.fork(_request, listener.getsockname(), rate_bps).kill)
        yield


def _respond(listener: socket.socket) -> None:
    connection, _client = listener.accept()
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while request := connection.recv(_MESSAGE_BYTES, socket.MSG_WAITALL):
        connection.sendall(request)


def _request(endpoint: tuple[str, int], rate_bps: float) -> None:
    requests_per_s = rate_bps / (8 * _WIRE_BYTES)
    with socket.create_connection(endpoint) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        due_s = time.monotonic()
        while True:
            connection.sendall(bytes(_MESSAGE_BYTES))
            connection.recv(_MESSAGE_BYTES, socket.MSG_WAITALL)
            due_s += random.expovariate(requests_per_s)
            time.sleep(max(0, due_s - time.monotonic()))

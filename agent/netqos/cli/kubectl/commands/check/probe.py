"""The traffic of `kubectl netqos check`: one paced TCP flow, measured by the side that receives it.

The pods run this file's source, so that the check works with the image of any release. It must therefore import only
the standard library. Both sides pace what they send and end on their own, whatever the other side does.
"""

from __future__ import annotations

import contextlib
import select
import signal
import socket
import sys
import time

PORT = 9471
OFFERED_BPS = 40_000_000
"""The payload rate. With headers and the largest burst, it stays under 50 Mbit/s in every second."""
WARM_UP_S = 1.0
"""Lets a token bucket spend its burst, and TCP find the rate."""
MEASURE_S = 2.0
TIMEOUT_S = 10.0
GREETING = b"netqos-check/1\n"

_CHUNK = bytes(25_000)
_MAX_BURST_S = 0.1
_SEND_BUFFER_BYTES = 128_000
"""Bounds the data that one retransmission can release into the measurement."""


def listen(host: str, port: int) -> socket.socket:
    """Open the receiver's socket. An empty host means all addresses."""
    if not host and socket.has_dualstack_ipv6():
        return socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True)
    return socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)


def serve(server: socket.socket, seconds: float) -> None:
    """Answer one measurement at a time, for `seconds`."""
    end_s = time.monotonic() + seconds
    while select.select([server], [], [], max(0, end_s - time.monotonic()))[0] and time.monotonic() < end_s:
        with contextlib.suppress(OSError), server.accept()[0] as peer:
            peer.settimeout(TIMEOUT_S)
            peer.sendall(GREETING)
            request = peer.recv(1)
            if request == b"i":
                _send(peer)
            elif request == b"e":
                peer.sendall(b"%d\n" % _receive(peer))
                _drain(peer)


def measure(host: str, port: int, direction: str) -> int:
    """Return this side's `egress` or `ingress` rate in bits per second. Send nothing to another kind of server."""
    with socket.create_connection((host, port), TIMEOUT_S) as peer, peer.makefile("rb", 0) as lines:
        if lines.readline(len(GREETING)) != GREETING:
            raise ConnectionError("this is not a receiver of netqos")
        peer.sendall(direction[:1].encode())
        if direction == "ingress":
            return _receive(peer)
        _send(peer)
        return int(lines.readline(32))


def _send(peer: socket.socket) -> None:
    """Send at the offered rate until the other side replies or closes."""
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
    due_s = time.monotonic()
    end_s = due_s + WARM_UP_S + MEASURE_S + 2
    while (now_s := time.monotonic()) < end_s:
        is_due = due_s <= now_s
        readable, writable, _ = select.select(
            [peer], [peer] if is_due else [], [], 0.1 if is_due else due_s - now_s
        )
        if readable:
            return
        if writable:
            due_s = max(due_s, now_s - _MAX_BURST_S) + 8 * peer.send(_CHUNK) / OFFERED_BPS


def _receive(peer: socket.socket) -> int:
    """Return the rate after the warm-up. Each read empties the socket, so a late read does not distort it."""
    buffer = bytearray(8 << 20)

    def read_for(seconds: float) -> tuple[int, float]:
        received = 0
        end_s = time.monotonic() + seconds
        while True:
            is_over = time.monotonic() >= end_s
            if select.select([peer], [], [], 0 if is_over else 0.05)[0]:
                if not (count := peer.recv_into(buffer)):
                    raise ConnectionError("the other side closed the connection")
                received += count
            if is_over:
                return received, time.monotonic()

    _, start_s = read_for(WARM_UP_S)
    received, end_s = read_for(MEASURE_S)
    return round(8 * received / (end_s - start_s))


def _drain(peer: socket.socket) -> None:
    """Wait for the other side to close. Closing first would reset the connection, and could lose the reply."""
    end_s = time.monotonic() + TIMEOUT_S
    while peer.recv(1 << 20) and time.monotonic() < end_s:
        pass


def main(role: str, *arguments: str) -> None:
    """Run `serve SECONDS`, or `measure HOST PORT`, which prints the egress and ingress rates."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # a container's process 1 has no default handler
    if role == "serve":
        serve(listen("", PORT), float(arguments[0]))
        return
    host, port = arguments
    try:
        rates = [measure(host, int(port), direction) for direction in ("egress", "ingress")]
    except (OSError, ValueError) as problem:
        sys.exit(f"no measurement with {host} port {port}: {problem}")
    sys.stdout.write(f"{rates[0]} {rates[1]}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Generate link events at high rates, to test and benchmark netlink monitors."""

from __future__ import annotations

import itertools
import socket
import struct
import subprocess
import time
from collections.abc import Callable

from netqos.rig.processes import tool_environment

_NEWLINK = 16
_REQUEST = 1
_IFALIAS = 20  # IFLA_IFALIAS: changing it sends a notification and has no other effect
_IFF_UP = 1
_BATCH_S = 0.005
_PAIRS = 5


def storm(device: str, *, seconds: float, rate: float = 1000.0) -> int:
    """Change a link's alias `rate` times a second and return the count. Call it in the link's namespace."""
    return _repeat(device, _alias, seconds=seconds, rate=rate)


def flaps(device: str, *, seconds: float, rate: float = 1000.0) -> int:
    """Toggle a link `rate` times a second, leaving it up, and return the count.

    Each toggle causes several events: for the link, its peer, its addresses and its routes.
    """
    return _repeat(device, _toggle, seconds=seconds, rate=rate)


def _repeat(device: str, message: Callable[[int, int], bytes], *, seconds: float, rate: float) -> int:
    """Send `message(ifindex, sequence number)` at the given rate."""
    index = socket.if_nametoindex(device)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as route:
        route.bind((0, 0))
        start_s = time.monotonic()
        done = 0
        for number in itertools.count():
            due_s = start_s + number * _BATCH_S
            if number * _BATCH_S >= seconds:
                break
            time.sleep(max(0.0, due_s - time.monotonic()))
            while done < (number + 1) * _BATCH_S * rate:
                route.send(message(index, done))
                done += 1
    return done


def churn(*, seconds: float, pairs: float = 30.0) -> int:
    """Create and delete `pairs` routed veth pairs a second with `ip`, like pod churn, and return the count."""
    start_s = time.monotonic()
    done = 0
    while time.monotonic() - start_s < seconds:
        lines = "".join(map(_pair, range(_PAIRS)))
        subprocess.run(["ip", "-batch", "-"], input=lines, text=True, check=True, env=tool_environment())
        done += _PAIRS
        time.sleep(max(0.0, start_s + done / pairs - time.monotonic()))
    return done


def _pair(number: int) -> str:
    name = f"storm{number}"
    return (
        f"link add {name} type veth peer name {name}p\nlink set {name} up\nlink set {name}p up\n"
        f"route add 198.18.200.{number} dev {name}\nlink del {name}\n"
    )


def _alias(index: int, number: int) -> bytes:
    value = f"storm {number}".encode() + b"\0"
    attribute = struct.pack("=HH", 4 + len(value), _IFALIAS) + value + bytes(-len(value) % 4)
    return _message(struct.pack("=BxHiII", 0, 0, index, 0, 0) + attribute)


def _toggle(index: int, number: int) -> bytes:
    return _message(struct.pack("=BxHiII", 0, 0, index, number % 2 * _IFF_UP, _IFF_UP))


def _message(body: bytes) -> bytes:
    return struct.pack("=IHHII", 16 + len(body), _NEWLINK, _REQUEST, 0, 0) + body

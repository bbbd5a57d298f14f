"""Link events by the thousand, for tests and benchmarks of whoever listens to them."""

from __future__ import annotations

import itertools
import socket
import struct
import subprocess
import time
from collections.abc import Callable

from netqos.rig.processes import tool_environment

_NEWLINK, _REQUEST = 16, 1
_IFALIAS = 20  # IFLA_IFALIAS: a change of it is told to everybody and does nothing else
_IFF_UP = 1
_BATCH_S = 0.005
_PAIRS = 5


def storm(device: str, *, seconds: float, rate: float = 1000.0) -> int:
    """Change a link's alias `rate` times a second; how often it was done. Runs in the namespace of the link."""
    return _repeat(device, _alias, seconds=seconds, rate=rate)


def flaps(device: str, *, seconds: float, rate: float = 1000.0) -> int:
    """Switch a link off, or on again, `rate` times a second; how often it was done. It is on in the end.

    Each makes several messages: of the link and its peer, of addresses and of routes.
    """
    return _repeat(device, _switch, seconds=seconds, rate=rate)


def _repeat(device: str, message: Callable[[int, int], bytes], *, seconds: float, rate: float) -> int:
    """Send the message of (link, number) so often."""
    index = socket.if_nametoindex(device)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as route:
        route.bind((0, 0))
        began_s, done = time.monotonic(), 0
        for number in itertools.count():
            due_s = began_s + number * _BATCH_S
            if number * _BATCH_S >= seconds:
                break
            time.sleep(max(0.0, due_s - time.monotonic()))
            while done < (number + 1) * _BATCH_S * rate:
                route.send(message(index, done))
                done += 1
    return done


def churn(*, seconds: float, pairs: float = 30.0) -> int:
    """Make veth pairs with a route each and remove them at once, as pods come and go; how many. Needs `ip`."""
    began_s, done = time.monotonic(), 0
    while time.monotonic() - began_s < seconds:
        lines = "".join(map(_pair, range(_PAIRS)))
        subprocess.run(["ip", "-batch", "-"], input=lines, text=True, check=True, env=tool_environment())
        done += _PAIRS
        time.sleep(max(0.0, began_s + done / pairs - time.monotonic()))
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


def _switch(index: int, number: int) -> bytes:
    return _message(struct.pack("=BxHiII", 0, 0, index, number % 2 * _IFF_UP, _IFF_UP))


def _message(body: bytes) -> bytes:
    return struct.pack("=IHHII", 16 + len(body), _NEWLINK, _REQUEST, 0, 0) + body

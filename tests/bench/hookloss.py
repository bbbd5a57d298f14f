"""`python -m tests.bench.hookloss`: what running pods lose when their devices get a hook (clsact), and when it goes."""

from __future__ import annotations

import asyncio
import socket
import time
from dataclasses import dataclass

from netqos.linux.netlink import NetlinkSocket
from netqos.rig.node import Rig
from netqos.rig.processes import Call
from netqos_tc.kernel import redirect

CASES = ((1, 1000.0), (1, 10_000.0), (10, 1000.0), (30, 200.0))
"""Pods, and packets a second to each."""

TIMES = 15
_GAP_S = 0.15
_PORT = 7300
_SO_RCVBUFFORCE = 33  # include/uapi/asm-generic/socket.h
_LINGER_S = 0.5

Sent = list[float]
Changes = list[tuple[bool, float, float]]
"""Whether hooks were made (or removed), and when that began and ended."""


@dataclass(frozen=True, slots=True)
class Loss:
    """Packets that one device lost in one change: the mean, and the most."""

    mean: float
    most: int


def main() -> None:
    """Print a table; moments are those of one monotonic clock, which all processes share."""
    print(
        "| pods | packets a second to each | lost by a device that gets a hook | at most | loses it | at most |"
    )
    print("|---|---|---|---|---|---|")
    for pods, rate in CASES:
        made, removed = (_losses(*_run(pods, rate), is_made=one) for one in (True, False))
        print(f"| {pods} | {rate:g} | {made.mean:.2f} | {made.most} | {removed.mean:.2f} | {removed.most} |")


def _run(pods: int, rate: float) -> tuple[Sent, list[set[int]], Changes]:
    """When each packet was sent (the same number to every pod), what each pod got, and the changes."""
    names = [f"p{number}" for number in range(pods)]
    seconds = 2 * TIMES * _GAP_S + 1.0
    with Rig(pods=names) as rig:
        takers: list[Call[set[int]]] = [rig.pod(name).fork(_take, seconds + _LINGER_S) for name in names]
        time.sleep(_LINGER_S)
        sender = rig.wire.fork(_send, [rig.addresses(name)[0] for name in names], rate, seconds)
        time.sleep(_GAP_S)
        changes = rig.node.call(_change, [rig.pod(name).link for name in names])
        return sender.result(), [one.result() for one in takers], changes


def _losses(sent: Sent, taken: list[set[int]], changes: Changes, *, is_made: bool) -> Loss:
    """A packet that is missing is put down to the change during which it was sent, or shortly before or after."""
    found = []
    for got in taken:
        missing = [at_s for number, at_s in enumerate(sent) if number not in got]
        for kind, began_s, ended_s in changes:
            if kind is is_made:
                found.append(sum(began_s - 0.005 <= at_s <= ended_s + 0.02 for at_s in missing))
    return Loss(sum(found) / len(found), max(found))


def _change(names: list[str]) -> Changes:
    route, changes = NetlinkSocket.route(), []
    devices = [socket.if_nametoindex(name) for name in names]
    for number in range(2 * TIMES):
        is_made = number % 2 == 0
        request = redirect.make_clsact if is_made else redirect.delete_clsact
        began_s = time.monotonic()
        asyncio.run(route.write([request(one) for one in devices]))
        changes.append((is_made, began_s, time.monotonic()))
        time.sleep(_GAP_S)
    route.close()
    return changes


def _send(addresses: list[str], rate: float, seconds: float) -> Sent:
    sent: Sent = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as out:
        began_s = time.monotonic()
        while (now_s := time.monotonic()) < began_s + seconds:
            while len(sent) <= (now_s - began_s) * rate:
                for address in addresses:
                    out.sendto(len(sent).to_bytes(4, "big"), (address, _PORT))
                sent.append(time.monotonic())
            time.sleep(max(0.0, began_s + len(sent) / rate - time.monotonic()))
    return sent


def _take(seconds: float) -> set[int]:
    got: set[int] = set()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taker:
        taker.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 1 << 24)
        taker.bind(("", _PORT))
        end_s = time.monotonic() + seconds + _LINGER_S
        while (left_s := end_s - time.monotonic()) > 0:
            taker.settimeout(left_s)
            try:
                got.add(int.from_bytes(taker.recv(64), "big"))
            except TimeoutError:
                break
    return got


if __name__ == "__main__":
    main()

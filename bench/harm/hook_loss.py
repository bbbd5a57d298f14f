"""`python -m bench.harm.hook_loss`: the packets that pods lose when a clsact qdisc is added or deleted."""

from __future__ import annotations

import asyncio
import socket
import time
from dataclasses import dataclass

from netqos.linux.netlink import NetlinkSocket
from netqos.linux.traffic_control import tc_requests
from netqos.rig.node import Rig
from netqos.rig.processes import Call
from testbed.checks.buffers import enlarge_receive_buffer

CASES = ((1, 1000.0), (1, 10_000.0), (10, 1000.0), (30, 200.0))
"""(pods, packets per second to each pod)."""

TIMES = 15
_GAP_S = 0.15
_PORT = 7300
_LINGER_S = 0.5

Sent = list[float]
Changes = list[tuple[bool, float, float]]
"""Each change as (clsact was added, start time, end time)."""


@dataclass(frozen=True, slots=True)
class Loss:
    """The mean and maximum number of packets that one device lost in one change."""

    mean: float
    most: int


def main() -> None:
    """Print a table of losses. All processes share one monotonic clock."""
    print("| pods | packets/s per pod | mean loss on clsact add | max | mean loss on delete | max |")
    print("|---|---|---|---|---|---|")
    for pods, rate in CASES:
        added, removed = (_losses(*_run(pods, rate), is_added=is_added) for is_added in (True, False))
        print(
            f"| {pods} | {rate:g} | {added.mean:.2f} | {added.most} | {removed.mean:.2f} | {removed.most} |"
        )


def _run(pods: int, rate: float) -> tuple[Sent, list[set[int]], Changes]:
    """Return each sequence number's send time, the numbers that each pod received, and the changes."""
    names = [f"p{number}" for number in range(pods)]
    seconds = 2 * TIMES * _GAP_S + 1.0
    with Rig(pods=names) as rig:
        receivers: list[Call[set[int]]] = [
            rig.pod(name).fork(_receive, seconds + _LINGER_S) for name in names
        ]
        time.sleep(_LINGER_S)
        sender = rig.wire.fork(_send, [rig.addresses(name)[0] for name in names], rate, seconds)
        time.sleep(_GAP_S)
        changes = rig.node.call(_change, [rig.pod(name).link for name in names])
        return sender.result(), [receiver.result() for receiver in receivers], changes


def _losses(sent: Sent, received_by_pod: list[set[int]], changes: Changes, *, is_added: bool) -> Loss:
    """Attribute each missing packet to the change during or near which it was sent."""
    lost_counts = []
    for received in received_by_pod:
        missing = [at_s for number, at_s in enumerate(sent) if number not in received]
        for kind, start_s, ended_s in changes:
            if kind is is_added:
                lost_counts.append(sum(start_s - 0.005 <= at_s <= ended_s + 0.02 for at_s in missing))
    return Loss(sum(lost_counts) / len(lost_counts), max(lost_counts))


def _change(names: list[str]) -> Changes:
    route = NetlinkSocket.route()
    changes = []
    devices = [socket.if_nametoindex(name) for name in names]
    for number in range(2 * TIMES):
        is_added = number % 2 == 0
        request = tc_requests.make_clsact if is_added else tc_requests.delete_clsact
        start_s = time.monotonic()
        asyncio.run(route.write([request(ifindex) for ifindex in devices]))
        changes.append((is_added, start_s, time.monotonic()))
        time.sleep(_GAP_S)
    route.close()
    return changes


def _send(addresses: list[str], rate: float, seconds: float) -> Sent:
    sent: Sent = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as out:
        start_s = time.monotonic()
        while (now_s := time.monotonic()) < start_s + seconds:
            while len(sent) <= (now_s - start_s) * rate:
                for address in addresses:
                    out.sendto(len(sent).to_bytes(4, "big"), (address, _PORT))
                sent.append(time.monotonic())
            time.sleep(max(0.0, start_s + len(sent) / rate - time.monotonic()))
    return sent


def _receive(seconds: float) -> set[int]:
    received: set[int] = set()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver:
        enlarge_receive_buffer(receiver, 1 << 24)
        receiver.bind(("", _PORT))
        end_s = time.monotonic() + seconds + _LINGER_S
        while (left_s := end_s - time.monotonic()) > 0:
            receiver.settimeout(left_s)
            try:
                received.add(int.from_bytes(receiver.recv(64), "big"))
            except TimeoutError:
                break
    return received


if __name__ == "__main__":
    main()

"""Check what passes a pod's packet rate."""

import contextlib
import socket
import time

from netqos.rig.probes import entered
from testbed.waiting import wait_until

RATE, SENT = 20, 100
RULE = {"matchs": [{"type": "port", "expr": ">=1"}], "actions": [{"action": "bandwidth_max", "value": "50M"}]}


def explain(daemon, pod):
    return daemon.client.get(f"/v1/explain?pod={pod}")


def drops(daemon, pod):
    return sum(counter["drops"] for counter in explain(daemon, pod)["pod"]["counters"])


def delivered(daemon, pod, source, sink, *, family=socket.AF_INET):
    """Send `SENT` datagrams at once, and return how many arrive. Each of the others must count as a drop of `pod`."""
    with entered(source):
        sender = socket.socket(family, socket.SOCK_DGRAM)
    with entered(sink):
        receiver = socket.socket(family, socket.SOCK_DGRAM)
    before, arrived = drops(daemon, pod), []

    def is_accounted_for():
        with contextlib.suppress(BlockingIOError):
            while True:
                arrived.append(receiver.recv(1, socket.MSG_DONTWAIT))
        return len(arrived) + drops(daemon, pod) - before >= SENT

    with sender, receiver:
        receiver.bind((sink.address if family == socket.AF_INET else sink.address6, 0))
        start_s = time.monotonic()
        for _ in range(SENT):
            sender.sendto(b"x", receiver.getsockname())
        sending_s = time.monotonic() - start_s
        wait_until(is_accounted_for)
    return len(arrived), sending_s


def assert_limited(*path, **options):
    """Expect no more than the largest bucket, which is a second's worth with ebpf."""
    arrived, sending_s = delivered(*path, **options)
    assert 10 <= arrived <= RATE * (1 + sending_s) + 2

"""Measure how much of a small UDP flood passes a pod's limit."""

from __future__ import annotations

import time

from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from tests.waiting import wait_until

OFFERED_BPS = 10_000_000
_SAMPLE_BYTES = 500_000


def delivered_bps(rig: Rig, pod: str, *, towards_pod: bool = False) -> float:
    """Return the rate at which the receiver gets half a megabyte of the flood. Load can only lower it."""
    receiver = rig.pod(pod) if towards_pod else rig.wire

    def received_bytes() -> int:
        rows = [line.split() for line in receiver.run(["cat", "/proc/net/dev"]).stdout.splitlines()[2:]]
        return sum(int(row[1]) for row in rows if row[0] != "lo:")

    with Traffic(rig) as traffic:
        datagrams = Datagrams(rate_bps=OFFERED_BPS, payload=1200, segments=1)
        idle = received_bytes()
        traffic.udp(pod, datagrams, towards_pod=towards_pod).start()
        wait_until(lambda: received_bytes() > idle + 100_000, timeout_s=30)
        began_s, before = time.monotonic(), received_bytes()
        wait_until(lambda: received_bytes() > before + _SAMPLE_BYTES, timeout_s=30)
        return (received_bytes() - before) * 8 / (time.monotonic() - began_s)

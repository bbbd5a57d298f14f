"""The default installation beside Cilium, judged by counters that a busy machine cannot upset."""

import time

import pytest

from testbed.pod_networks.catalog import POD_NETWORKS
from testbed.waiting import wait_until
from tests.system.podnetworks.installation import LIMIT_BPS, installed, limited
from tests.system.podnetworks.streams import Streams

CILIUM = POD_NETWORKS["cilium"]
LIMIT_BYTES_PER_S = LIMIT_BPS / 8
QUEUE_BYTES = 160 << 10
"""A low limit's queue of 128 KiB, which passes at once without fq, and the packets under way."""


@pytest.mark.kernel(*CILIUM.features)
def test_limits_hold_towards_the_outside_and_through_the_overlay():
    with CILIUM.node(["outside", "overlay"]) as node:
        peers = {"outside": node.peers[0], "overlay": node.peers[-1]}
        with installed(node.rig, workloads=[limited(node.rig, name) for name in peers]) as daemon:
            assert daemon.start()["backend_reason"].startswith("ebpf")
            started_s = time.monotonic()
            with Streams(node.rig, peers) as streams:
                wait_until(lambda: min(streams.counters().values()) >= 4 * LIMIT_BYTES_PER_S)
                received = streams.counters()
                allowed_bytes = (time.monotonic() - started_s) * LIMIT_BYTES_PER_S + QUEUE_BYTES
                assert max(received.values()) <= allowed_bytes, received
                wait_until(lambda: daemon.verdicts(peers) == {"verified"})
                assert daemon.enforcers(peers) == {("ebpf",)}

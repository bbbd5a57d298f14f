"""A pod's counters neither fall nor count twice while its kernel objects are replaced."""

import socket
import time

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import document, running
from netqos.rig.node import Rig
from netqos.server.cache import MAX_AGE_S
from testbed.setups.metrics import LISTEN, scrape_samples
from testbed.waiting import eventually

pytestmark = pytest.mark.kernel("htb", "nft", "ifb")

OVERRIDE = "/v1/overrides/workload:web"
SENT, DROPPED = "netqos_pod_sent_packets_total", "netqos_pod_dropped_packets_total"


def scrape(rig):
    samples = scrape_samples(rig, "tx")
    return {sample.name: sample.value for sample in samples if sample.name.startswith("netqos_pod_")}


def overload(rig):
    with rig.pod("web").entered(), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.setsockopt(socket.SOL_SOCKET, 32, 16 << 20)  # SO_SNDBUFFORCE, so that the queue fills
        for _ in range(3000):
            sender.sendto(bytes(1400), (rig.wire.address, 9))


def test_counters_survive_a_limit_and_a_rebuilt_tree():
    extra = {"node": {"bandwidth": {"tx": "20M", "rx": "20M"}}, "metrics": {"listen": LISTEN}}
    with Rig(pods=("web",)) as rig, running(rig, document(rig, {"web": Level.L2}, **extra)) as daemon:

        def after(*request):
            daemon.client.request(*request)
            time.sleep(MAX_AGE_S)
            assert eventually(lambda: scrape(rig).get("netqos_pod_backlog_bytes") == 0)
            return scrape(rig)

        overload(rig)
        first = after("POST", "/v1/reconcile")
        limited = after("PUT", OVERRIDE, {"egress": "10M", "ttl": "1m"})
        unlimited = after("DELETE", OVERRIDE)
        rig.node.run(["tc", "qdisc", "del", "dev", rig.uplink, "root"])
        rebuilt = after("POST", "/v1/reconcile")
    assert "netqos_pod_limit_bits_per_second" in limited.keys() - unlimited.keys()
    assert first[DROPPED] == limited[DROPPED] == unlimited[DROPPED] == rebuilt[DROPPED] > 0
    assert 0 < first[SENT] <= limited[SENT] <= unlimited[SENT] <= rebuilt[SENT]

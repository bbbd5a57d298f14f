"""The figures from which `kubectl netqos` shows the levels at work, on both kernel backends."""

import socket

import pytest

from netqos.cli.kubectl.commands.check.probe import MEASURE_S
from netqos.cli.kubectl.commands.check.verdicts import judge_level
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import workload
from netqos.rig.traffic import Datagrams, UdpFlood
from testbed.waiting import wait_until
from tests.system.edgenode import M, datapaths, edge_node

SENT_BYTES = 20_000


@pytest.fixture(scope="module", params=datapaths("tc", "ebpf-police"))
def daemon(request):
    with edge_node(request.param, pods=("web",), host_pods=()) as daemon:
        daemon.set_workloads([workload(daemon.rig, "web", Level.L1)], bandwidth={"tx": "10G", "rx": "10G"})
        daemon.start()
        yield daemon


@pytest.mark.parametrize("level", ["L0", "L2"])
def test_traffic_is_counted_in_the_level_to_which_a_pod_has_moved(daemon, level):
    def explain():
        # A policer enforces no guarantee, but counts like fq, which not every kernel has.
        return {**daemon.client.get("/v1/explain/workload:web"), "enforcement": []}

    def verdict(after):
        return judge_level(before, after, direction=Direction.TX, rate_bps=8 * SENT_BYTES / MEASURE_S)[0]

    daemon.client.put("/v1/overrides/workload:web", {"level": level.lower(), "ttl": "1h"})
    wait_until(lambda: {counter["level"] for counter in explain()["pod"]["counters"]} == {level})
    before = explain()
    assert verdict(explain()) == "not counted"
    with daemon.rig.pod("web").entered(), socket.socket(type=socket.SOCK_DGRAM) as sender:
        for _ in range(SENT_BYTES // 1000):
            sender.sendto(bytes(1000), (daemon.rig.wire.address, 9))
    wait_until(lambda: verdict(explain()) == "counted")
    after = explain()
    assert verdict({**after, "pod": {**after["pod"], "level": "L1"}}) == "not counted"


def test_the_hosts_unshaped_ingress_is_shown_also_far_below_the_total(daemon):
    def host_bps():
        return daemon.client.get("/v1/status")["directions"]["rx"]["host_bps"]

    flood = UdpFlood(daemon.rig.wire, (daemon.rig.node.address, 9), Datagrams(rate_bps=3 * M, segments=1))
    flood.start()
    try:
        wait_until(lambda: host_bps() == pytest.approx(3 * M, rel=0.1))
    finally:
        flood.stop()
    wait_until(lambda: host_bps() == 0)

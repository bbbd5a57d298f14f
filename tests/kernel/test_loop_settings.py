"""A change of the loop's settings applies at once, although the desired state is the same."""

from __future__ import annotations

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import document, running
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from netqos.testing.states import M
from testbed.waiting import eventually

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket")

PODS = {"web": Level.L0}


@pytest.mark.serial
def test_a_shorter_interval_does_not_wait_for_the_longer_to_end() -> None:
    slow = {"interval": "10s", "contendedInterval": "10s"}
    with Rig(pods=tuple(PODS)) as rig, running(rig, document(rig, PODS, loop=slow)) as daemon:
        daemon.configure(document(rig, PODS))
        assert eventually(lambda: daemon.client.get("/v1/status")["loop"]["ticks"] > 10, 7.0)


def test_lower_thresholds_begin_contention_under_the_same_traffic() -> None:
    low = {"enter": "3%", "enterBacklogged": "2%", "leave": "1%"}
    with Rig(pods=tuple(PODS)) as rig, running(rig, document(rig, PODS)) as daemon, Traffic(rig) as traffic:
        traffic.udp("web", Datagrams(rate_bps=10 * M, segments=1)).start()
        daemon.configure(document(rig, PODS, loop=low))
        assert eventually(lambda: daemon.client.get("/v1/status")["directions"]["tx"]["contention"])

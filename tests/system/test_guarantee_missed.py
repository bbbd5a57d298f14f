"""A level that is starved on the node shows in status, although the control loop cannot see its queue."""

from __future__ import annotations

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import document, running
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, UdpFlood
from testbed.waiting import eventually

pytestmark = [pytest.mark.kernel("htb", "nft")]

THROTTLE = "tc class change dev up0 parent 4e51:1 classid 4e51:12 htb rate 1mbit ceil 1mbit"


def test_a_level_that_another_process_keeps_throttling_is_reported():
    with Rig(pods=("batch",)) as rig, running(rig, document(rig, {"batch": Level.L2})) as daemon:

        def is_reported():
            rig.node.run(THROTTLE.split())
            findings = daemon.client.get("/v1/status")["findings"]
            return [one["subject"] for one in findings if one["code"] == "guarantee-missed"] == ["egress L2"]

        flood = UdpFlood(rig.pods["batch"], (rig.wire.address, 9), Datagrams(rate_bps=10_000_000, segments=1))
        flood.start()
        assert eventually(is_reported, 150, pause_s=0.1)
        flood.stop()
        assert any(one["unenforced"] for one in daemon.client.get("/v1/rates")["points"])

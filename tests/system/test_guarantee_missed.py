"""A level that is starved on the node shows in status, although the control loop cannot see its queue."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import document, running, workload
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, UdpFlood
from netqos_ebpf.kernel.datapath import Datapath
from testbed.waiting import eventually

pytestmark = [pytest.mark.kernel("htb", "nft")]

THROTTLE = "tc class change dev up0 parent 4e51:1 classid 4e51:12 htb rate 1mbit ceil 1mbit"


def test_a_level_that_another_process_keeps_throttling_is_reported():
    with Rig(pods=("batch",)) as rig, running(rig, document(rig, {"batch": Level.L2})) as daemon:

        def is_reported():
            rig.node.run(THROTTLE.split())
            findings = daemon.client.get("/v1/status")["findings"]
            return [finding["subject"] for finding in findings if finding["code"] == "guarantee-missed"] == [
                "egress L2"
            ]

        flood = UdpFlood(rig.pods["batch"], (rig.wire.address, 9), Datagrams(rate_bps=10_000_000, segments=1))
        flood.start()
        assert eventually(is_reported, 150, pause_s=0.1)
        flood.stop()
        assert any(point["unenforced"] for point in daemon.client.get("/v1/rates")["points"])


@pytest.mark.kernel("bpf", "fq")
def test_ebpf_reports_a_throttled_level_but_no_pod_at_its_own_limit():
    with backend_sections("ebpf") as sections, Rig(pods=("limited", "batch")) as rig:
        workloads = [
            workload(rig, "limited", Level.L1, limits={"egress": "1M"}),
            workload(rig, "batch", Level.L2),
        ]
        pins = Path(sections["backendOptions"]["ebpf"]["pinPath"])
        with (
            running(rig, document(rig, {}, workloads=workloads, **sections)) as daemon,
            Datapath.existing(pins) as datapath,
        ):
            policy = datapath.policies()[0, Direction.TX]
            slow = replace(policy.levels.l2, guarantee_bps=500_000, ceiling_bps=500_000)
            throttled = replace(policy, levels=replace(policy.levels, l2=slow))
            reported = set()

            def is_reported():
                datapath.set_policy(0, Direction.TX, throttled)
                findings = daemon.client.get("/v1/status")["findings"]
                reported.update(
                    finding["subject"] for finding in findings if finding["code"] == "guarantee-missed"
                )
                return bool(reported)

            for pod in rig.pods.values():
                UdpFlood(pod, (rig.wire.address, 9), Datagrams(rate_bps=3_000_000, segments=1)).start()
            assert eventually(is_reported, 120, pause_s=0.5)
            assert reported == {"egress L2"}
            assert any(leaf["drops"] for leaf in daemon.client.get("/v1/pods/workload:limited")["counters"])

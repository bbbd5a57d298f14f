"""An upgrade that begins to shape the host's ingress interrupts no connection of the host."""

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import workload
from netqos.rig.meter import Meter, Source
from netqos.rig.session import Session
from netqos.rig.traffic import Traffic
from testbed.rates import assert_rates, at_least
from testbed.waiting import wait_until_applied
from tests.compat.release import LATEST
from tests.losses import assert_no_loss
from tests.system.edgenode import M, datapaths, edge_node, tcp_limit

pytestmark = [
    pytest.mark.kernel("veth", "tbf", "nft", "cgroup", "tool:iperf3"),
    pytest.mark.serial,
    pytest.mark.extended,
]

DOWNLOAD_BPS, LIMIT_BPS = 8 * M, 2 * M
UNLIMITED = ("host", "critical", "online")


@pytest.mark.parametrize("datapath", datapaths("tc", "ebpf-police"))
@pytest.mark.real_clock
def test_the_hosts_connections_survive_and_come_under_their_limit(datapath, tmp_path, require_kernel):
    if datapath != "tc":
        require_kernel(LATEST.ebpf_feature)
    with edge_node(datapath, pods=("web",), host_pods=("host", "online", "job")) as daemon:
        rig = daemon.rig
        workloads = [
            workload(rig, "web", Level.L1),
            workload(rig, "online", Level.L0),
            workload(rig, "job", Level.L2, limits={"ingress": f"{LIMIT_BPS // M}M"}),
        ]
        daemon.set_workloads(workloads)
        daemon.start(env=LATEST.unpack(tmp_path))
        wait_until_applied(daemon)
        with Traffic(rig) as traffic, Session(rig.place("host"), rig.wire):
            flows = {name: traffic.download(name) for name in (*UNLIMITED, "job")}
            with Meter(
                rig.node, {name: Source(source_port=flow.port) for name, flow in flows.items()}
            ) as meter:
                for flow in flows.values():
                    flow.start(rate_bps=DOWNLOAD_BPS)
                with assert_no_loss(rig.node, rig.wire):
                    assert daemon.stop() == 0
                    daemon.set_workloads(workloads, hostIngress="l1")
                    daemon.start()
                    wait_until_applied(daemon)
                expected = dict.fromkeys(UNLIMITED, at_least(DOWNLOAD_BPS / 2))
                expected["job"] = tcp_limit(daemon.client, LIMIT_BPS)
                assert_rates(meter, expected, within_s=10, settle_s=0, windows=1, window_s=1)
            for flow in flows.values():
                flow.check()

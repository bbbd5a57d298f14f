"""Upgrade a default installation of 0.2.0 under traffic, and take the documented way back."""

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import workload
from netqos.rig.session import Session
from testbed.environment import ROOT
from testbed.podnetworks.catalog import POD_NETWORKS
from testbed.rates import at_least
from testbed.waiting import wait_until
from tests.compat.release import BEFORE_AUTO
from tests.losses import assert_no_loss
from tests.system.podnetworks.installation import LIMIT_BPS, capabilities_in, installed, limited
from tests.system.podnetworks.streams import Streams

pytestmark = [pytest.mark.serial, pytest.mark.kernel("veth", "bpf", "htb", "ifb", "nft-fib", "vxlan")]


@pytest.fixture
def start_released(tmp_path):
    environment = BEFORE_AUTO.unpack(tmp_path)

    def start(daemon, *more_capabilities):
        daemon.capabilities = capabilities_in(tmp_path) | set(more_capabilities)
        daemon.start(env=environment)
        wait_until(lambda: daemon.runs("tc"))
        assert "backend_reason" not in daemon.status()
        wait_until(lambda: all(found["severity"] != "error" for found in daemon.problems().values()))

    return start


def upgrade(daemon, backend):
    assert daemon.stop() == 0
    daemon.capabilities = capabilities_in(ROOT)
    daemon.start()
    wait_until(lambda: daemon.runs(backend))


def qdiscs(rig):
    return rig.node.run(["tc", "qdisc", "show"]).stdout


def test_a_node_that_stays_on_tc_loses_no_packet(start_released):
    with POD_NETWORKS["routed"].node(["web", "quiet"]) as node:
        rig = node.rig
        with installed(rig, workloads=[limited(rig, "web"), workload(rig, "quiet", Level.L0)]) as daemon:
            start_released(daemon)
            with Streams(rig, {"web": node.peers[0]}) as streams, assert_no_loss(rig.pod("quiet"), rig.wire):
                upgrade(daemon, "tc")
                assert not (daemon.bpffs / "netqos").exists()
                streams.assert_limited()
                assert daemon.stop() == 0
                start_released(daemon)
                streams.assert_limited()


@pytest.mark.parametrize("way_back", ["switch first", "keep the rights"])
def test_a_node_beside_cilium_switches_and_keeps_its_connections(start_released, way_back):
    with POD_NETWORKS["cilium"].node(["web", "quiet"]) as node:
        rig = node.rig
        workloads = [limited(rig, "web"), workload(rig, "quiet", Level.L0)]
        with installed(rig, workloads=workloads) as daemon:
            start_released(daemon)
            with Streams(rig, {"web": node.peers[-1]}) as streams, Session(rig.pod("quiet"), rig.wire):
                streams.assert_each(at_least(2 * LIMIT_BPS), within_s=0)
                upgrade(daemon, "ebpf")
                assert "htb" not in qdiscs(rig)
                assert "netqos" not in rig.node.run(["nft", "list", "tables"]).stdout
                streams.assert_limited()

                if way_back == "switch first":
                    daemon.configure({"workloads": workloads, "backends": ["tc"]})
                    wait_until(lambda: daemon.runs("tc"))
                assert daemon.stop() == 0
                start_released(daemon, *["PERFMON"] * (way_back == "keep the rights"))
                assert list(daemon.bpffs.glob("netqos/**/*")) == []
                assert "htb 4e51:" in qdiscs(rig)
                streams.assert_each(at_least(2 * LIMIT_BPS), within_s=0)

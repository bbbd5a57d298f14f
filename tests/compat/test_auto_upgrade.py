"""Upgrade default installations under traffic where the backend or its qdiscs change, and take the way back."""

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import workload
from netqos.rig.networks import NETWORKS, Network
from netqos.rig.node import Rig
from netqos.rig.session import Session
from testbed.environment import ROOT
from testbed.pod_networks.catalog import POD_NETWORKS, outside
from testbed.rates import about, assert_rates, at_least
from testbed.waiting import wait_until, wait_until_applied
from tests.compat.release import BEFORE_AUTO, BEFORE_FAST_UPLINKS, RELEASES
from tests.losses import assert_no_loss
from tests.system.podnetworks.installation import LIMIT_BPS, capabilities_in, installed, limited
from tests.system.podnetworks.streams import Streams

pytestmark = [
    pytest.mark.extended,
    pytest.mark.serial,
    pytest.mark.kernel("veth", "bpf", "htb", "ifb", "nft-fib", "vxlan"),
]

V030 = RELEASES[3]


@pytest.fixture
def start_released(tmp_path):
    environment = BEFORE_AUTO.unpack(tmp_path)

    def start(daemon, *more_capabilities):
        daemon.capabilities = capabilities_in(tmp_path) | set(more_capabilities)
        daemon.start(env=environment)
        wait_until(lambda: daemon.runs("tc"))
        assert "backend_reason" not in daemon.status()
        wait_until(lambda: all(finding["severity"] != "error" for finding in daemon.problems().values()))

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


def test_a_fast_node_keeps_the_tc_with_which_a_release_enforced_before_it_observed(tmp_path):
    node = {"name": "rig", "bandwidth": {"tx": "10G", "rx": "10G"}}
    with Rig(["web"], network=Network(uplink_queues=4)) as rig, installed(rig, node=node) as daemon:
        daemon.start(env=BEFORE_FAST_UPLINKS.unpack(tmp_path))
        assert daemon.runs("tc")
        daemon.configure({"node": node | {"mode": "observe"}})
        wait_until(lambda: "tc" not in (daemon.paths.state / "backends-used.json").read_text())
        assert daemon.stop() == 0
        daemon.configure({"node": node})
        assert daemon.start()["backend_reason"] == "tc, because the node has enforced with it before"


@pytest.mark.parametrize("way_back", ["switch first", "keep the rights"])
def test_a_node_beside_cilium_switches_and_keeps_its_connections(start_released, way_back, require_kernel):
    if way_back == "keep the rights":
        require_kernel(BEFORE_AUTO.ebpf_feature)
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


@pytest.fixture
def v030(tmp_path):
    """The environment in which a daemon runs 0.3.0."""
    return V030.unpack(tmp_path)


def test_a_node_in_calicos_ebpf_mode_switches_and_keeps_its_connections(v030, require_kernel):
    with POD_NETWORKS["calico-ebpf"].node(["web", "quiet"]) as node:
        rig = node.rig
        with installed(rig, workloads=[limited(rig, "web"), workload(rig, "quiet", Level.L0)]) as daemon:
            daemon.start(env=v030)
            wait_until_applied(daemon)
            with Streams(rig, {"web": node.peers[0]}) as streams, Session(rig.pod("quiet"), rig.wire):
                assert daemon.runs("tc")
                streams.assert_each(at_least(2 * LIMIT_BPS), within_s=0)
                upgrade(daemon, "ebpf")
                assert "htb" not in qdiscs(rig)
                assert_rates(
                    streams.counters, {"web egress": about(LIMIT_BPS)}, within_s=15, windows=1, window_s=1
                )
                assert daemon.stop() == 0
                require_kernel(V030.ebpf_feature)  # 0.3.0 removes only a backend that it can run
                daemon.start(env=v030)
                wait_until(lambda: daemon.runs("tc"))


@pytest.mark.emulable
@pytest.mark.kernel("bond", "fq")
@pytest.mark.needs_qemu  # newer kernels refuse the programs of 0.3.0
def test_fq_moves_from_a_bond_to_its_members_and_back(v030, require_kernel):
    require_kernel(V030.ebpf_feature)

    def with_fq():
        return {line.split()[4] for line in qdiscs(rig).splitlines() if line.startswith("qdisc fq ")}

    with Rig(["web", "quiet"], network=NETWORKS["bond"]) as rig:
        workloads = [limited(rig, "web"), workload(rig, "quiet", Level.L0)]
        with installed(rig, workloads=workloads, backends=["ebpf"]) as daemon:
            daemon.start(env=v030)
            wait_until_applied(daemon)
            with Streams(rig, {"web": outside(rig)[0]}) as streams, Session(rig.pod("quiet"), rig.wire):
                assert with_fq() == {"up0"}
                upgrade(daemon, "ebpf")
                assert with_fq() == {"up0a", "up0b", rig.pod("web").link}
                streams.assert_limited()
                assert daemon.stop() == 0
                daemon.start(env=v030)
                wait_until(lambda: with_fq() == {"up0"})
                streams.assert_limited()

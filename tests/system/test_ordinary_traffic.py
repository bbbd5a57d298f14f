"""A total is charged the bytes that cross its uplink, once, and the node's own small flows survive its large ones.

The tests of a backend share one daemon, because a start is expensive in the emulator.
"""

import re
import socket

import pytest

from netqos.engine.control.host_traffic import MAX_HOLD_S
from netqos.model.levels import Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import workload
from netqos.rig.networks import FAMILIES, NODE, OUTSIDE, WIRE, Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, UdpFlood
from netqos_tc.diagnostics.checks import POLL_S
from testbed.namespaces.eks_node import backend_codes
from testbed.namespaces.line import limit_line
from testbed.namespaces.ordinary_node import (
    NODE_PORT,
    OVERLAY_NODE_PORT,
    add_node_ports,
    add_private_nic,
    private_address,
    running_agent,
)
from testbed.namespaces.thin_flows import DNS, thin_flow
from testbed.rates import GSO_BYTES, about, assert_rates, at_least
from testbed.waiting import pause, wait_until
from tests.system.edgenode import M, datapaths

pytestmark = [pytest.mark.kernel("veth", "tbf", "nft", "vxlan"), pytest.mark.serial]

TOTAL_BPS, L0_BPS, PRIVATE_BPS, LIMIT_BPS = 20 * M, 8 * M, 50 * M, 10 * M
EGRESS_BPS = 50 * M
RESERVE_RELEASED_S = 1 + 2 * MAX_HOLD_S
"""A host's download is unshaped at first. The reserve for it goes in two steps, slowly after earlier tests' traffic."""
both_families = pytest.mark.parametrize("family", FAMILIES)


def on(*names):
    return pytest.mark.parametrize("daemon", datapaths(*names), indirect=True, scope="module")


@pytest.fixture(scope="module")
def daemon(request):
    with Rig(("web", "db", "free", "limited", "jumbo"), network=Network(overlay=True)) as rig:
        add_private_nic(rig, ("free", "limited"), jumbo_pods=("jumbo",))
        add_node_ports(rig)
        limit_line(rig.wire, "wire0", int(1.1 * TOTAL_BPS))
        limit_line(rig.wire, "wire1", PRIVATE_BPS)
        workloads = [
            workload(rig, "web", Level.L0),
            *(workload(rig, name, Level.L1) for name in ("db", "free")),
            *(workload(rig, name, Level.L1, limits={"ingress": LIMIT_BPS}) for name in ("limited", "jumbo")),
        ]
        with running_agent(
            rig, request.param, workloads, tx_bps=EGRESS_BPS, rx_bps=TOTAL_BPS, host_ingress="l1"
        ) as daemon:
            yield daemon


def assert_flows(flows, expected):
    flows.start()
    assert_rates(flows.received, expected, within_s=RESERVE_RELEASED_S, settle_s=0, windows=2, window_s=1)


def near(bps):
    return about(bps, burst_bytes=GSO_BYTES)


def download(flows, rig, client, address, *, streams=1):
    return flows.open(client, rig.wire, address, streams=streams, is_download=True)


@on("tc")
def test_a_private_nic_is_not_charged_to_the_total(daemon):
    rig = daemon.rig
    with BulkFlows() as flows:
        private = tuple(download(flows, rig, rig.pod("free"), private_address(family)) for family in FAMILIES)
        public = download(flows, rig, rig.pod("db"), rig.wire.address)
        assert_flows(flows, {private: near(PRIVATE_BPS), public: near(TOTAL_BPS)})


@both_families
@on("tc", "ebpf")
def test_ingress_limits_hold_on_a_private_nic_with_any_mtu_and_leave_the_total_to_others(daemon, family):
    rig = daemon.rig
    with BulkFlows() as flows:
        ports = [
            download(flows, rig, rig.pod(name), private_address(family)) for name in ("limited", "jumbo")
        ]
        public = download(flows, rig, rig.pod("db"), rig.wire.address)
        assert_flows(flows, {**dict.fromkeys(ports, near(LIMIT_BPS)), public: near(TOTAL_BPS)})
    counters = daemon.client.get("/v1/explain/workload:limited")["pod"]["counters"]
    assert sum(leaf["sent_bytes"] for leaf in counters) > LIMIT_BPS / 8


@on("tc")
@pytest.mark.kernel("bbr")
def test_bbr_reaches_a_limit_with_jumbo_frames(daemon):
    rig = daemon.rig
    with BulkFlows(congestion="bbr") as flows:
        assert_flows(flows, {download(flows, rig, rig.pod("jumbo"), private_address(4)): near(LIMIT_BPS)})


@pytest.mark.parametrize(
    ("family", "port", "is_download"),
    [(4, NODE_PORT, False), (6, NODE_PORT, True), (4, OVERLAY_NODE_PORT, True)],
)
@on("tc", "ebpf")
def test_tcp_that_a_node_port_forwards_counts_in_l1(daemon, family, port, is_download):
    """L1 gets its guarantee of 30%, which a second charge would halve, and L0 the rest."""
    rig = daemon.rig
    with BulkFlows() as flows:
        flows.open(
            rig.wire, rig.remote, WIRE.host(NODE, family), port=port, streams=8, is_download=is_download
        )
        web = download(flows, rig, rig.pod("web"), rig.wire.address)
        assert_flows(flows, {web: at_least(L0_BPS), port: at_least(0.2 * TOTAL_BPS)})


@on("tc")
def test_forwarded_tcp_does_not_look_like_a_bypass(daemon):
    rig = daemon.rig
    with BulkFlows() as flows:
        flows.open(rig.wire, rig.remote, rig.node.address, port=OVERLAY_NODE_PORT, streams=2)
        flows.start()
        pause(5 * POLL_S)
        assert backend_codes(daemon.client.get("/v1/status")).isdisjoint(
            {"unclassed-past-the-stack", "counters-disagree"}
        )


@on("tc", "ebpf")
def test_forwarded_udp_that_takes_a_guarantee_is_reported_and_costs_no_later_download(daemon):
    rig = daemon.rig
    flood = UdpFlood(rig.wire, (rig.node.address6, NODE_PORT), Datagrams(rate_bps=17 * M, segments=1))
    with rig.remote.entered():
        sink = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)

    def findings():
        return {
            (finding["code"], finding["subject"]) for finding in daemon.client.get("/v1/status")["findings"]
        }

    with sink, BulkFlows() as flows:
        sink.bind(("", NODE_PORT))
        download(flows, rig, rig.pod("web"), rig.wire.address, streams=2)
        flows.start()
        pause(7)  # the monitor takes L0's demand from the six seconds before the flood
        flood.start()
        try:
            wait_until(lambda: ("host-downloads-unshaped", "ingress L0") in findings())
        finally:
            flood.stop()
    # The starved download has looked like a service, for which headroom is taken.
    with BulkFlows() as flows:
        later = download(flows, rig, rig.pod("db"), rig.wire.address, streams=8)
        flows.start()
        pause(10)
        assert_rates(flows.received, {later: near(TOTAL_BPS)}, settle_s=0, windows=2, window_s=1)


@both_families
@on("tc", "ebpf-police")
def test_the_hosts_uploads_cost_it_no_dns_query(daemon, family):
    rig, address = daemon.rig, WIRE.host(OUTSIDE, family)
    with thin_flow(rig.node, rig.wire, address, DNS) as ask, BulkFlows() as flows:
        flows.open(rig.node, rig.wire, address, streams=32)
        flows.start()
        wait_until(lambda: sum(flows.received().values()) > EGRESS_BPS / 4)
        assert ask(1.5).result().lost == 0


@on("tc")
def test_ip_in_ip_is_no_thin_flow(daemon):
    """Each inner length would count as a flow of its own."""
    rig = daemon.rig

    def bulk_packets():
        shown = rig.node.run(["tc", "-s", "class", "show", "dev", rig.uplink, "classid", "4e51:10f"]).stdout
        return int(re.search(r"(\d+) pkt", shown)[1])

    before = bulk_packets()
    with rig.node.entered(), socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_IPIP) as sender:
        for length in range(100, 200):
            sender.sendto(bytes([0x45, 0, 0, length]).ljust(length), (rig.wire.address, 0))
    wait_until(lambda: bulk_packets() >= before + 100)


@on("tc")
def test_the_hosts_downloads_have_the_weight_of_four_pods(daemon):
    """Their ACKs are thin flows, so this also needs the edge table to learn from that leaf."""
    rig = daemon.rig
    with BulkFlows() as flows:
        host = tuple(
            download(flows, rig, rig.node, WIRE.host(OUTSIDE, family), streams=2) for family in FAMILIES
        )
        pod = download(flows, rig, rig.pod("db"), rig.wire.address, streams=4)
        assert_flows(flows, {host: near(0.8 * TOTAL_BPS), pod: near(0.2 * TOTAL_BPS)})

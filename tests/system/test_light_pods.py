"""A service beside greedy and bursting pods of its own level, with ebpf and fq."""

import socket

import pytest

from netqos.model.levels import Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.ordinary_node import running_agent
from testbed.namespaces.thin_flows import HEARTBEAT, Exchange, thin_flow
from testbed.rates import GSO_BYTES, assert_rates, at_least
from testbed.waiting import pause
from tests.system.edgenode import NEEDS, M

pytestmark = [NEEDS["ebpf"], pytest.mark.kernel("veth", "tbf"), pytest.mark.serial]

LINE_BPS, TOTAL_BPS = 100 * M, 98 * M
MESSAGE_BYTES = 128 << 10
LARGE_RESPONSE = Exchange(socket.SOCK_STREAM, 100, MESSAGE_BYTES, 0.1)
BURSTING = [f"p{number}" for number in range(50)]
LEVELS = {"batch": Level.L2} | dict.fromkeys(("service", "greedy", *BURSTING), Level.L1)


@pytest.fixture(scope="module")
def rig():
    with Rig(tuple(LEVELS), network=Network(hop=True)) as rig:
        add_line(rig, LINE_BPS)
        workloads = [workload(rig, name, level) for name, level in LEVELS.items()]
        with running_agent(rig, "ebpf", workloads, tx_bps=TOTAL_BPS, rx_bps=TOTAL_BPS):
            yield rig


def upload(flows, rig, pod, streams=1):
    return flows.open(rig.pod(pod), rig.wire, rig.wire.address, streams=streams)


def assert_p90_below(rig, exchange, seconds):
    service = rig.pod("service")
    with thin_flow(rig.wire, service, service.address, exchange) as ask:
        assert ask(4).result().percentile_s(90) < seconds


def test_a_response_of_128_kib_does_not_wait_behind_a_greedy_pod(rig):
    """The response itself takes 11 ms on the line, and the greedy pod queues 60 ms."""
    with BulkFlows() as flows:
        upload(flows, rig, "greedy", streams=8)
        flows.start()
        pause(1)
        assert_p90_below(rig, LARGE_RESPONSE, 0.03)


def test_fifty_pods_that_burst_at_once_take_no_guarantee_and_delay_no_small_packets(rig):
    with BulkFlows() as steady, BulkFlows() as bursts:
        batch = upload(steady, rig, "batch")
        upload(steady, rig, "greedy")
        ports = [upload(bursts, rig, pod) for pod in BURSTING]
        steady.start()
        pause(1)
        bursts.start_bursts(MESSAGE_BYTES, every_s=2)
        guarantee = at_least(0.95 * 0.3 * TOTAL_BPS, burst_bytes=GSO_BYTES)
        assert_rates(steady.received, {batch: guarantee}, windows=4, window_s=1)
        assert_p90_below(rig, HEARTBEAT, 0.005)
        assert all(bursts.received()[port] >= MESSAGE_BYTES for port in ports)

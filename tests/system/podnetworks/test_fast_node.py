"""What most new servers run: the defaults and the chart's capabilities, which on a fast NIC mean ebpf with fq.

The line has 10G in virtual time. A real or emulated CPU gets 200M, after the node has chosen its backend.
"""

import socket
import time

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.daemon import workload
from netqos.rig.meter import TCP, Meter
from netqos.rig.node import Rig
from netqos.rig.traffic import arriving
from testbed.environment import is_virtual_time
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import add_line, network_for
from testbed.namespaces.thin_flows import Exchange, thin_flow
from testbed.rates import about, assert_rates, shares
from testbed.waiting import pause, wait_until, wait_until_applied
from tests.system.podnetworks.installation import M, installed

pytestmark = [
    pytest.mark.kernel("veth", "bpf", "fq", "tbf", "netem"),
    pytest.mark.serial,
]

FAST_BPS = 9800 * M
TOTAL_BPS = FAST_BPS if is_virtual_time() else 200 * M
LIMIT_BPS = 20 * M
LEVELS = {"system": Level.L0, "service": Level.L1, "neighbour": Level.L1, "batch": Level.L2}
GSO_BYTES = 68_000


def document(rig, total_bps):
    workloads = [workload(rig, name, level) for name, level in LEVELS.items()]
    workloads.append(workload(rig, "limited", Level.L1, limits={"egress": LIMIT_BPS, "ingress": LIMIT_BPS}))
    node = {"name": "rig", "bandwidth": {"tx": total_bps, "rx": total_bps}}
    return {"node": node, "policy": {"enable": True}, "workloads": workloads}


@pytest.fixture(scope="module")
def rig():
    with Rig([*LEVELS, "limited"], network=network_for(FAST_BPS)) as rig:
        add_line(rig, TOTAL_BPS * 102 // 100, delay_ms=1)
        yield rig


@pytest.fixture(scope="module", autouse=True)
def daemon(rig):
    with installed(rig, **document(rig, FAST_BPS)) as daemon:
        daemon.start()
        wait_until(lambda: daemon.runs("ebpf"))
        daemon.configure(document(rig, TOTAL_BPS))
        pause(2)
        wait_until_applied(daemon)
        yield daemon


def transferring(rig, names, direction):
    job = Job(2 * len(names), is_upload=direction is Direction.TX)
    return batch_jobs([(job, [rig.pod(name) for name in names])], rig.wire, max_flow_bps=TOTAL_BPS // 2)


def assert_transfers(rig, direction, expected):
    names = [name for name in rig.pods if name in expected]
    sources = {name: arriving(rig, name, direction, framing=TCP) for name in names}
    with transferring(rig, names, direction), Meter(rig.wire, sources) as meter:
        assert_rates(meter, expected, within_s=5, settle_s=0, windows=1, window_s=1)


def test_auto_chooses_ebpf_with_fq_on_every_queue_and_before_the_pods_that_wait(rig, daemon):
    def count_fq(device):
        return rig.node.run(["tc", "qdisc", "show", "dev", device]).stdout.count("qdisc fq ")

    assert daemon.status()["backends"]["ebpf"]["modes"] == {"tx": "edt", "rx": "hold"}
    assert count_fq(rig.uplink) == 4
    assert {name for name, pod in rig.pods.items() if count_fq(pod.link)} == {"batch", "limited"}


@pytest.mark.parametrize("direction", Direction)
def test_three_greedy_levels_get_their_guarantees(rig, direction):
    guarantees_bps = {"system": 0.4 * TOTAL_BPS, "neighbour": 0.3 * TOTAL_BPS, "batch": 0.3 * TOTAL_BPS}
    assert_transfers(rig, direction, shares(guarantees_bps, burst_bytes=GSO_BYTES))


@pytest.mark.parametrize("direction", Direction)
def test_a_limit_holds_and_l2_borrows_the_rest(rig, direction):
    expected = {"limited": about(LIMIT_BPS, burst_bytes=GSO_BYTES), "batch": about(TOTAL_BPS - LIMIT_BPS)}
    assert_transfers(rig, direction, expected)


def test_datagrams_wait_for_an_ingress_limit(rig):
    """Without a queue on the pod's device, they would all arrive at the line's rate."""
    pod = rig.pod("limited")
    with pod.entered():
        sink = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with rig.wire.entered():
        source = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with sink, source:
        sink.bind((pod.address, 0))
        sink.settimeout(5)
        pause(1)  # for an earlier test's packets to leave
        start_s = time.monotonic()
        for _ in range(60):
            source.sendto(bytes(1400), sink.getsockname())
        received_bits = sum(8 * len(sink.recv(2000)) for _ in range(60))
        assert received_bits / (time.monotonic() - start_s) < LIMIT_BPS


def test_a_light_service_does_not_wait_beside_uploads_in_its_level_and_in_l2(rig):
    service = rig.pod("service")
    with transferring(rig, ["neighbour", "batch"], Direction.TX):
        pause(1)
        with thin_flow(
            rig.wire, service, service.address, Exchange(socket.SOCK_STREAM, 100, 1000, 0.011)
        ) as ask:
            assert ask(1).result().percentile_s(95) < 0.005

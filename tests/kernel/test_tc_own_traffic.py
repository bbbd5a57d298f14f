"""With flow queues, a pod's egress is no worse than on a stock node, and shares and guarantees still hold."""

import contextlib
import socket
import time
from dataclasses import replace

import pytest

from netqos.model.levels import Direction, Level, PerDirection
from netqos.rig.networks import Network
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.short_transfers import lost_in_bursts, upload_seconds
from testbed.namespaces.tc_node import WIRE_PORT, shaped_node
from testbed.namespaces.thin_flows import Exchange, thin_flow
from testbed.rates import about, assert_rates, at_least, shares

pytestmark = [
    pytest.mark.kernel("veth", "htb", "tbf", "fq_codel", "netem", "u32", "nft-fib", "nft-socket"),
    pytest.mark.serial,
]

M = 1_000_000
TOTAL_BPS = 196 * M
LIMIT_BPS = 20 * M
REQUEST = Exchange(socket.SOCK_STREAM, 100, 1000, 0.011)
FIVE_PODS = dict.fromkeys(("service", "single", "many", "bbr", "other"), Level.L1)


@contextlib.asynccontextmanager
async def behind_a_line(levels, *, limited=None, round_trip_ms=1):
    with shaped_node(*levels, network=Network(hop=True)) as node:
        add_line(node.rig, TOTAL_BPS * 102 // 100, delay_ms=round_trip_ms)
        limits_bps = {limited: LIMIT_BPS}
        pods = [node.pod(name, level, tx_bps=limits_bps.get(name)) for name, level in levels.items()]
        await node.backend.probe()
        await node.apply_state(node.node(*pods, total_bps=TOTAL_BPS))
        yield node


def uploads(rig, **flows):
    """Run this many uploads in each pod. Only the pod `bbr` does not use CUBIC."""
    jobs = []
    for name, count in flows.items():
        congestion = "bbr" if name == "bbr" else "cubic"
        jobs.append((Job(count, congestion, is_upload=True), [rig.pod(name)]))
    return batch_jobs(jobs, rig.wire)


async def sent_bytes_by_pod(node):
    minors = {name: await node.minor(name) for name in node.rig.pods}

    def read():
        sent_bytes = node.sent_bytes()
        return {name: sent_bytes[minor] for name, minor in minors.items()}

    return read


def assert_requests_do_not_queue(rig):
    """A FIFO delays them by 20 ms or more. One connection in 128 shares a bucket with an upload, so use two."""
    service = rig.pod("service")

    def p95_s():
        with thin_flow(rig.wire, service, service.address, REQUEST) as ask:
            return ask(1).result().percentile_s(95)

    assert min(p95_s(), p95_s()) < 0.005


async def test_five_uploading_pods_get_equal_shares_and_their_requests_do_not_queue():
    async with behind_a_line(FIVE_PODS) as node:
        counters = await sent_bytes_by_pod(node)
        with uploads(node.rig, service=2, single=1, many=8, bbr=1, other=2):
            assert_rates(counters, shares(dict.fromkeys(FIVE_PODS, TOTAL_BPS / 5)), settle_s=1)
            assert_requests_do_not_queue(node.rig)


async def test_uploads_fill_a_limit_and_the_pods_requests_do_not_queue():
    async with behind_a_line({"service": Level.L1}, limited="service") as node:
        counters = await sent_bytes_by_pod(node)
        with uploads(node.rig, service=2):
            assert_rates(counters, {"service": about(LIMIT_BPS)})
            assert_requests_do_not_queue(node.rig)


@pytest.mark.kernel("ifb", "clsact")
@pytest.mark.parametrize("congestion", ["cubic", "bbr"])
@pytest.mark.parametrize("limit_bps", [M, 10 * M])
async def test_a_download_under_a_low_limit_slows_neither_the_pods_upload_nor_its_requests(
    limit_bps, congestion
):
    """A FIFO that holds the largest datagram delays both by 0.6 s at 1M, and by 59 ms at 10M."""
    with shaped_node("service", network=Network(hop=True)) as node:
        add_line(node.rig, TOTAL_BPS * 102 // 100, delay_ms=1)
        pod = replace(node.pod("service"), limits_bps=PerDirection(tx=10 * limit_bps, rx=limit_bps))
        await node.backend.probe()
        await node.apply_state(node.both(pod, total_bps=TOTAL_BPS))
        minor = await node.minor("service")
        service = node.rig.pod("service")

        def counters():
            return {direction.value: node.sent_bytes(direction)[minor] for direction in Direction}

        jobs = [(Job(1, congestion, is_upload=is_upload), [service]) for is_upload in (False, True)]
        with batch_jobs(jobs, node.rig.wire):
            assert_rates(
                counters, {"tx": at_least(8.5 * limit_bps), "rx": at_least(0.9 * limit_bps)}, settle_s=3
            )
            with thin_flow(
                node.rig.wire, service, service.address, Exchange(socket.SOCK_STREAM, 100, 100, 0.1)
            ) as ask:
                assert ask(3).result().percentile_s(90) < 100_000 / limit_bps


async def test_bursts_far_below_a_limit_lose_nothing():
    async with behind_a_line({"service": Level.L1}, limited="service") as node:
        assert lost_in_bursts(node.rig, "service", datagrams=60, mean_bps=LIMIT_BPS / 7) == 0


async def test_an_upload_to_a_distant_peer_fills_an_idle_link():
    """It takes 1.6 s on a stock node, and over 3 s through a short FIFO."""
    async with behind_a_line({"copy": Level.L1}, round_trip_ms=80) as node:
        seconds = sorted(upload_seconds(node.rig, "copy", 20 * M) for _ in range(3))
        assert seconds[1] < 2


def flood(address):
    """Send about three times L2's guarantee, in packets that CoDel may only mark."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, 2)  # ECT(0)
        for _ in range(10_000):
            for _ in range(TOTAL_BPS // (8 * M)):
                sender.sendto(bytes(1400), (address, WIRE_PORT))
            time.sleep(0.002)


async def test_one_cubic_flow_keeps_its_guarantee_beside_bbr_and_a_flood():
    async with behind_a_line({"single": Level.L0, "bbr": Level.L1, "flood": Level.L2}) as node:
        counters = await sent_bytes_by_pod(node)
        node.rig.pod("flood").fork(flood, node.rig.wire.address)
        guarantees_bps = {"single": 0.5 * TOTAL_BPS, "bbr": 0.3 * TOTAL_BPS, "flood": 0.2 * TOTAL_BPS}
        with uploads(node.rig, single=1, bbr=2):
            assert_rates(counters, shares(guarantees_bps), settle_s=1)

"""The windows of real connections beside slow and confused senders. The clock is simulated."""

import contextlib

import pytest

from bench.service.latency import pod_bits
from bench.windows import jobs
from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import document, running
from netqos.rig.meter import Meter, Source
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.checked_download import checked_download
from testbed.namespaces.hop_line import add_distant_server, add_line, network_for
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.rates import assert_rates, at_least
from testbed.waiting import pause

pytestmark = [
    pytest.mark.kernel("virtual-time"),
    pytest.mark.serial,
    pytest.mark.parametrize("backend", ["tc", "ebpf"]),
]

TOTAL_BPS = 100 * M
FAR_MS = 50
LEVELS = {"service": Level.L1, "job": Level.L2}


@contextlib.contextmanager
def node(backend, levels=LEVELS, *, line_bps=TOTAL_BPS * 102 // 100):
    """Provide the rig, and a function that keeps its service active for some seconds."""
    with Rig(tuple(levels), network=network_for(TOTAL_BPS)) as rig, backend_sections(backend) as sections:
        add_line(rig, line_bps, delay_ms=1)
        settings = document(rig, levels, node={"bandwidth": {"tx": TOTAL_BPS, "rx": TOTAL_BPS}}, **sections)
        with (
            running(rig, settings),
            thin_flow(rig.pod("service"), rig.wire, rig.wire.address, HEARTBEAT) as ask,
        ):
            yield rig, ask


def received_bps(rig):
    bits_before = pod_bits(rig, Direction.RX)
    pause(2)
    return (pod_bits(rig, Direction.RX) - bits_before) / 2


@pytest.mark.parametrize("has_timestamps", [True, False], ids=["timestamps", "no timestamps"])
@pytest.mark.parametrize(
    ("percent", "chunk_bytes"),
    [(20, None), (20, 8000), (20, 128_000), (50, 30_000), (0.9, 100_000)],
    ids=["packets", "small writes", "large writes", "writes of almost a window", "rare objects"],
)
def test_a_stream_that_its_sender_paces_does_not_raise_its_pods_bound(
    backend, percent, chunk_bytes, has_timestamps
):
    with node(backend) as (rig, ask):
        rig.wire.set_sysctls({"net/ipv4/tcp_timestamps": int(has_timestamps)})
        ask(60)
        pause(3)
        with checked_download(rig.pod("job"), rig.wire, rig.wire.address) as download:
            window_alone = download.window_after(200_000)
            assert window_alone < 50_000
            with jobs.paced_stream(round(TOTAL_BPS * percent / 100), chunk_bytes=chunk_bytes)(rig, "job"):
                pause(5)
            pause(0.1)  # the stream no longer counts as one of the pod's connections
            assert download.window_after(200_000) <= 2 * window_alone


@pytest.mark.parametrize(("flows", "scale"), [(32, 8), (32, 4), (1, 8)])
def test_downloads_whose_sender_misreads_the_scale_keep_their_rate(backend, flows, scale):
    with node(backend) as (rig, ask), jobs.misread_scale(rig, "job", scale=scale):
        # Linux waits for room for a whole segment only if it has seen a larger window. So the service starts later.
        pause(8)
        with batch_job(Job(flows), [rig.pod("job")], rig.wire):
            pause(1)
            ask(60)
            pause(8)
            assert received_bps(rig) >= 0.75 * TOTAL_BPS


@pytest.mark.parametrize("has_timestamps", [True, False], ids=["timestamps", "no timestamps"])
def test_a_download_whose_round_trip_keeps_growing_keeps_its_rate_beside_a_slow_stream(
    backend, has_timestamps
):
    with node(backend) as (rig, ask):
        rig.wire.set_sysctls({"net/ipv4/tcp_timestamps": int(has_timestamps)})
        ask(60)
        pause(3)
        with (
            jobs.paced_stream(TOTAL_BPS // 5, chunk_bytes=128_000)(rig, "job"),
            batch_job(Job(1), [rig.pod("job")], rig.wire),
        ):
            for delay_ms in (1, 8, 20):
                rig.wire.run(f"tc qdisc change dev wire0 root netem delay {delay_ms}ms limit 100000".split())
                pause(4)
                assert received_bps(rig) >= 0.75 * TOTAL_BPS, delay_ms


@pytest.mark.parametrize("line_percent", [102, 1000])
def test_a_download_whose_round_trip_jumps_regains_its_share_beside_a_near_one(backend, line_percent):
    """Its small window then arrives in one clump, which must not pass for a queue that always stands."""
    with node(backend, LEVELS | {"far": Level.L2}, line_bps=TOTAL_BPS * line_percent // 100) as (rig, ask):
        server = add_distant_server(rig, delay_ms=1)
        ask(60)
        pause(3)
        with (
            Meter(rig.wire, {"far": Source(address=server.address, at=rig.pod("far"))}) as counting,
            batch_job(Job(1), [rig.pod("job")], rig.wire),
            batch_job(Job(1), [rig.pod("far")], server),
        ):
            pause(3)
            rig.wire.run(f"tc qdisc change dev wire2 root netem delay {FAR_MS}ms limit 100000".split())
            assert_rates(counting, {"far": at_least(0.35 * TOTAL_BPS)}, settle_s=6, windows=1, window_s=2)

"""Ingress headroom with the default policy, behind a line that has its own queue of 20 ms.

Receive windows are off, because they would drain that queue before any headroom is needed.
"""

import contextlib
import json
import re
import statistics
import time

import pytest

from netqos.model.levels import Level
from netqos.rig import devices
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, UdpFlood
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.ordinary_node import running_agent
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.rates import GSO_BYTES, assert_rates, at_least
from testbed.waiting import eventually, pause, wait_until
from tests.system.edgenode import M, datapaths

pytestmark = [pytest.mark.kernel("veth", "tbf", "bridge", "u32"), pytest.mark.serial]

LINE_BPS, TOTAL_BPS = 100 * M, 98 * M
LEVELS = {"service": Level.L1, "db": Level.L0, "cache": Level.L1, "batch1": Level.L2, "batch2": Level.L2}
DOWNLOADS, FETCHES = Job(64), Job(16, object_bytes=M)
BURSTS = Job(8, object_bytes=400_000, every_s=1)
on_tc = pytest.mark.parametrize("datapath", datapaths("tc"))
on_both = pytest.mark.parametrize("datapath", datapaths("tc", "ebpf"))


@contextlib.contextmanager
def node(datapath, *, line_bps=LINE_BPS, has_service=True, host_ingress="auto"):
    with Rig(tuple(LEVELS), network=Network(hop=True)) as rig:
        add_line(rig, line_bps)
        workloads = [workload(rig, name, level) for name, level in LEVELS.items()]
        with (
            thin_flow(rig.wire, rig.pod("service"), rig.pod("service").address, HEARTBEAT) as ask,
            running_agent(
                rig,
                datapath,
                workloads,
                tx_bps=TOTAL_BPS,
                rx_bps=TOTAL_BPS,
                host_ingress=host_ingress,
                loop={"receiveWindows": False},
            ) as daemon,
        ):
            if has_service:
                ask(120)
            yield daemon


def downloading(rig, job=DOWNLOADS):
    return batch_job(job, [rig.pod("batch1"), rig.pod("batch2")], rig.wire)


def ingress(daemon):
    return daemon.client.get("/v1/status")["directions"]["rx"]


def sampled(read, seconds):
    values, end_s = [], time.monotonic() + seconds
    while time.monotonic() < end_s:
        values.append(read())
        pause(0.1)
    return values


def line_queue_ms(rig):
    def read():
        shown = rig.hop.run(["tc", "-json", "-s", "qdisc", "show", "dev", devices.NEAR, "root"]).stdout
        return 8000 * json.loads(shown)[0]["backlog"] / LINE_BPS

    return statistics.median(sampled(read, 2))


def assert_line_drains(rig):
    pause(3)
    assert line_queue_ms(rig) < 5


def withholds(rig):
    """Headroom lowers only the rate of the total. A reserve for host traffic lowers its ceiling too."""
    shown = rig.node.run(["tc", "class", "show", "dev", "netqos-ifb", "classid", "4e52:1"]).stdout
    rate, ceiling = re.search(r"rate (\S+) .*ceil (\S+)", shown).groups()
    return rate != ceiling


def queue_lengths(rig):
    """Return each leaf's options, of which only the length can change."""
    qdiscs = json.loads(rig.node.run(["tc", "-json", "-raw", "qdisc", "show", "dev", "netqos-ifb"]).stdout)
    return {qdisc["parent"]: qdisc["options"] for qdisc in qdiscs if "parent" in qdisc}


@on_both
def test_the_lines_queue_drains_beside_downloads_and_fetches(datapath):
    with node(datapath) as daemon:
        for job in (DOWNLOADS, FETCHES):
            with downloading(daemon.rig, job):
                assert_line_drains(daemon.rig)
        decisions = daemon.client.get("/v1/history?changes=true")["decisions"]
        taken = max(decisions, key=lambda decision: decision["headroom_bps"])
        assert 0.05 * TOTAL_BPS < taken["headroom_bps"] <= 0.2 * TOTAL_BPS
        assert taken["contention"]
        assert "headroom" in taken["summary"]
        assert ingress(daemon)["total_bps"] == TOTAL_BPS
        wait_until(lambda: ingress(daemon)["headroom_bps"] == 0)


@on_both
@pytest.mark.kernel("bbr")
def test_the_lines_queue_drains_beside_senders_that_ignore_drops(datapath):
    with node(datapath) as daemon, downloading(daemon.rig, Job(16, "bbr")):
        assert_line_drains(daemon.rig)


@on_both
@pytest.mark.kernel("bbr")
@pytest.mark.real_clock  # in virtual time these windows outgrow the long queues: see the benchmarks' known misses
def test_long_queues_drain_the_line_where_headroom_alone_cannot(datapath):
    """BBR remembers its highest rate for ten round trips. In the long queues these take up to 4 s.

    This load is at the limit of ebpf's long queues. Two pods wait there for at most 160 ms, which holds about 1,100
    packets, and the senders' windows add up to about 1,500. So drops go on, and the line can stay full for seconds.
    """
    with node(datapath) as daemon, downloading(daemon.rig, Job(128, "bbr")):
        pause(3)
        assert eventually(lambda: line_queue_ms(daemon.rig) < 5, timeout_s=7), ingress(daemon)


@pytest.mark.parametrize("datapath", datapaths("ebpf"))
@pytest.mark.kernel("bbr")
def test_a_services_connections_wait_for_no_held_acks_of_a_job(datapath):
    """With fq's default of 1024 flows, one connection in five shares a flow with the job."""
    with node(datapath, line_bps=2 * LINE_BPS) as daemon, downloading(daemon.rig, Job(256, "bbr")):
        rig, service = daemon.rig, daemon.rig.pod("service")

        def longest_s():
            with thin_flow(rig.wire, service, service.address, HEARTBEAT._replace(gap_s=0.01)) as ask:
                return max(ask(0.03).result().seconds)

        pause(2)
        delays_s = [longest_s() for _ in range(50)]
        assert sum(delay_s > 0.025 for delay_s in delays_s) <= 2, sorted(delays_s)[-12:]


@on_tc
def test_the_lines_queue_drains_beside_the_hosts_downloads(datapath):
    with node(datapath, host_ingress="l1") as daemon, batch_job(Job(32), [daemon.rig.node], daemon.rig.wire):
        assert_line_drains(daemon.rig)


@on_both
def test_no_level_gives_up_headroom_for_a_service_in_a_lower_one(datapath):
    with node(datapath) as daemon, batch_job(DOWNLOADS, [daemon.rig.pod("db")], daemon.rig.wire):
        pause(3)
        assert not any(sampled(lambda: ingress(daemon)["headroom_bps"], 2))


@on_tc
@pytest.mark.kernel("bbr")
def test_only_the_pods_that_overload_get_long_queues_and_only_while_they_do(datapath):
    with node(datapath) as daemon:
        rig, usual = daemon.rig, queue_lengths(daemon.rig)

        def lengthened():
            return sum(length != usual[leaf] for leaf, length in queue_lengths(rig).items())

        with batch_job(Job(4), [rig.pod("cache")], rig.wire):
            with downloading(rig, Job(128, "bbr")):
                wait_until(lengthened, timeout_s=10)
                pause(2)
                assert lengthened() == 2
            wait_until(lambda: not lengthened(), timeout_s=10)


@on_tc
def test_a_service_that_fills_its_cache_gets_no_long_queue(datapath):
    with node(datapath) as daemon:
        rig, cache = daemon.rig, daemon.rig.pod("cache")
        with batch_job(DOWNLOADS, [cache], rig.wire):
            pause(3)
            with thin_flow(rig.wire, cache, cache.address, HEARTBEAT) as ask:
                assert ask(3).result().percentile_s(50) < 0.02


@on_tc
def test_headroom_ends_soon_after_the_light_traffic_for_which_it_was_taken(datapath):
    with node(datapath, has_service=False) as daemon, downloading(daemon.rig):
        rig, service = daemon.rig, daemon.rig.pod("service")
        with thin_flow(rig.wire, service, service.address, HEARTBEAT) as ask:
            ask(120)
            wait_until(lambda: ingress(daemon)["headroom_bps"])
        pause(8)
        assert not any(sampled(lambda: ingress(daemon)["headroom_bps"], 2))


@on_both
def test_batch_work_alone_keeps_the_whole_total(datapath):
    with node(datapath, has_service=False) as daemon, downloading(daemon.rig):
        assert not any(sampled(lambda: ingress(daemon)["headroom_bps"], 3))
        assert line_queue_ms(daemon.rig) > 10


@on_tc
@pytest.mark.kernel("bbr")
@pytest.mark.parametrize(
    ("job", "line_bps"),
    [(Job(1), LINE_BPS), (Job(1, "bbr"), 10 * LINE_BPS), (Job(8), 10 * LINE_BPS)],
    ids=["cubic", "bbr on a faster line", "eight on a faster line"],
)
def test_a_few_steady_downloads_lose_next_to_nothing(datapath, job, line_bps):
    with node(datapath, line_bps=line_bps) as daemon, downloading(daemon.rig, job):
        pause(2)
        assert statistics.mean(sampled(lambda: ingress(daemon)["headroom_bps"], 3)) < 0.03 * TOTAL_BPS


@on_tc
@pytest.mark.parametrize(
    "job", [BURSTS, Job(1, object_bytes=2 * M, every_s=2)], ids=["eight flows", "one flow"]
)
def test_a_job_that_bursts_alone_gives_up_no_headroom(datapath, job):
    with (
        node(datapath, has_service=False) as daemon,
        batch_job(job, [daemon.rig.pod("batch1")], daemon.rig.wire),
    ):
        assert statistics.mean(sampled(lambda: withholds(daemon.rig), 10)) < 0.05


@on_both
def test_headroom_takes_no_guarantee(datapath):
    with node(datapath) as daemon, BulkFlows() as flows:
        rig = daemon.rig
        cache, batch = (
            flows.open(rig.pod(name), rig.wire, rig.wire.address, streams=32, is_download=True)
            for name in ("cache", "batch1")
        )
        flows.start()
        wait_until(lambda: ingress(daemon)["headroom_bps"])
        shares = {cache: 0.3, batch: 0.3}
        expected = {
            port: at_least(0.95 * share * TOTAL_BPS, burst_bytes=GSO_BYTES) for port, share in shares.items()
        }
        assert_rates(flows.received, expected, within_s=5, windows=2, window_s=2)


@on_both
def test_headroom_is_given_back_during_a_flood(datapath):
    with node(datapath) as daemon:
        rig = daemon.rig
        flood = UdpFlood(rig.wire, (rig.pod("batch1").address, 9), Datagrams(rate_bps=130 * M))
        flood.start()
        try:
            wait_until(lambda: ingress(daemon)["headroom_bps"] > 0.15 * TOTAL_BPS)
            # With ebpf, the loop also pauses for a moment while the overload changes the horizon.
            wait_until(lambda: not any(sampled(lambda: ingress(daemon)["headroom_bps"], 0.5)))
            assert not any(sampled(lambda: ingress(daemon)["headroom_bps"], 3))
            assert ingress(daemon)["contention"]
        finally:
            flood.stop()


@on_tc
def test_headroom_is_no_drift_and_ends_with_the_daemon_or_its_successor(datapath):
    with node(datapath) as daemon:
        rig = daemon.rig
        with downloading(rig):
            wait_until(lambda: ingress(daemon)["headroom_bps"] > 0.04 * TOTAL_BPS)
            pause(1)
            assert daemon.client.get("/v1/status")["backends"]["tc"]["repairs"] == 0
            assert daemon.stop() == 0
            assert not withholds(rig)
            daemon.start()
            wait_until(lambda: ingress(daemon)["headroom_bps"] > 0.04 * TOTAL_BPS)
            daemon.kill()
        assert withholds(rig)
        daemon.start()
        wait_until(lambda: not withholds(rig))

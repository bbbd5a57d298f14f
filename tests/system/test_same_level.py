"""Pods of one level with tc and the default policy, behind a line that has its own queue of 20 ms."""

import contextlib
import re
import socket
import time

import pytest

from netqos.model.levels import Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import workload
from netqos.rig.networks import NETWORKS, Network
from netqos.rig.node import Rig
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.ordinary_node import running_agent
from testbed.namespaces.thin_flows import DNS, Exchange, thin_flow
from testbed.rates import GSO_BYTES, about, assert_rates, at_least, shares
from testbed.waiting import pause, wait_until
from tests.system.edgenode import NEEDS, M
from tests.system.own_rates import egress_class, own_rate_bps

pytestmark = [NEEDS["tc"], pytest.mark.kernel("veth", "tbf", "bridge", "u32", "bbr"), pytest.mark.serial]

JOBS = [f"job{number}" for number in range(6)]
MESSAGE = Exchange(socket.SOCK_STREAM, 100, 32_000, 0.05)


@contextlib.contextmanager
def node(total_bps, *others, limits=None):
    """All pods are in L1, except `batch`."""
    names, limits = (*JOBS, *others), limits or {}
    with Rig(names, network=Network(hop=True)) as rig:
        add_line(rig, total_bps * 102 // 100)
        workloads = [
            workload(rig, name, Level.L2 if name == "batch" else Level.L1, limits=limits.get(name, {}))
            for name in names
        ]
        with running_agent(rig, "tc", workloads, tx_bps=total_bps, rx_bps=total_bps) as daemon:
            yield daemon


def uploading(rig):
    return batch_job(Job(len(JOBS), is_upload=True), [rig.pod(name) for name in JOBS], rig.wire)


@pytest.mark.parametrize("total_bps", [100 * M, 400 * M], ids=["split", "whole packets"])
@pytest.mark.parametrize("is_download", [False, True], ids=["egress", "ingress"])
def test_busy_pods_get_equal_shares_whatever_their_limit_connections_or_packets(total_bps, is_download):
    limit_bps = total_bps // 20
    limits = {"limited": {"egress": limit_bps, "ingress": limit_bps}}
    with node(total_bps, "limited", limits=limits) as daemon, BulkFlows() as cubic, BulkFlows("bbr") as bbr:
        rig = daemon.rig
        rig.pod("job0").run(["ip", "link", "set", "eth0", "gso_max_segs", "1"])

        def transfer(flows, name, port, streams=1):
            return flows.open(
                rig.pod(name), rig.wire, rig.wire.address, port=port, streams=streams, is_download=is_download
            )

        ports = [transfer(cubic, name, 7000 + number) for number, name in enumerate(JOBS[:4])]
        ports += transfer(cubic, "job4", 7004, streams=8), transfer(bbr, "job5", 7005)
        share_bps = (total_bps - limit_bps) / len(JOBS)
        expected = shares(dict.fromkeys(ports, share_bps), burst_bytes=2 * GSO_BYTES)
        expected[transfer(cubic, "limited", 7006)] = about(limit_bps, burst_bytes=GSO_BYTES)
        cubic.start()
        bbr.start()
        assert_rates(lambda: cubic.received() | bbr.received(), expected, within_s=4, windows=2, window_s=1.5)


@pytest.mark.parametrize("total_bps", [200 * M, 300 * M], ids=["split", "whole packets"])
def test_a_light_pod_does_not_wait_and_only_its_class_is_written_while_the_level_is_full(total_bps):
    """The service has sent before the load, so its leaf starts with a token debt."""
    with node(total_bps, "service") as daemon:
        rig, service, classid = daemon.rig, daemon.rig.pod("service"), egress_class(daemon, "service")
        planned_bps, started_s = own_rate_bps(rig, classid), time.monotonic()
        with thin_flow(rig.wire, service, service.address, MESSAGE) as ask:
            idle_s = ask(2).result().percentile_s(90)
            assert own_rate_bps(rig, classid) == planned_bps
            with uploading(rig):
                ask(3).result()
                assert ask(2).result().percentile_s(90) < idle_s + 0.002
                assert own_rate_bps(rig, classid) >= 8 * M
                assert all(own_rate_bps(rig, egress_class(daemon, name)) == planned_bps for name in JOBS)
                assert not daemon.client.get("/v1/plan")["plans"][0]["operations"]
        wait_until(lambda: own_rate_bps(rig, classid) == planned_bps, timeout_s=70)
        elapsed_s = time.monotonic() - started_s
        assert daemon.client.get("/v1/status")["backends"]["tc"]["applied_age_s"] >= elapsed_s - 0.1


def test_a_light_pod_keeps_its_rate_through_a_pause_and_does_not_wait_in_the_next_burst():
    with node(300 * M, "service") as daemon:
        rig, service, classid = daemon.rig, daemon.rig.pod("service"), egress_class(daemon, "service")
        with thin_flow(rig.wire, service, service.address, MESSAGE) as ask:

            def median_in_burst_s():
                with uploading(rig):
                    return ask(1.2).result().percentile_s(50)

            for _ in range(2):
                ask(5).result()
                median_in_burst_s()
            idle_s = ask(5).result().percentile_s(50)
            assert own_rate_bps(rig, classid) > M
            assert median_in_burst_s() < idle_s + 0.002


def test_a_service_with_a_few_percent_of_the_line_gets_headroom_beside_eight_jobs():
    """The requests come at a fixed rate of 3.5M. Without headroom they wait in the line's queue."""
    requests = Exchange(socket.SOCK_DGRAM, 1400, 100, 0.003)
    with node(100 * M, "job6", "job7", "service") as daemon:
        rig, service = daemon.rig, daemon.rig.pod("service")
        jobs = [rig.pod(name) for name in (*JOBS, "job6", "job7")]
        with (
            batch_job(Job(64), jobs, rig.wire),
            thin_flow(rig.wire, service, service.address, requests) as ask,
        ):
            ask(8).result()
            assert ask(3).result().percentile_s(50) < 0.005


def test_an_own_rate_comes_back_after_a_new_limit_and_after_a_repair():
    with node(200 * M, "service") as daemon, uploading(daemon.rig):
        rig, service, classid = daemon.rig, daemon.rig.pod("service"), egress_class(daemon, "service")

        def has_rate_and_limit():
            shown = rig.node.run(["tc", "class", "show", "dev", rig.uplink, "classid", classid]).stdout
            return re.search(r"rate \d{4,}Kbit ceil 90Mbit", shown)

        with thin_flow(rig.wire, service, service.address, MESSAGE) as ask:
            ask(120)
            wait_until(lambda: own_rate_bps(rig, classid) > M, timeout_s=10)
            daemon.client.put("/v1/overrides/workload:service", {"egress": "90M", "ttl": "1h"})
            wait_until(has_rate_and_limit, timeout_s=10)
            rig.node.run(["tc", "qdisc", "del", "dev", rig.uplink, "root"])
            wait_until(has_rate_and_limit, timeout_s=10)
        assert "monitor-failed" not in daemon.paths.log.read_text()


def test_a_pod_that_turns_greedy_loses_its_rate_and_a_restart_removes_a_stale_one():
    with node(200 * M, "service") as daemon, uploading(daemon.rig):
        rig, service, classid = daemon.rig, daemon.rig.pod("service"), egress_class(daemon, "service")
        with thin_flow(rig.wire, service, service.address, MESSAGE) as ask:
            ask(120)
            wait_until(lambda: own_rate_bps(rig, classid) > M, timeout_s=10)
            with batch_job(Job(1, is_upload=True), [service], rig.wire):
                wait_until(lambda: own_rate_bps(rig, classid) < M, timeout_s=4)
            wait_until(lambda: own_rate_bps(rig, classid) > M, timeout_s=10)
            daemon.kill()
        daemon.start()
        assert own_rate_bps(rig, classid) < M


@pytest.mark.parametrize("total_bps", [100 * M, 300 * M], ids=["split", "whole packets"])
def test_fifty_light_pods_that_burst_at_once_take_no_guarantee(total_bps):
    crowd = [f"p{number}" for number in range(50)]
    with node(total_bps, "batch", *crowd) as daemon, BulkFlows() as steady, BulkFlows() as bursts:
        rig = daemon.rig
        batch, _job = (steady.open(rig.pod(name), rig.wire, rig.wire.address) for name in ("batch", "job0"))
        for name in crowd:
            bursts.open(rig.pod(name), rig.wire, rig.wire.address)
        steady.start()
        bursts.start_bursts(64_000, every_s=1)
        classes = [egress_class(daemon, name) for name in crowd]
        wait_until(lambda: any(own_rate_bps(rig, classid) > 100_000 for classid in classes), timeout_s=10)
        guarantee = at_least(0.95 * 0.3 * total_bps, burst_bytes=GSO_BYTES)
        assert_rates(steady.received, {batch: guarantee}, windows=4, window_s=1)


@pytest.mark.parametrize("pod", ["listed", "unlisted"])
def test_a_pods_uploads_cost_it_at_most_a_percent_of_its_dns_queries(pod):
    with Rig(("listed", "unlisted"), network=NETWORKS["bridge-masquerade"]) as rig:
        workloads = [workload(rig, "listed", Level.L1)]
        with (
            running_agent(rig, "tc", workloads, tx_bps=50 * M, rx_bps=50 * M),
            thin_flow(rig.pod(pod), rig.wire, rig.wire.address, DNS._replace(gap_s=0.004)) as ask,
            batch_job(Job(8, is_upload=True), [rig.pod(pod)], rig.wire),
        ):
            pause(1)
            delays = ask(4).result()
            assert delays.lost <= 0.01 * len(delays.seconds)

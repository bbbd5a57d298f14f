"""A service beside the downloads of the host, of L1 and of distant servers, and what windows cost these jobs.

The clock is simulated, so times can be asserted.
"""

from dataclasses import replace
from statistics import median

import pytest

from bench.downloads import own_messages
from bench.downloads import running as downloads
from bench.downloads.cases import DISTANT_JOB, DISTANT_PULL, POD_IN_L1, PULL, VOLUME
from bench.service.shapers import BACKENDS, Setup, shaped
from bench.windows.cases import JITTER, LOSS, PAUSING_READER_IN_L1, SWAPS
from bench.windows.running import measure
from netqos.model.levels import Direction, Level
from netqos.rig.meter import TCP, Meter
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, UdpFlood, arriving
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job, batch_job, batch_jobs
from testbed.namespaces.hop_line import add_line, network_for
from testbed.namespaces.rack_lines import set_path
from testbed.rates import about, assert_rates
from testbed.waiting import pause
from tests.system.download_node import node, serve
from tests.system.window_node import windows_of

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

on_both = pytest.mark.parametrize("backend", BACKENDS.values())


@pytest.mark.parametrize("shaper", BACKENDS)
@pytest.mark.parametrize(
    ("load", "min_job_percent"),
    [(PULL, 88), (DISTANT_PULL, 62), (VOLUME, 88), (POD_IN_L1, 85), (DISTANT_JOB, 80)],
    ids=str,
)
def test_a_service_stays_fast_beside_a_download(load, min_job_percent, shaper):
    """Without windows, the service's p99 is 7 to 60 ms."""
    # A p99 of 1.5 s rests on three requests, and a distant connection's start can delay that many.
    runs = downloads.measure(replace(load, measured_s=1.5), shaper, seeds=3 if load.delay_ms else 1)
    assert median(run.p99_ms for run in runs) <= 4
    assert min(run.job_percent for run in runs) >= min_job_percent


@on_both
@pytest.mark.parametrize("case", [*SWAPS, *JITTER, LOSS, PAUSING_READER_IN_L1], ids=str)
def test_a_job_takes_at_most_a_tenth_longer(case, backend):
    # This kernel cannot adopt a connection, so only the second download of a pod in L1 is covered.
    seeds = 1 if case.pods[0].level is Level.L2 else 2
    (without_windows,) = measure(case, backend, has_windows=False, seeds=1)
    with_windows = measure(case, backend, seeds=seeds)[-1]
    assert 1.1 * sum(with_windows.rates_bps) >= sum(without_windows.rates_bps)


@on_both
@pytest.mark.parametrize("is_host", [False, True], ids=["a pod", "the host"])
def test_connections_that_were_opened_through_a_full_queue_soon_fit_their_true_round_trip(backend, is_host):
    total_bps = 100 * M
    with node(backend, total_bps) as (rig, _):
        flood = UdpFlood(rig.wire, (rig.pod("service").address, 9), Datagrams(rate_bps=103 * M))
        flood.start()
        pause(2)
        with batch_jobs([(Job(4), [rig.node if is_host else rig.pod("job")])], rig.wire) as received_bytes:
            pause(1)
            flood.stop()
            serve(rig, 10)
            bytes_before = received_bytes()
            assert serve(rig, 2).percentile_s(95) <= 0.006
            assert 8 * (received_bytes() - bytes_before) / 2 >= 0.85 * total_bps


def test_a_distant_download_of_the_host_keeps_its_share_beside_a_near_one_on_a_link_above_the_total():
    total_bps = 200 * M
    with node("tc", total_bps, line_percent=120, round_trip_us=200) as (rig, _):
        set_path(rig, 8443, to_server="delay 20ms")
        with batch_job(Job(1, port=2049), [rig.node], rig.wire):
            serve(rig, 1)
            with batch_jobs([(Job(1, "bbr", port=8443), [rig.node])], rig.wire) as received_bytes:
                serve(rig, 2)
                bytes_before = received_bytes()
                serve(rig, 2)
                assert 8 * (received_bytes() - bytes_before) / 2 >= 0.8 * total_bps / 2


@pytest.mark.parametrize("shaper", BACKENDS)
def test_l2_keeps_its_guarantee_while_downloads_of_higher_levels_vary_the_links_queue(shaper):
    total_bps = 2000 * M
    levels = {"system": Level.L0, "neighbour": Level.L1, "job": Level.L2}
    with Rig(tuple(levels), network=network_for(total_bps)) as rig:
        add_line(rig, total_bps * 102 // 100, delay_ms=1)
        with shaped(rig, shaper, Setup(total_bps=total_bps, levels=levels)):
            pause(2)
            with (
                batch_jobs([(Job(6), list(rig.pods.values()))], rig.wire, max_flow_bps=total_bps // 2),
                Meter(rig.wire, {"job": arriving(rig, "job", Direction.RX, framing=TCP)}) as meter,
            ):
                assert_rates(meter, {"job": about(0.3 * total_bps, 0.04)}, settle_s=1, windows=1, window_s=3)


@pytest.mark.parametrize("shaper", BACKENDS)
def test_a_databases_reads_from_a_volume_stay_fast_beside_a_backups(shaper):
    """Without windows, their p50 is 4 ms."""
    ((_p50_ms, p99_ms),) = own_messages.measure(own_messages.DATABASE, shaper, seeds=1)
    assert p99_ms <= 2


@on_both
def test_many_downloads_on_a_slow_link_all_stay_covered(backend):
    with node(backend, 48 * M) as (rig, daemon), batch_job(Job(32), [rig.pod("job")], rig.wire):
        serve(rig, 30)
        assert windows_of(daemon)["left_alone"] == []

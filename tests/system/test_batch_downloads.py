"""A service beside batch downloads with lowered receive windows. The clock is simulated, so times can be asserted."""

from dataclasses import replace
from statistics import fmean

import pytest

from bench.rack import running as rack
from bench.rack.cases import BATCH_DOWNLOADS
from bench.rack.loads import Load, Neighbour, Work
from bench.scenarios.agent import shaping, total_changes, warnings
from bench.scenarios.model import BusyService, Scenario, Transfer
from bench.service.shapers import BACKENDS, TC
from bench.windows.cases import (
    DEAF_SENDER,
    ENDLESS_CONNECTIONS,
    GROWING_PATH,
    LIMITS,
    MISREAD_SCALE,
    PAUSING_READER,
    SERIAL_FETCHES,
)
from bench.windows.running import measure
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import percentile
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces import open_loop
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line, network_for
from testbed.namespaces.rack_lines import ZONE
from testbed.waiting import eventually, pause

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

on_both = pytest.mark.parametrize("backend", BACKENDS.values())


@pytest.mark.parametrize("shaper", BACKENDS)
@pytest.mark.parametrize(
    "load", [load for load in BATCH_DOWNLOADS if load.neighbour is not Neighbour.STEADY], ids=str
)
def test_a_service_stays_fast_beside_fetches_and_bursts(load, shaper):
    # Beside fetches the line's FIFO still overflows, and about one large reply in 300 takes 10 ms or more.
    # Six of one run's 500 would decide the p99. Each run has a new node, so that each job is a first one.
    runs = 3 if open_loop.LARGE_BYTES in load.demand.sizes else 1
    results = [rack.measure(load, shaper, seeds=1) for _ in range(runs)]
    for size, target_ms in BATCH_DOWNLOADS[load].items():
        times_ms = [time_ms for result in results for time_ms in result.times_ms(size)]
        assert percentile(times_ms, 99) <= target_ms


@pytest.mark.timeout(600)
def test_bursts_on_a_zones_link_delay_a_service_in_none_of_ten_runs():
    load = Load(ZONE, Work.GATHERS, Neighbour.BURSTY, Level.L2)
    outcomes = rack.measure(load, TC, seeds=10).outcomes
    p99s_ms = sorted(1000 * outcome.delays[open_loop.MEDIUM_BYTES].percentile_s(99) for outcome in outcomes)
    assert p99s_ms[-1] <= BATCH_DOWNLOADS[load][open_loop.MEDIUM_BYTES], p99s_ms


@on_both
@pytest.mark.parametrize("case", [GROWING_PATH, LIMITS, ENDLESS_CONNECTIONS, DEAF_SENDER], ids=str)
def test_the_jobs_fill_the_line_in_equal_shares(case, backend):
    (run,) = measure(case, backend, seeds=1)
    unlimited_bps = [rate for pod, rate in zip(case.pods, run.rates_bps, strict=True) if not pod.limit_bps]
    assert min(unlimited_bps) >= 0.9 * fmean(unlimited_bps)
    assert sum(run.rates_bps) >= 0.85 * case.line.rate_bps


@on_both
def test_a_job_whose_sender_misreads_the_scale_keeps_most_of_its_share(backend):
    (run,) = measure(MISREAD_SCALE, backend, seeds=1)
    assert min(run.rates_bps) >= 0.75 * fmean(run.rates_bps)


@on_both
@pytest.mark.parametrize("case", SERIAL_FETCHES, ids=str)
def test_a_job_that_pauses_between_its_objects_adds_little_to_a_services_median(case, backend):
    (alone,) = measure(replace(case, pods=()), backend, seeds=1)
    (beside_job,) = measure(case, backend, seeds=1)
    assert beside_job.p50_ms <= alone.p50_ms + 3


@on_both
def test_a_reader_in_l2_that_pauses_does_not_fill_the_links_queue(backend):
    """That queue holds 20 ms. A window that grows hides more of each pause, which must not make it grow further."""
    assert fmean(run.p99_ms for run in measure(PAUSING_READER, backend, seeds=3)) <= 8.5


@on_both
@pytest.mark.parametrize(("line_percent", "is_bottleneck"), [(102, False), (80, True)])
def test_the_estimator_tells_a_slow_line_from_low_windows(backend, line_percent, is_bottleneck):
    total_bps = 100 * M
    demand = open_loop.Demand(direction=Direction.RX, rate_bps=10 * M, sizes={open_loop.MEDIUM_BYTES: 1})
    scenario = Scenario(
        total_bps=total_bps,
        services=(BusyService(name="service", demand=demand, seed=0),),
        steady=(Transfer(name="job", direction=Direction.RX, level=Level.L2),),
    )
    with Rig(("service", "job"), network=network_for(total_bps)) as rig:
        add_line(rig, total_bps * line_percent // 100, delay_ms=1)
        with (
            shaping(rig, scenario, backend) as daemon,
            open_loop.serving(demand, [rig.pod("service")], rig.wire, seed=0, seconds=60),
        ):
            pause(3)
            with batch_job(Job(16), [rig.pod("job")], rig.wire):
                is_suspected = eventually(
                    lambda: total_changes(daemon) or "total-" in str(warnings(daemon)), 30
                )
            assert is_suspected == is_bottleneck, total_changes(daemon)

"""One case for each promise of the README, on a simulated clock. Every change must pass them.

The node has the chart's defaults and capabilities. Its link is slow, because virtual time pays for each packet.
"""

import contextlib
from typing import NamedTuple

import pytest
import yaml

from bench.downloads import mixed
from bench.service.shapers import BACKENDS
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import workload
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.manifests import CHART
from testbed.namespaces import open_loop
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import network_for
from testbed.namespaces.rack_lines import Line, add_rack_line, set_path
from testbed.rates import GSO_BYTES, about, assert_rates, at_least, shares
from testbed.setups import delayed_link
from testbed.setups.team_node import jobs, meter, team, team_daemon
from testbed.waiting import pause, wait_until_applied
from tests.system.podnetworks.installation import installed

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

TX, RX = Direction
HTTPS, NFS = 443, 2049
TOTAL_BPS = 60 * M
LINK = Line(kind="link", rate_bps=TOTAL_BPS * 102 // 100, round_trip_us=1000, buffer_bytes=TOTAL_BPS // 200)
"""Its queue holds 40 ms."""
LIMIT_BPS = 5 * M
LEVELS = {"system": Level.L0, "service": Level.L1, "neighbour": Level.L1, "job": Level.L2}
HOST = "the host"

on_both = pytest.mark.parametrize("backend", ["tc", "ebpf"])
in_both_directions = pytest.mark.parametrize("direction", Direction)


class Load(NamedTuple):
    """A job that fills the link, whose server is `distance_ms` further away than the service's clients."""

    runner: str
    job: Job
    max_p95_ms: float
    """The bound for the service, whose requests take 1.1 ms on the idle link.

    A p99 would rest on five requests, and so on how one connection happens to start.
    """
    min_job_percent: float = 82
    distance_ms: int = 0
    has_windows: bool = True
    settling_s: int = 3

    @property
    def direction(self):
        return TX if self.job.is_upload else RX


LOADS = {
    "uploads": Load("job", Job(8, is_upload=True), max_p95_ms=2, min_job_percent=92),
    "uploads in its level": Load("neighbour", Job(8, is_upload=True), max_p95_ms=2, min_job_percent=92),
    "downloads": Load("job", Job(16, object_bytes=M, seed=0), max_p95_ms=2.5),
    # This kernel cannot adopt a connection, so those that began before the pod was found heavy must end first.
    "downloads in its level": Load(
        "neighbour", Job(8, object_bytes=4 * M, seed=0), max_p95_ms=3, settling_s=8
    ),
    "a distant download": Load("job", Job(4, "bbr", port=HTTPS), max_p95_ms=2.5, distance_ms=20),
    "downloads that only headroom holds": Load(
        "job", Job(32), max_p95_ms=4, min_job_percent=75, has_windows=False
    ),
    "an image pull": Load(HOST, Job(3, object_bytes=4 * M, port=HTTPS, seed=0), max_p95_ms=3),
    "a volume": Load(HOST, Job(2, object_bytes=M, port=NFS, is_lasting=True, seed=0), max_p95_ms=4),
}
beside_each_load = pytest.mark.parametrize("load", LOADS.values(), ids=LOADS)


@contextlib.contextmanager
def behind_link(pods):
    with Rig(tuple(pods), network=network_for(TOTAL_BPS)) as rig:
        add_rack_line(rig, LINK)
        yield rig


@contextlib.contextmanager
def enforcing(rig, backend, **more):
    """Run the agent as the chart does. The pod `limited`, if the rig has it, is a service with a limit."""
    defaults = yaml.safe_load((CHART / "defaults.yaml").read_text())
    node = defaults["node"] | {"name": "rig", "mode": "enforce", "bandwidth": TOTAL_BPS}
    workloads = [workload(rig, name, level) for name, level in LEVELS.items()]
    if "limited" in rig.pods:
        limits = {"egress": LIMIT_BPS, "ingress": LIMIT_BPS}
        workloads.append(workload(rig, "limited", Level.L1, limits=limits))
    document = defaults | {"node": node, "workloads": workloads, "backends": [backend], **more}
    with installed(rig, **document) as daemon:
        daemon.start()
        wait_until_applied(daemon)
        yield


def serve_beside(rig, load):
    """Return the service's times once the job has settled, and the job's percentage of the total."""
    alone_s, settling_s, measured_s = 3, load.settling_s, 4
    requests = open_loop.Demand(direction=load.direction, rate_bps=M, sizes={open_loop.SMALL_BYTES: 1})
    runner = rig.node if load.runner == HOST else rig.pod(load.runner)
    if load.distance_ms:
        set_path(rig, load.job.port, to_server=f"delay {load.distance_ms}ms")
    warm_up_s = alone_s + settling_s
    with open_loop.serving(
        requests, [rig.pod("service")], rig.wire, seed=0, seconds=warm_up_s + measured_s, warm_up_s=warm_up_s
    ) as service:
        pause(alone_s)
        with batch_jobs([(load.job, [runner])], rig.wire) as received_bytes:
            pause(settling_s)
            bytes_before = received_bytes()
            pause(measured_s)
            job_bps = 8 * (received_bytes() - bytes_before) / measured_s
            return service.result().delays[open_loop.SMALL_BYTES], 100 * job_bps / TOTAL_BPS


@beside_each_load
def test_without_netqos_a_service_waits(load):
    with behind_link(LEVELS) as rig:
        times, _job_percent = serve_beside(rig, load)
    assert 1000 * times.percentile_s(50) > 2 * load.max_p95_ms


@on_both
@beside_each_load
def test_a_service_stays_fast_and_the_job_gets_the_rest(load, backend):
    with behind_link(LEVELS) as rig, enforcing(rig, backend, loop={"receiveWindows": load.has_windows}):
        times, job_percent = serve_beside(rig, load)
    print(f"p95 {1000 * times.percentile_s(95):.1f} ms, and the job has {job_percent:.0f}%")
    assert 1000 * times.percentile_s(95) <= load.max_p95_ms
    assert job_percent >= load.min_job_percent


@pytest.mark.parametrize("shaper", BACKENDS)
def test_a_service_stays_fast_beside_a_volume_and_a_job_at_once(shaper):
    """If both grew their windows on the full link, the service would wait 43 ms."""
    (run,) = mixed.measure([mixed.VOLUME, mixed.POD_IN_L2], shaper, seeds=1)
    assert run.p95_ms <= 5
    assert min(run.job_percents) >= 28


@on_both
@in_both_directions
def test_each_level_has_its_guarantee_the_higher_one_borrows_first_and_a_limit_holds(direction, backend):
    def assert_shares(expected):
        with jobs(rig, expected.keys() & rig.pods.keys(), direction):
            assert_rates(counting, expected, settle_s=3, windows=1, window_s=2)

    with behind_link([*LEVELS, "limited"]) as rig, enforcing(rig, backend), meter(rig, direction) as counting:
        assert_shares(
            shares({"system": 0.4 * TOTAL_BPS, "neighbour": 0.3 * TOTAL_BPS, "job": 0.3 * TOTAL_BPS})
        )
        assert_shares(shares({"neighbour": 0.7 * TOTAL_BPS, "job": 0.3 * TOTAL_BPS}))
        assert_shares(
            {"limited": about(LIMIT_BPS, burst_bytes=GSO_BYTES), "job": about(TOTAL_BPS - LIMIT_BPS)}
        )


@on_both
@in_both_directions
def test_a_small_team_gets_as_much_as_a_large_one_and_lends_it(direction, backend):
    large, small = team("large", 6), team("small", 1)
    half = about(TOTAL_BPS / 2, 0.15)
    with (
        behind_link(large | small) as rig,
        team_daemon(rig, large | small, backend, total_bps=TOTAL_BPS, policy={"shareBy": "namespace"}),
        meter(rig, direction) as counting,
        jobs(rig, large, direction),
    ):
        with jobs(rig, small, direction):
            assert_rates(
                counting, {tuple(large): half, tuple(small): half}, settle_s=5, windows=1, window_s=2
            )
        assert_rates(counting, {tuple(large): at_least(0.93 * TOTAL_BPS)}, settle_s=3, windows=1, window_s=2)


@pytest.mark.parametrize(
    "case",
    [delayed_link.Case(RX, 50), delayed_link.Case(TX, 50, "tc"), delayed_link.Case(TX, 50, "ebpf")],
    ids=str,
)
def test_the_agent_reports_the_delay_of_a_link_that_is_slower_than_the_total(case):
    agent, client_p95_s = delayed_link.compare(case, 10)
    assert agent["p95_s"] == pytest.approx(client_p95_s, rel=0.2)
    assert agent["slow_s"] > 5

"""Which pods get lower receive windows, and what is due to them."""

from dataclasses import replace

import pytest

from netqos.engine.usage.record import Interval, Use
from netqos.engine.windows import Coverage, batch_pods, left_for, step
from netqos.model.desired import NOTHING, UNSHAPED, Band, DesiredDirection, DesiredPod
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Level, PerDirection, PerLevel
from netqos.model.rules import Rule
from netqos.model.windows import Treatment

BAND = Band(guarantee_bps=30, ceiling_bps=90)


def pod(name, level, *rules, addresses=("10.0.0.1",)):
    rules = PerDirection(tx=(), rx=rules)
    return DesiredPod(
        uid=name, name=name, level=level, limits_bps=NO_LIMITS, rules=rules, addresses=addresses
    )


def test_only_pods_whose_whole_ingress_is_shaped_in_l2_are_chosen():
    pods = (
        pod("job", Level.L2),
        pod("service", Level.L1),
        pod("on the host", Level.L2, addresses=()),
        pod("partly in L1", Level.L2, Rule(matches=(), level=Level.L1)),
    )
    ingress = DesiredDirection(total_bps=100, levels=PerLevel(BAND, BAND, BAND))
    assert batch_pods(replace(NOTHING, pods=pods, directions=PerDirection(tx=UNSHAPED, rx=ingress))) == {
        "job"
    }
    assert not batch_pods(replace(NOTHING, pods=pods))


@pytest.mark.parametrize(("service_bps", "left_bps"), [(0, 90), (40, 60), (95, 30)])
def test_the_jobs_are_due_what_the_others_leave_within_their_band(service_bps, left_bps):
    uses = {"job": Use(Level.L2, 5), "service": Use(Level.L1, service_bps)}
    assert left_for({"job"}, uses, total_bps=100, band=BAND) == left_bps


MB = 1_000_000


def downloads_after(job, shaped_mb, seen_mb):
    """Step through intervals of a second, with the megabytes that the backend and the programs count in each."""
    coverage = Coverage()
    total_bytes = 0
    for second, (shaped, seen) in enumerate(zip(shaped_mb, seen_mb, strict=True)):
        uses = PerDirection(tx={}, rx={job.uid: Use(Level.L2, 8 * shaped * MB)})
        total_bytes += seen * MB
        counters = {(job.uid, 7): {Treatment.BOUNDED: total_bytes}}
        coverage = step(coverage, Interval(start_s=second, end_s=second + 1, uses=uses), [job], counters)
    return coverage.downloads.get(job.uid, {})


@pytest.mark.parametrize(
    ("shaped_mb", "seen_mb", "treatments"),
    [
        pytest.param([0, 100, 0], [0, 100, 0], {Treatment.BOUNDED}, id="a burst"),
        pytest.param(
            [0, 0, 100], [0, 100, 0], {Treatment.BOUNDED}, id="a burst that the backend counts later"
        ),
        pytest.param([100, 0], [0, 0], set(), id="a burst before the programs came"),
        pytest.param(
            [0, 50, 50], [0, 1, 1], {Treatment.BOUNDED, Treatment.UNSEEN}, id="a redirected download"
        ),
        pytest.param([0, 0.1], [0, 0.1], set(), id="a few requests"),
        pytest.param([0, 100, *[0] * 60], [0, 100, *[0] * 60], set(), id="a download a minute ago"),
    ],
)
def test_a_pods_recent_downloads_are_summed_by_treatment(shaped_mb, seen_mb, treatments):
    assert downloads_after(pod("job", Level.L2), shaped_mb, seen_mb).keys() == treatments


def test_a_pod_without_the_programs_has_its_own_reason():
    on_host = pod("on the host", Level.L2, addresses=())
    assert downloads_after(on_host, [0, 5], [0, 0]) == {Treatment.HOST: 5 * MB}

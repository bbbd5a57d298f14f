"""Which receivers fill the link. Rates are percentages of the total."""

import pytest

from netqos.engine.usage.heavy import KEEP_S, REPEAT_S, HeavyReceivers, find, is_host_heavy, step
from netqos.engine.usage.record import Cause, Link, Use, with_shares
from netqos.model.desired import Band
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Level, PerLevel

L0, L1, L2 = Level
BANDS = PerLevel(40, 30, 30).map(lambda bps: Band(guarantee_bps=bps, ceiling_bps=100))
WEB = {"web": Use(L1, 10, drops=3)}


def held(level, rate_bps):
    return Use(level, rate_bps, cause=Cause.LEVEL, is_bulk=True)


def several(use, count=10):
    return {f"job {number}": use for number in range(count)}


@pytest.mark.parametrize(
    ("uses", "full_bps"),
    [
        pytest.param(WEB, (0, 0, 0), id="a service alone"),
        pytest.param(WEB | {"job": held(L2, 85)}, (0, 10, 85), id="a job in L2"),
        pytest.param(WEB | several(held(L2, 8.5)), (0, 10, 85), id="many jobs in L2"),
        pytest.param(WEB | {"job": held(L1, 85)}, (0, 95, 0), id="a job in L1"),
        pytest.param(WEB | several(held(L1, 21), 4), (0, 94, 0), id="four jobs in L1"),
        pytest.param({"web": held(L1, 10), "job": held(L1, 30)}, (0, 33, 0), id="the start of a job"),
        pytest.param(WEB | {"job": held(L0, 45)}, (45, 10, 0), id="a job in L0"),
        pytest.param(WEB | {"job": Use(L1, 20)}, (0, 22, 0), id="bursts beside a busy service"),
        pytest.param({"web": Use(L1, 0.1), "job": Use(L1, 9)}, (0, 9, 0), id="bursts beside a light service"),
        pytest.param(WEB | {"job": Use(L1, 70)}, (0, 0, 0), id="a job on a slower line"),
        pytest.param(
            {"job": held(L1, 20), DOWNLOADS_UID: held(L1, 80)}, (0, 100, 0), id="a job beside a pull"
        ),
        pytest.param(several(held(L1, 3)) | {"job": held(L0, 70)}, (70, 30, 0), id="jobs at their guarantee"),
        pytest.param(WEB | {"dns": Use(L0, 10)}, (90, 10, 0), id="services beside the host's volume"),
        pytest.param({"job": Use(L1, 33)}, (63, 33, 0), id="a job beside the host's volume"),
        pytest.param({"web": Use(L1, 35), "job": held(L2, 65)}, (0, 35, 65), id="a busy service that lends"),
        pytest.param({f"web {number}": Use(L1, 2) for number in range(30)}, (0, 5, 0), id="many services"),
        pytest.param({"web": Use(L1, 0.1)}, (0, 20, 0), id="the late tick of a burst"),
    ],
)
def test_jobs_are_heavy_and_services_are_not(uses, full_bps):
    jobs = {uid for uid in uses if uid.startswith("job") or uid == DOWNLOADS_UID}
    assert find(with_shares(uses, Link()), full_bps=PerLevel(*full_bps), total_bps=100, bands=BANDS) == jobs


def test_a_receiver_is_confirmed_by_its_second_heavy_interval_and_stays_for_minutes():
    state = step(HeavyReceivers(), 1, {"job", "rare"})
    assert not state.confirmed
    state = step(step(state, 2, set()), 20, {"job"})
    state = step(state, 1 + REPEAT_S, {"rare"})
    assert state.confirmed == {"job"}
    assert state.within(0) == {"rare"}
    assert step(state, 19 + KEEP_S, set()).confirmed == {"job"}
    assert not step(state, 20 + KEEP_S, {"job"}).confirmed


@pytest.mark.parametrize(("guarantee_bps", "least_bps"), [(0, 5), (40, 30), (90, 50)])
def test_the_host_is_heavy_near_its_guarantee_but_not_with_a_trickle(guarantee_bps, least_bps):
    heavy_rates = [
        bps for bps in range(100) if is_host_heavy(bps, total_bps=100, guarantee_bps=guarantee_bps)
    ]
    assert heavy_rates == list(range(least_bps, 100))

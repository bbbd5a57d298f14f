import pytest

from netqos.engine.bystanders import Bystanders, Receiver, bulk_receivers, count_job_pods, step
from netqos.model.desired import Band
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Level, PerLevel

L0, L1, L2 = Level


@pytest.mark.parametrize(
    ("bulk", "others"),
    [
        pytest.param([(L2, 2)] * 50, [], id="many batch pods"),
        pytest.param([(L1, 49)] * 2, [(L1, 2)], id="a service in their level"),
        pytest.param([(L2, 15)] * 4, [(L1, 40)], id="a service above its guarantee"),
        pytest.param([(L2, 80)], [(L0, 20)], id="a starved level"),
        pytest.param([(L0, 40), (L1, 30), (L2, 30)], [], id="three greedy levels"),
        pytest.param([(L2, 95), (L2, 5, 5)], [], id="a pod at its limit"),
        pytest.param([(L0, 50), (L2, 50)], [], id="a level at its ceiling"),
    ],
)
def test_bulk_receivers_are_those_that_would_take_more(bulk, others):
    receivers = {number: Receiver(*pod) for number, pod in enumerate(bulk + others)}
    bands = PerLevel(
        *(Band(guarantee_bps=low, ceiling_bps=high) for low, high in ((40, 50), (30, 100), (30, 100)))
    )
    assert bulk_receivers(receivers, bands) == set(range(len(bulk)))


def presence(*intervals):
    state, seen = Bystanders(), []
    for now_s, light, bulk in intervals:
        state = step(state, now_s, active={*light, *bulk}, bulk=set(bulk))
        seen.append(state.is_present)
    return seen


def test_a_pod_is_a_bystander_for_a_minute_after_its_traffic():
    seen = presence((0, ["web"], []), *((now_s, [], ["job"]) for now_s in (1, 59, 61)))
    assert seen == [False, True, True, False]


def test_the_start_and_end_of_a_download_and_the_host_make_no_bystander():
    assert not any(
        presence((0, ["job", DOWNLOADS_UID], []), (1, [], ["job"]), (11, ["job"], []), (21, [], []))
    )


def test_a_jobs_pods_leave_out_l0_and_pods_at_a_low_limit():
    pods = [(L2, 25), (L1, 30), (L0, 40), (L2, 1, 1), (L2, 1, 1)]
    assert count_job_pods({number: Receiver(*pod) for number, pod in enumerate(pods)}) == 2

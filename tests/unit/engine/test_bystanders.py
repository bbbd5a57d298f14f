import pytest

from netqos.engine.bystanders import Bystanders, Receiver, at_limit, in_full_levels, step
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
    assert in_full_levels(receivers, bands) | at_limit(receivers) == set(range(len(bulk)))


def presence(*intervals, light_level=L1, bulk_level=L2):
    state, seen = Bystanders(), []
    for now_s, light, bulk in intervals:
        receivers = dict.fromkeys(light, Receiver(light_level, 1)) | dict.fromkeys(
            bulk, Receiver(bulk_level, 99)
        )
        state = step(state, now_s, receivers, busy=set(bulk), limited=set())
        seen.append(state.is_present)
    return seen


def test_a_pod_is_a_bystander_until_shortly_after_its_traffic_has_ended():
    seen = presence((0, ["web"], []), *((now_s, [], ["job"]) for now_s in (1, 4, 6)))
    assert seen == [False, True, True, False]


def test_a_service_with_rare_requests_stays_a_bystander_between_them():
    seen = presence((0, ["web"], []), (25, ["web"], []), *((now_s, [], ["job"]) for now_s in (49, 74, 76)))
    assert seen == [False, True, True, True, False]


@pytest.mark.parametrize("light_level", Level)
@pytest.mark.parametrize("bulk_level", Level)
def test_no_level_gives_up_headroom_for_a_lower_one(light_level, bulk_level):
    intervals = ((now_s, ["web"], ["job"]) for now_s in (0, 1))
    seen = presence(*intervals, light_level=light_level, bulk_level=bulk_level)
    assert seen[-1] == (light_level.value <= bulk_level.value)


def test_the_start_and_end_of_a_download_and_the_host_make_no_bystander():
    assert not any(
        presence((0, ["job", DOWNLOADS_UID], []), (1, [], ["job"]), (11, ["job"], []), (21, [], []))
    )

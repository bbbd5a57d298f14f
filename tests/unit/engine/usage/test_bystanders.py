import pytest

from netqos.engine.usage.bystanders import Bystanders, step
from netqos.engine.usage.record import Cause, Use
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Level

L0, L1, L2 = Level


def presence(*intervals, light_level=L1, bulk_level=L2):
    state, seen = Bystanders(), []
    for now_s, light, bulk in intervals:
        receivers = dict.fromkeys(light, Use(light_level, 1)) | dict.fromkeys(
            bulk, Use(bulk_level, 99, cause=Cause.LEVEL, is_bulk=True)
        )
        state = step(state, now_s, receivers, heavy=set(bulk), is_contended=True)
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


@pytest.mark.parametrize(
    ("service_level", "job_level", "is_present"), [(None, L2, False), (L1, L2, True), (L2, L1, False)]
)
def test_a_job_whose_bursts_are_shorter_than_an_interval_is_a_bulk_receiver(
    service_level, job_level, is_present
):
    receivers = {"job": Use(job_level, 25, drops=5)}
    if service_level is not None:
        receivers["web"] = Use(service_level, 1, drops=1)
    state = Bystanders()
    for now_s in range(3):
        state = step(state, now_s, receivers, heavy={"job"}, is_contended=True)
    assert (state.bulk, state.is_present) == ({"job"}, is_present)


@pytest.mark.parametrize("service_level", [L1, L2])
def test_a_job_counts_as_a_bulk_receiver_for_five_seconds_after_its_burst(service_level):
    service = {"web": Use(service_level, 1)}
    state = step(Bystanders(), 0, service | {"job": Use(L2, 25, drops=5)}, heavy={"job"}, is_contended=True)
    for now_s in range(1, 10):
        state = step(state, now_s, service, heavy=set(), is_contended=False)
        assert ("job" in state.bulk) == (now_s < 5)
        assert state.active == {"web"} | state.bulk


def test_one_drop_makes_no_bulk_receiver_of_a_service_beside_downloads_at_their_limit():
    receivers = {"job": Use(L2, 90, cause=Cause.LIMIT, is_bulk=True), "web": Use(L1, 5, drops=1)}
    state = Bystanders()
    for now_s in range(2):
        state = step(state, now_s, receivers, heavy={"job"}, is_contended=True)
    assert state.is_present


@pytest.mark.parametrize("has_service", [True, False])
def test_bursts_without_drops_make_no_bystander_of_a_job(has_service):
    receivers = dict.fromkeys(["job", "other"], Use(L2, 25, is_held_by_windows=True))
    if has_service:
        receivers["web"] = Use(L1, 1)
    state = Bystanders()
    for now_s in range(1, 20):
        state = step(state, now_s, receivers, heavy={"job", "other"}, is_contended=True)
        assert bool(state.light) == has_service

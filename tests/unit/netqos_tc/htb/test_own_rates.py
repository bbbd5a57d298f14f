"""Which leaves count as light, and the rates that they get. Rates are bits per second."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.model.levels import Level
from netqos_tc.htb import params
from netqos_tc.htb.leaves import Member, SharedClass
from netqos_tc.model import handles
from tests.unit.netqos_tc.htb.link import FIRST, Link, M

PLAIN = Member(level=Level.L1, limit_bps=None)
SHARED = SharedClass(handles.SHARED_LIMITS[0], Level.L1, 20 * M)


@pytest.mark.parametrize("jobs", [1, 6, 16])
def test_a_service_gets_twice_its_rate_and_a_burst_of_several_messages(jobs):
    link = Link([PLAIN] * 110)
    (service_bps,) = link.second([6 * M, *[194 * M / jobs] * jobs]).values()
    assert 12 * M <= service_bps <= 18 * M
    assert link.burst_bytes(0) > 100_000


@pytest.mark.parametrize(
    ("ended", "rate_bps"), [(PLAIN, M), (replace(PLAIN, limit_bps=90 * M), 75 * M)], ids=["light", "limited"]
)
def test_a_pod_that_has_ended_since_the_latest_second_gets_no_rate_and_the_service_keeps_its_own(
    ended, rate_bps
):
    link = Link([PLAIN, PLAIN, ended])
    before = link.second([M, 120 * M, rate_bps])
    assert before.keys() == {0, 2}
    link.tree = Link([PLAIN, PLAIN]).tree
    assert link.grant().keys() == {0}


def test_a_rare_message_fits_the_burst():
    link = Link([PLAIN] * 3)
    link.second([100_000, 100 * M, 100 * M])
    assert link.burst_bytes(0) > 40_000


@pytest.mark.parametrize(
    ("members", "rates_bps", "has_waited"),
    [
        pytest.param([PLAIN] * 2, [M, 150 * M], False, id="no pod waits"),
        pytest.param([PLAIN] * 2, [M, 30 * M], True, id="bursts within the guarantee"),
        pytest.param([PLAIN, replace(PLAIN, limit_bps=100 * M)], [M, 100 * M], True, id="a pod at its limit"),
        pytest.param([PLAIN, replace(PLAIN, level=Level.L2)], [M, 199 * M], True, id="another level"),
        pytest.param([PLAIN, replace(PLAIN, shared=SHARED)] * 2, [M, 10 * M] * 2, True, id="a shared limit"),
        pytest.param([replace(PLAIN, level=Level.L2)] * 2, [M, 199 * M], True, id="L2"),
        pytest.param([PLAIN] * 4, [45 * M, 50 * M, 50 * M, 55 * M], True, id="all are busy"),
    ],
)
def test_no_rate_is_written_where_it_helps_no_pod(members, rates_bps, has_waited):
    assert Link(members).second(rates_bps, has_waited=has_waited) == {}


@pytest.mark.parametrize("jobs", [1, 2])
def test_a_service_under_a_full_shared_limit_gets_a_rate(jobs):
    assert Link([replace(PLAIN, shared=SHARED)] * 3).second([M, *[19 * M / jobs] * jobs]).keys() == {0}


def test_a_steady_service_keeps_one_rate_until_the_level_has_had_room_for_a_minute():
    link = Link([PLAIN] * 3)
    rates = [link.second([bps, 97 * M, 97 * M]) for bps in (6 * M, 5 * M, 5.8 * M, 4.5 * M, 6 * M)]
    assert rates == [rates[0]] * 5
    for _ in range(59):
        assert link.second([6 * M], has_waited=False) == rates[0]
    assert link.second([6 * M], has_waited=False) == {}


@pytest.mark.parametrize("burst_mbps", [(24,), (17, 7), (22, 2)], ids=["whole", "long tail", "short tail"])
def test_only_the_service_has_a_rate_between_the_bursts_of_jobs(burst_mbps):
    link = Link([PLAIN] * 17, 400 * M)
    for job_mbps in (*burst_mbps, 0, 0, 0, 0, 0) * 15:
        assert link.second([6 * M, *[job_mbps * M] * 16]).keys() == {0}


@pytest.mark.parametrize("service_bps", [100_000, M, 6 * M])
def test_jobs_that_look_light_beside_a_longer_burst_do_not_take_the_services_place(service_bps):
    link = Link([PLAIN] * 17, 400 * M)
    cycle = [[24 * M] * 16, [390 * M], [], [], [], []]
    steady = [[24 * M] * 16] * 5
    granted = [link.second([service_bps, *jobs_bps]) for jobs_bps in cycle * 3 + steady]
    assert [second for second, rates in enumerate(granted) if 0 not in rates] == []


def test_a_service_that_pauses_keeps_its_place_before_a_crowd_of_quiet_pods():
    link = Link([PLAIN] * 110, 400 * M)
    for service_bps in (6 * M, 0, 6 * M, 6 * M) * 3:
        assert 0 in link.second([service_bps, 380 * M, *[50_000] * 108])


def test_a_service_that_starts_a_transfer_after_a_pause_loses_its_rate_at_once():
    link = Link([PLAIN] * 17)
    link.second([M, 199 * M])
    for _ in range(10):
        assert link.second([M]).keys() == {0}
    assert link.second([16 * M, *[11.5 * M] * 16]) == {}


def test_a_steady_pod_loses_its_rate_within_seconds_when_the_share_falls_below_it():
    link = Link([PLAIN] * 17)
    link.second([20 * M, 90 * M, 90 * M])
    jobs_bps = [22 * M] * 8
    for _ in range(4):
        rates = link.second([20 * M, *jobs_bps], waits_from_bps=21 * M)
    assert rates == {}


def test_a_pod_that_alternates_between_light_and_greedy_gets_no_more_than_its_share():
    link, share_bps, sent = Link([PLAIN] * 17), 12 * M, []
    own_bps = 0
    for _ in range(200):
        sent.append(share_bps + own_bps if own_bps else 0.6 * share_bps)
        own_bps = link.second([sent[-1], *[share_bps] * 16]).get(0, 0)
    assert max(sent) > 1.5 * share_bps
    assert sum(sent) / len(sent) <= share_bps


def test_a_limited_pod_whose_turns_fall_short_is_topped_up_to_its_share():
    link, own_bps = Link([replace(PLAIN, limit_bps=25 * M), *[PLAIN] * 15], 300 * M), 0
    for _ in range(4):
        own_bps = link.second([15 * M + own_bps, *[19 * M] * 15]).get(0, 0)
    assert 15 * M + own_bps == pytest.approx(19 * M, rel=0.03)


@pytest.mark.parametrize("part", [0.2, 0.36, 0.5, 0.72])
def test_a_waiting_pod_with_short_turns_is_lifted_only_to_its_share(part):
    """Under a shared limit of 200M, a pod's quantum is 0.72 of its neighbours'."""
    sharing = replace(PLAIN, shared=SharedClass(handles.SHARED_LIMITS[0], Level.L1, 200 * M))
    link, own_bps = Link([sharing, *[PLAIN] * 7], total_bps=1000 * M), 0
    for _ in range(4):
        turn_bps = (320 * M - own_bps) / (7 + part)
        rate_bps = own_bps + part * turn_bps
        assert rate_bps < 1.15 * 40 * M
        own_bps = link.second([rate_bps, *[turn_bps] * 7]).get(0, 0)
    assert rate_bps == pytest.approx(40 * M, rel=0.05)


@pytest.mark.parametrize("total_bps", [200 * M, 1000 * M])
def test_a_service_with_a_limit_gets_twice_its_rate_at_once(total_bps):
    link = Link([replace(PLAIN, limit_bps=total_bps // 2), *[PLAIN] * 16], total_bps)
    service_bps = 0.04 * total_bps
    assert link.second([service_bps, *[0.06 * total_bps] * 16])[0] >= 2 * service_bps


def test_a_limited_pod_that_joins_a_single_job_ends_with_an_equal_share():
    link = Link([replace(PLAIN, limit_bps=150 * M), PLAIN])
    own_bps = link.second([20 * M, 180 * M])[0]
    assert link.second([100 * M + own_bps / 2, 100 * M - own_bps / 2]).get(0, 0) < M


def test_the_faster_of_two_jobs_under_a_shared_limit_loses_its_own_rate():
    """The slower job's queue happens to be empty at each reading, so it gets no rate that would make up for it."""
    link = Link([replace(PLAIN, shared=SHARED)] * 2)
    link.second([3 * M, 17 * M])
    leads_bps = []
    for _ in range(4):
        leads_bps.append(8 * (link.own_rate(FIRST) - link.own_rate(FIRST + 1)))
        link.second([10 * M + leads_bps[-1] / 2, 10 * M - leads_bps[-1] / 2], waits_from_bps=10 * M)
    assert leads_bps[0] > 4 * M
    assert leads_bps[1:] == pytest.approx([bps / 2 for bps in leads_bps[:-1]], rel=0.01)


def test_a_job_that_joins_a_full_shared_limit_gets_no_rate_for_its_first_partial_second():
    link = Link([replace(PLAIN, shared=SHARED)] * 2)
    link.second([20 * M])
    assert link.second([16 * M, 4 * M], waits_from_bps=0) == {}
    assert link.second([10 * M, 10 * M]) == {}


def test_a_light_pod_with_a_limit_that_has_waited_leaves_a_service_its_burst():
    link = Link([PLAIN, replace(PLAIN, limit_bps=100 * M), *[PLAIN] * 6])
    for _ in range(10):
        link.second([100_000, M, *[33 * M] * 6], waits_from_bps=0)
        assert link.burst_bytes(0) > 40_000


def test_few_leaves_that_send_whole_gso_packets_get_a_rate_and_the_busiest_first():
    rates = Link([PLAIN] * 110, 1000 * M).second([6 * M, *[600_000] * 100, *[200 * M] * 4])
    assert 0 in rates
    assert len(rates) * 68_000 * 8 <= 0.015 * 1000 * M


@given(
    total_mbps=st.sampled_from([20, 100, 300, 1000, 25_000]),
    is_sharing=st.lists(st.booleans(), min_size=60, max_size=60),
    seconds=st.lists(st.lists(st.floats(0, 0.02), min_size=58, max_size=58), min_size=1, max_size=3),
)
def test_rates_and_bursts_stay_within_their_budgets(total_mbps, is_sharing, seconds):
    total_bps = total_mbps * M
    link = Link([replace(PLAIN, shared=SHARED) if shares else PLAIN for shares in is_sharing], total_bps)
    for fractions in seconds:
        link.second([total_bps * fraction for fraction in (0.4, 0.4, *fractions)])
        classes = {**link.tree.classes, **link.granted}
        for parent, budget_bps in ((handles.LEVELS[Level.L1], 0.15 * total_bps), (SHARED.minor, 20 * M)):
            below = [classes[leaf] for leaf, path in link.tree.ancestors.items() if parent in path]
            assert 8 * sum(spec.rate for spec in below) <= budget_bps
            added_bytes = sum(params.burst_bytes(spec.buffer, spec.rate) - 3036 for spec in below)
            assert 8 * added_bytes <= 0.1 * budget_bps
        assert all(spec.rate <= spec.ceil for spec in link.granted.values())

"""The control of ingress arrivals, against senders that are a function of the delivered rate."""

import itertools
import statistics
from dataclasses import replace

import pytest

from netqos.engine.capacity.limits import limit_desired_state
from netqos.engine.capacity.state import AppliedTotal
from netqos.engine.control.headroom import update
from netqos.engine.control.reason_text import describe_decision
from netqos.engine.control.reasons import DecisionContext, derive_reasons
from netqos.model.levels import Direction
from netqos.model.traffic import Unit
from netqos.settings.values import Settings
from tests.unit.engine.control.full_line import (
    DESIRED,
    LEVELS,
    LINE,
    TICK_S,
    TOTAL,
    UNIT,
    M,
    Node,
    losing,
    policy_of,
)


@pytest.mark.parametrize("excess", [0.03, 0.1, 0.16])
def test_headroom_drains_a_queue_settles_at_the_excess_and_is_given_back(excess):
    node = Node()
    node.run(1, lambda _: LINE)
    node.run(4, losing(excess))
    # Arrivals may exceed the total by 0.3%, and then by three windows of decay, before a step of 2%.
    assert all(excess - 0.007 < taken < excess + 0.018 for taken in node.run(10, losing(excess)))
    assert node.run(4, losing(0))[-1] == 0


@pytest.mark.parametrize("limit", [0.1, 0.2])
def test_steady_downloads_that_queue_nowhere_cost_only_brief_trials(limit):
    node = Node()
    node.policy = replace(node.policy, max_headroom_bps=round(limit * TOTAL))
    taken = node.run(10, lambda delivered: delivered + 0.04)
    assert 0 < statistics.mean(taken) < 0.015


def test_senders_that_burst_keep_a_small_headroom():
    pattern = itertools.cycle((-0.1, *[0.04] * 9))
    taken = Node().run(10, lambda delivered: delivered + next(pattern))
    assert min(taken[50:]) > 0.02


def test_a_link_with_headroom_stays_in_contention_and_says_why():
    node = Node()
    node.run(5, losing(0.16))
    why = derive_reasons(DecisionContext(node.decision, node.policy, node.state))
    assert node.decision.contention
    assert node.decision.room_bps == TOTAL
    assert why.contention.used_bps == pytest.approx(why.contention.total_bps, rel=0.03)
    assert "headroom" in describe_decision(why)


@pytest.mark.parametrize(
    "loads",
    [(1.1, 0.9), (1.02, 1.02, 0.96), (0.3, 1.02, 1.02, 1.02), (1.6, 1.4, 1.5, 0.9, 0.9)],
    ids=["GSO packets", "sawtooth", "catching up", "faster line"],
)
def test_arrivals_that_fill_no_line_cost_nothing(loads):
    pattern = itertools.cycle(loads)
    assert max(Node().run(5, lambda _: next(pattern))) == 0


def test_a_lines_burst_after_a_lull_does_not_pass_for_a_faster_line():
    pattern = itertools.cycle((0.8, 1.25, *[LINE] * 10))
    assert Node().run(1, lambda _: next(pattern))[-1] > 0.15


@pytest.mark.parametrize(("others", "limit"), [((0, 0), 0.2), ((0.3, 0.3), 0.08), ((0.4, 0.3), 0)])
def test_headroom_stays_within_its_limit_and_what_is_lent(others, limit):
    assert Node(others).run(2, lambda _: LINE)[-1] == pytest.approx(limit, abs=0.001)


def test_headroom_shrinks_at_once_with_the_room():
    node = Node()
    node.run(2, lambda _: LINE)
    held = node.state.headroom
    after = update(
        held, held.base, room_bps=100 * M, host_bps=900 * M, bands=LEVELS.levels, max_bps=held.max_bps
    )
    assert (held.bps, after.bps) == (200 * M, 50 * M)


def test_a_flood_gets_the_headroom_back_for_ever_longer():
    taken = Node().run(90, lambda _: LINE)
    pauses_s = [
        round(len(list(ticks)) * TICK_S) for is_taken, ticks in itertools.groupby(taken, bool) if not is_taken
    ]
    assert pauses_s[1:5] == [5, 10, 20, 20]


def test_trials_between_two_floods_do_not_prolong_the_pause():
    node = Node()
    node.run(25, lambda _: LINE)
    node.run(130, lambda delivered: delivered + 0.04)
    node.run(6, lambda _: LINE)
    assert node.state.headroom.backoff_s == 5


@pytest.mark.parametrize(("is_estimate", "lowest_mbps"), [(True, 800), (False, 760)])
def test_headroom_and_the_estimators_cut_together_stay_within_the_limit(is_estimate, lowest_mbps):
    node = Node()
    node.run(2, losing(0.1))
    limits = {UNIT: AppliedTotal(950 * M, is_estimate=is_estimate)}
    node.policy = policy_of(limit_desired_state(DESIRED, limits, Settings()))
    taken = node.run(2, lambda _: LINE)
    assert taken[0] == 0
    assert 950 - 1000 * max(taken) == pytest.approx(lowest_mbps)


@pytest.mark.parametrize(
    "policy", [policy_of(ingress_headroom=0), policy_of(unit=Unit(Direction.TX, "eth0"))]
)
def test_none_is_taken_if_it_is_off_or_for_egress(policy):
    node = Node()
    node.policy = policy
    assert max(node.run(2, losing(0.1))) == 0


def test_a_margin_stays_beside_a_long_queue_and_ends_with_it():
    node = Node()
    node.run(1, losing(0.3))
    node.policy = policy_of(replace(DESIRED, overloading=frozenset({"job"})))
    node.run(4, losing(0))
    node.state = replace(node.state, headroom=node.state.headroom.for_new_senders())
    assert set(node.run(10, losing(0))) == {0.08}
    node.policy = policy_of()
    assert node.run(0.1, losing(0))[-1] == 0

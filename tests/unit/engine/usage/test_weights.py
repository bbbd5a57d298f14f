"""The pods' weights, in a model of a level that gives each pod its weighted max-min share. Rates are Mbit/s."""

import math
from dataclasses import replace
from random import Random

import pytest

from netqos.engine.usage import weights
from netqos.engine.usage.record import Cause, PodCounters, Use
from netqos.engine.usage.shares import Leaf, Share, shares_of
from netqos.model.desired import SharedLimit
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.rules import Rule
from netqos.model.weights import MAX_POD_WEIGHT, Sharer
from netqos.testing import states

LEVEL_RATE = 60
GREEDY = math.inf
L1, L2 = Level.L1, Level.L2


def member(team, number, weight=1):
    return replace(states.pod(f"{team}{number}", L2), name=f"{team}/{number}", weight=weight)


def run(demands, *, intervals=1, team_weights=None, chosen=None):
    """Return the teams' rates after so many intervals, and the last weights. `demands` has a list for each team."""
    wanted = {
        member(team, number, (team_weights or {}).get(team, 1)): demand
        for team, own in demands.items()
        for number, demand in enumerate(own)
    }

    def divide(chosen):
        weight_of = {pod: chosen.get(Sharer(pod.uid, L2), 1) for pod in wanted}
        left_rate, left_weight = LEVEL_RATE, sum(weight_of.values())
        for pod in sorted(wanted, key=lambda pod: wanted[pod] / weight_of[pod]):
            rate = min(wanted[pod], left_rate * weight_of[pod] / left_weight)
            left_rate, left_weight = left_rate - rate, left_weight - weight_of[pod]
            yield Share(pod, Use(L2, rate, weight=weight_of[pod]), waits_for_level=rate < wanted[pod])

    chosen = chosen or {}
    for _ in range(intervals):
        chosen = weights.choose(divide(chosen))
    shares = list(divide(chosen))
    rates = {
        team: sum(share.use.rate_bps for share in shares if share.pod.namespace == team) for team in demands
    }
    return rates, chosen


@pytest.mark.parametrize(
    ("small", "small_rate", "weight"), [([GREEDY] * 2, 30, 10), ([10], 10, 20), ([1], 1, 1)], ids=str
)
def test_the_modules_examples_hold_after_one_interval_and_stay(small, small_rate, weight):
    for intervals in (1, 2, 5):
        rates, chosen = run({"a": [GREEDY] * 20, "b": small}, intervals=intervals)
        assert rates == pytest.approx({"a": LEVEL_RATE - small_rate, "b": small_rate}, rel=0.02)
        assert chosen.get(Sharer(member("b", 0).uid, L2), 1) == pytest.approx(weight, rel=0.03)


def test_teams_share_in_proportion_to_their_weights():
    rates, _ = run({"a": [GREEDY] * 7, "b": [GREEDY] * 3, "c": [GREEDY]}, team_weights={"a": 3, "b": 2})
    assert rates == pytest.approx({"a": 30, "b": 20, "c": 10}, rel=0.04)


def test_many_light_pods_count_for_their_team_only_while_it_has_more_than_a_team_that_waits():
    assert run({"a": [1.5] * 30, "b": [GREEDY]}, intervals=2)[0]["b"] == pytest.approx(30, rel=0.03)
    assert run({"a": [0.5] * 30, "b": [GREEDY]}, intervals=2)[1] == {}


def test_pods_that_start_together_gain_their_team_no_more_than_sharing_by_pod():
    _, chosen = run({"a": [GREEDY] * 20, "b": [GREEDY, *[0.01] * 19]}, intervals=2)
    all_busy = {"a": [GREEDY] * 20, "b": [GREEDY] * 20}
    assert run(all_busy, intervals=0, chosen=chosen)[0]["a"] >= 20
    assert run(all_busy, chosen=chosen) == (pytest.approx({"a": 30, "b": 30}), {})


def test_a_level_with_room_has_no_weights_and_no_weight_exceeds_the_limit():
    assert run({"a": [1] * 20, "b": [20]})[1] == {}
    assert set(run({"a": [GREEDY] * 20, "b": [GREEDY]}, team_weights={"b": 100})[1].values()) == {
        MAX_POD_WEIGHT
    }


def test_the_limit_of_a_weight_keeps_the_proportions_of_the_heavier_teams():
    rates, _ = run({"a": [GREEDY] * 20, "b": [GREEDY], "c": [GREEDY]}, team_weights={"b": 100, "c": 10})
    assert rates["b"] / rates["c"] == pytest.approx(10, rel=0.04)


def test_all_pods_below_a_shared_limit_get_the_same_weight():
    limit = SharedLimit(namespace="b", level=L2, bps=PerDirection(tx=5, rx=None))
    first, second = (replace(member("b", number), shared_limit=limit) for number in range(2))
    shares = [Share(member("a", number), Use(L2, 2.75), waits_for_level=True) for number in range(20)]
    shares += [
        Share(first, Use(L2, 4.75, weight=20), waits_for_level=False),
        Share(second, Use(L2, 0.25), waits_for_level=False),
    ]
    chosen = weights.choose(shares)
    assert chosen[Sharer(first.uid, L2)] == chosen[Sharer(second.uid, L2)]


@pytest.mark.parametrize("seed", range(20))
def test_the_teams_that_want_more_soon_get_nearly_equal_rates(seed):
    random = Random(seed)
    demands = {
        team: [GREEDY, *(random.choice([GREEDY, random.uniform(0, 3)]) for _ in range(random.randrange(20)))]
        for team in "abc"
    }
    rates, _ = run(demands, intervals=5)
    assert rates == pytest.approx(dict.fromkeys("abc", 20), rel=0.15)


def test_the_hosts_downloads_count_as_one_team_of_four_pods():
    downloads = replace(member("host", 0), uid=DOWNLOADS_UID, name=DOWNLOADS_UID)
    shares = [
        Share(downloads, Use(L2, 48), waits_for_level=True),
        Share(member("a", 0), Use(L2, 12), waits_for_level=True),
    ]
    assert weights.choose(shares) == {Sharer(member("a", 0).uid, L2): 4}


def shares_with(rule, *leaves):
    """The pod is in L1, and waits there."""
    pod = replace(member("a", 0), level=L1, rules=PerDirection(tx=(rule,), rx=()))
    use = Use(L1, sum(leaf.rate_bps for leaf in leaves), cause=Cause.LEVEL)
    found = shares_of(pod, Direction.TX, use, leaves, weights={Sharer(pod.uid, L2): 5})
    return [(share.use.level, share.use.rate_bps, share.use.weight, share.waits_for_level) for share in found]


def leaf(level, rule, rate, *, has_own_share=False):
    return Leaf(level, rule, has_own_share, rate, PodCounters(backlog_bytes=3000))


def test_a_rules_traffic_counts_in_the_rules_level():
    found = shares_with(Rule(matches=(), level=L2), leaf(L1, None, 3), leaf(L2, 0, 7))
    assert found == [(L1, 3, 1, True), (L2, 7, 5, True)]


@pytest.mark.parametrize(("rate", "wants_more"), [(5, True), (10, False)])
def test_a_rule_at_its_maximum_wants_no_more(rate, wants_more):
    assert shares_with(Rule(matches=(), maximum_bps=10), leaf(L1, 0, rate)) == [(L1, rate, 1, wants_more)]


@pytest.mark.parametrize(("has_own_share", "rates"), [(True, [4, 4]), (False, [8])])
def test_a_rule_is_a_share_only_where_the_backend_makes_it_one(has_own_share, rates):
    leaves = (leaf(L1, rule, 4, has_own_share=has_own_share) for rule in (None, 0))
    assert [rate for _level, rate, *_ in shares_with(Rule(matches=(), maximum_bps=100), *leaves)] == rates

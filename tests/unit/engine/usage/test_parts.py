"""The teams' parts of a level, against a level that serves its pods equally. Rates are in Mbit/s."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.engine.usage import parts
from netqos.engine.usage.parts import Capacity, Division, fair_rate
from netqos.engine.usage.team_loads import Load
from netqos.model.desired import Band, Team
from netqos.model.levels import Level, PerLevel
from netqos.testing.states import M

GREEDY = math.inf
BAND = Band(guarantee_bps=10 * M, ceiling_bps=60 * M)


def team(name):
    return Team(name, Level.L2)


class FairLevel:
    """L2 alone on a link of 60M, of which it really gets `carried`. A team is a number of pods and what each wants."""

    def __init__(self, carried=60, **settings):
        self.carried_bps, self.settings, self.division = carried * M, settings, Division()

    def run(self, steps, **teams):
        for _ in range(steps):
            ceilings = self.division.parts
            claims = {
                name: (min(pods * wanted * M, ceilings.get(team(name), math.inf)), pods)
                for name, (pods, wanted) in teams.items()
            }
            share_bps = fair_rate(claims.values(), self.carried_bps)
            rates = {name: min(bps, pods * share_bps) for name, (bps, pods) in claims.items()}
            loads = {
                team(name): Load(
                    rates[name], rates[name] / pods, rates[name] < 0.999 * pods * wanted * M
                )._replace(**self.settings.get(name, {}))
                for name, (pods, wanted) in teams.items()
            }
            capacity = Capacity(
                60 * M, PerLevel(BAND, BAND, BAND), PerLevel(0, 0, round(sum(rates.values())))
            )
            self.division = parts.divide(self.division, loads, capacity)
        return {name: bps / M for name, bps in rates.items()}


def test_only_the_team_with_more_pods_gets_a_ceiling_which_ends_with_the_other_team():
    level = FairLevel()
    assert level.run(2, large=(20, GREEDY), small=(2, GREEDY)) == {"large": 30, "small": 30}
    assert level.division.parts == {team("large"): 30 * M}
    level.run(1, large=(20, GREEDY))
    assert level.division.parts == {team("large"): 60 * M}  # its queue drains first
    assert level.run(1, large=(20, GREEDY)) == {"large": 60}
    assert level.division == Division()


@pytest.mark.parametrize(
    ("earlier_part", "large", "ceiling", "is_steady"),
    [
        pytest.param(30, 29, 60, True, id="a team at its part"),
        pytest.param(30, 15, 60, False, id="bursts below the part"),
        pytest.param(None, 40, 60, False, id="a long burst before any part"),
        pytest.param(9, 9, 18, False, id="a level whose ceiling leaves the link empty"),
    ],
)
def test_a_load_is_steady_if_only_a_part_keeps_it_from_filling_the_link(
    earlier_part, large, ceiling, is_steady
):
    earlier = Division({team("large"): earlier_part * M} if earlier_part else {})
    loads = {
        team("large"): Load(large * M, large * M / 20, has_waited=True),
        team("small"): Load(4 * M, 2 * M, has_waited=True),
    }
    bands = PerLevel(BAND, BAND, Band(guarantee_bps=10 * M, ceiling_bps=ceiling * M))
    division = parts.divide(earlier, loads, Capacity(60 * M, bands, PerLevel(0, 0, (large + 4) * M)))
    assert team("large") in division.parts
    assert division.is_load_steady == is_steady


def test_a_light_namespace_and_a_level_with_room_cause_no_ceiling():
    for teams in ({"large": (20, GREEDY), "light": (1, 1)}, {"large": (20, 2), "small": (1, 15)}):
        level = FairLevel()
        level.run(3, **teams)
        assert level.division == Division()


def test_a_team_that_needs_less_than_its_part_gets_that_and_then_its_part():
    level = FairLevel()
    assert level.run(3, large=(20, GREEDY), small=(1, 10)) == {"large": pytest.approx(48.4), "small": 10}
    assert level.run(3, large=(20, GREEDY), small=(1, GREEDY))["small"] == 30


@pytest.mark.parametrize("carried", [58, 56, 54, 50])
def test_a_level_that_carries_less_than_estimated_does_not_squeeze_the_small_team_out(carried):
    level = FairLevel(carried)
    rates = [level.run(1, large=(20, GREEDY), small=(1, 20))["small"] for _ in range(40)]
    assert sum(rates[2:]) / 38 >= 20 - (60 - carried) / 2


def test_a_chance_wait_of_a_steady_team_costs_the_others_little():
    level = FairLevel(small={"has_waited": True})
    level.division = Division({team("large"): 47 * M}, {team("small"): 10 * M})
    assert level.run(5, large=(20, GREEDY), small=(1, 10))["large"] >= 46


def test_a_raise_that_is_not_taken_is_offered_in_every_second_interval_only():
    level = FairLevel(small={"has_waited": True})
    level.division = Division({team("large"): 42 * M}, {team("small"): 15 * M})
    used = [sum(level.run(1, large=(20, GREEDY), small=(1, 15)).values()) for _ in range(5)]
    assert used[1:] == pytest.approx([56.55, 58.2, 56.55, 58.2])
    assert level.run(4, large=(20, GREEDY), small=(1, GREEDY))["small"] >= 29


def test_a_ceiling_leaves_room_for_minimums_and_is_not_set_above_a_shared_limit():
    for settings, expected in (
        ({"minimums_bps": 20 * M}, {team("large"): 40 * M}),
        ({"limit_bps": 25 * M}, {}),
    ):
        level = FairLevel(large=settings)
        level.run(1, large=(20, GREEDY), small=(1, GREEDY))
        assert level.division.parts == expected


TEAMS = st.lists(
    st.tuples(st.integers(1, 50), st.one_of(st.just(GREEDY), st.floats(0.1, 40)), st.integers(1, 4)),
    min_size=1,
    max_size=6,
)


@given(TEAMS)
def test_every_team_gets_about_its_max_min_part_and_the_level_stays_used(drawn):
    teams = {f"t{number}": (pods, wanted / pods) for number, (pods, wanted, _) in enumerate(drawn)}
    level = FairLevel(**{f"t{number}": {"weight": weight} for number, (_, _, weight) in enumerate(drawn)})
    level.run(6, **teams)
    runs = [level.run(1, **teams) for _ in range(6)]
    unit = fair_rate([(wanted, weight) for _, wanted, weight in drawn], 60)
    due = {name: min(wanted, weight * unit) for name, (_, wanted, weight) in zip(teams, drawn, strict=True)}
    for name, (_, wanted, weight) in zip(teams, drawn, strict=True):
        rate = sum(run[name] for run in runs) / 6
        assert rate >= 0.85 * min(wanted, 60 * weight / sum(other[2] for other in drawn))
        assert rate >= min(
            0.85 * due[name], due[name] - 0.07 * 60
        )  # what the others leave, less their margins
    assert sum(sum(run.values()) for run in runs) / 6 >= 0.93 * sum(due.values())

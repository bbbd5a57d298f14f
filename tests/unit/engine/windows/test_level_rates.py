"""What is due to each group of receivers. Rates are percentages of the total."""

import pytest

from netqos.engine.usage.record import Use
from netqos.engine.windows.level_rates import Ingress, group_rates, level_rate
from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos.model.windows import REST_OF_HOST_UID, Group

L0, L1, L2 = Level
BANDS = PerLevel(
    Band(guarantee_bps=10, ceiling_bps=50),
    Band(guarantee_bps=30, ceiling_bps=100),
    Band(guarantee_bps=20, ceiling_bps=90),
)


def rate(group, *, light=(), heavy=(), latest_bps=None, host_bps=0):
    """Return the level rate of a group whose only member has 5 now."""
    uses = {f"light {number}": Use(*use) for number, use in enumerate(light)}
    heavy_uses = {f"heavy {number}": Use(*use) for number, use in enumerate(heavy)}
    uses |= heavy_uses | {"job": Use(group.level, 5), REST_OF_HOST_UID: Use(L0, host_bps)}
    return level_rate(group, {"job"}, Ingress(100, BANDS, uses, {"job", *heavy_uses}, latest_bps))


@pytest.mark.parametrize(("service_bps", "left_bps"), [(0, 90), (40, 60), (95, 21)])
def test_a_group_gets_what_higher_levels_leave_within_its_band(service_bps, left_bps):
    """The least rate is a little above the guarantee of 20."""
    assert rate(Group.L2, heavy=[(L1, service_bps)]) == left_bps


def test_a_lower_level_keeps_its_guarantee_or_all_of_its_light_traffic():
    assert rate(Group.L1, light=[(L0, 5), (L1, 10)], heavy=[(L2, 80)]) == 65
    assert rate(Group.L1, heavy=[(L2, 15)]) == 85
    assert rate(Group.L1, light=[(L2, 25)]) == 75


def test_a_heavy_rival_in_the_same_level_is_due_only_an_equal_share():
    assert rate(Group.L1, light=[(L1, 10)], heavy=[(L1, 85)]) == 45
    assert rate(Group.L1, heavy=[(L1, 20)]) == 80


def test_the_rest_of_the_host_counts_as_l0_but_has_no_ceiling():
    assert rate(Group.L2, host_bps=30, latest_bps=PerLevel(0, 0, 5)) == 70
    assert rate(Group.L0, light=[(L1, 10)]) == 50
    assert rate(Group.HOST, light=[(L1, 10)]) == 90


def test_traffic_that_has_just_ended_no_longer_counts():
    assert rate(Group.L2, heavy=[(L1, 70)], latest_bps=PerLevel(0, 15, 5)) == 85


def test_a_rival_is_due_its_weighted_share():
    uses = {"job": Use(L1, 5), "rival": Use(L1, 90, weight=1.5)}
    assert level_rate(Group.L1, {"job"}, Ingress(100, BANDS, uses, set(uses))) == 40


def test_the_link_rate_adds_the_other_groups_but_not_the_traffic_that_the_programs_miss():
    uses = {"service": Use(L1, 10), "job": Use(L2, 50), REST_OF_HOST_UID: Use(L0, 40)}
    ingress = Ingress(100, BANDS, uses, {"job", REST_OF_HOST_UID})
    assert group_rates({Group.L2: {"job"}}, ingress) == {Group.L2: (50, 50, 21, 1)}
    both = group_rates({Group.L2: {"job"}, Group.HOST: {REST_OF_HOST_UID}}, ingress)
    assert both == {Group.L2: (50, 90, 21, 5 / 9), Group.HOST: (70, 90, 70, 7 / 9)}


@pytest.mark.parametrize(("l2_bps", "sure_bps"), [(20, 21), (25, 50)])
def test_on_a_full_link_a_group_gets_the_rest_of_its_guarantee_and_what_a_lower_level_borrows(
    l2_bps, sure_bps
):
    uses = {
        "service": Use(L1, 10),
        "job": Use(L1, 40),
        "batch": Use(L2, l2_bps),
        REST_OF_HOST_UID: Use(L0, 20),
    }
    ingress = Ingress(100, BANDS, uses, {"job", "batch", REST_OF_HOST_UID})
    assert group_rates({Group.L1: {"job"}}, ingress)[Group.L1].sure_bps == sure_bps


def test_while_all_heavy_traffic_is_shaped_each_group_has_a_whole_queue():
    uses = {"job": Use(L1, 70), "batch": Use(L2, 20), REST_OF_HOST_UID: Use(L0, 0)}
    rates = group_rates({Group.L1: {"job"}, Group.L2: {"batch"}}, Ingress(100, BANDS, uses, {"job", "batch"}))
    assert rates == {Group.L1: (80, 100, 31, 1), Group.L2: (30, 100, 21, 1)}

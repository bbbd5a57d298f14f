"""Own rates beside leaves that have a weight."""

from netqos.model.levels import Level
from netqos_tc.htb.leaves import Member
from tests.unit.netqos_tc.htb.link import FIRST, Link, M

JOB = Member(level=Level.L2, limit_bps=None)


def test_a_light_pod_in_l2_gets_an_own_rate_only_beside_a_weighted_one():
    link = Link([JOB] * 3)
    assert not link.second([M, 49 * M, 49 * M])
    link.tree = link.tree.with_weights({FIRST + 2: 2})
    assert list(link.second([M, 33 * M, 66 * M])) == [0]


def test_busy_pods_are_not_light_beside_a_faster_one_with_a_weight():
    link = Link([Member(level=Level.L1, limit_bps=None)] * 11)
    link.tree = link.tree.with_weights({FIRST: 15})
    for _ in range(3):
        assert not link.second([120 * M, *[8 * M] * 10])

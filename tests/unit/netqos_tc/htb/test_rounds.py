"""Which leaves split their GSO packets."""

import pytest

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos.testing.states import M
from netqos_tc.htb.leaves import Member, TreeParameters, leaf_factory
from netqos_tc.htb.tree import build_tree


@pytest.mark.parametrize("level", Level)
@pytest.mark.parametrize(("total_bps", "kind"), [(200 * M, "tbf"), (300 * M, "bfifo")])
def test_the_leaves_of_all_levels_split_alike(level, total_bps, kind):
    """Whole packets of one level would delay the split ones of another, and take more than their share."""
    band = Band(guarantee_bps=total_bps // 3, ceiling_bps=total_bps)
    parameters = TreeParameters(ifindex=2, mtu=1500, total_bps=total_bps, bands=PerLevel(band, band, band))
    member = Member(level=level, limit_bps=None)
    _leaf, queue = leaf_factory(parameters, {0x1000: member}, ()).member(member)
    assert queue.kind == kind


@pytest.mark.parametrize(
    ("settings", "levels"), [({}, {Level.L2}), ({"has_tbf": False}, set()), ({"codel_ms": 5}, set())]
)
def test_a_tree_names_the_levels_whose_packets_it_really_splits(settings, levels):
    """Receive windows stay smaller there, which would cost a pod its share if packets stayed whole."""
    fast, slow = (Band(guarantee_bps=100 * M, ceiling_bps=ceiling * M) for ceiling in (1000, 200))
    bands = PerLevel(fast, fast, slow)
    parameters = TreeParameters(ifindex=2, mtu=1500, total_bps=1000 * M, bands=bands, **settings)
    assert build_tree(parameters, {}, {}).split_levels == levels

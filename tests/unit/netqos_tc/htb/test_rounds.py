"""Which leaves split their GSO packets."""

import pytest

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos.testing.states import M
from netqos_tc.htb.leaves import Member, TreeParameters, leaf_factory


@pytest.mark.parametrize("level", Level)
@pytest.mark.parametrize(("total_bps", "kind"), [(200 * M, "tbf"), (300 * M, "bfifo")])
def test_the_leaves_of_all_levels_split_alike(level, total_bps, kind):
    """Whole packets of one level would delay the split ones of another, and take more than their share."""
    band = Band(guarantee_bps=total_bps // 3, ceiling_bps=total_bps)
    parameters = TreeParameters(ifindex=2, mtu=1500, total_bps=total_bps, bands=PerLevel(band, band, band))
    member = Member(level=level, limit_bps=None)
    _leaf, queue = leaf_factory(parameters, {0x1000: member}, ()).member(member)
    assert queue.kind == kind

"""The length of a leaf's queue."""

import pytest

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos_tc.htb.leaves import TreeParameters

M = 1_000_000


@pytest.mark.parametrize(("limit_bps", "length"), [(None, 140_423), (100 * M, 250_945), (200 * M, 300_907)])
def test_a_limit_above_the_guarantee_lengthens_the_queue_up_to_four_times(limit_bps, length):
    band = Band(guarantee_bps=30 * M, ceiling_bps=300 * M, enabled=True)
    parameters = TreeParameters(ifindex=7, mtu=1500, total_bps=300 * M, bands=PerLevel(band, band, band))
    assert parameters.workload_queue(Level.L1, limit_bps).limit == length

"""Which ticks count as a full link. The total is 800 bit/s, so a full second has 100 bytes."""

import pytest

from netqos.model.levels import Direction, PerLevel
from netqos.model.traffic import Decision, Unit
from netqos.status.rates.full_ingress import FullIngress


def totals(l1_rates_bps, *, elapsed_s=0.1, host_bps=0, headroom_bps=0):
    full = FullIngress()
    for bps in l1_rates_bps:
        decision = Decision(
            unit=Unit(Direction.RX, "ifb0"),
            at_s=0,
            elapsed_s=elapsed_s,
            rates_bps=PerLevel(0, bps, 0),
            backlogged=PerLevel(l0=False, l1=False, l2=False),
            contention=False,
            ceilings_bps=PerLevel(800, 800, 800),
            changed=False,
            headroom_bps=headroom_bps,
        )
        full.add(decision, total_bps=800, host_bps=host_bps)
    return tuple(full.totals())


def test_only_full_ticks_count_and_headroom_and_the_host_fill_them_too():
    assert totals([80, 800, 640]) == (0, 10, 0)
    assert totals([640], headroom_bps=160) == (0, 8, 0)
    assert totals([80], host_bps=720) == (9, 1, 0)


@pytest.mark.parametrize(
    ("rates_bps", "full_bytes"), [([0, 320], 10), ([320, 320], 0)], ids=["a burst", "steady"]
)
def test_a_long_tick_counts_if_a_burst_has_raised_it(rates_bps, full_bytes):
    assert totals(rates_bps, elapsed_s=0.25) == (0, full_bytes, 0)

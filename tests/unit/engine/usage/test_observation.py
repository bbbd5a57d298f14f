from dataclasses import replace

import pytest

from netqos.engine.usage.observation import Excess, Moved, Observation, step
from netqos.model.levels import Direction, Level, PerLevel
from tests.unit.engine.usage.nodes import M, both, node

BATCH = ("batch", Direction.TX)


def observe(desired, *seconds, state=None):
    """Each second is the Mbit/s of the first uplink, of `web` and of `batch`."""
    state = state or Observation()
    for second in seconds:
        link, web, batch = (int(mbps * M / 8) for mbps in second)
        state = step(state, desired, both(Moved({0: link}, {"web": web, "batch": batch})), 1.0)
    return state


def test_the_shares_cover_only_the_time_in_which_the_link_was_full():
    link = observe(node(), (80, 80, 0), (96, 16, 72), (96, 16, 72), (8, 0, 8)).links.tx
    assert (link.full_s, link.full_bytes) == (2, PerLevel(2 * M, 4 * M, 18 * M))
    assert link.rates_bps == PerLevel(0, 0, 8 * M)


def test_traffic_within_the_node_does_not_fill_the_link():
    link = observe(node(), (8, 4000, 4000)).links.tx
    assert (link.full_s, sum(link.rates_bps)) == (0, 8 * M)


@pytest.mark.parametrize(("desired", "full_s"), [(node(uplinks=2), 1), (node(total_bps=None), 0)])
def test_one_full_uplink_is_enough_and_an_unknown_total_is_never_full(desired, full_s):
    assert observe(desired, (96, 0, 96)).links.tx.full_s == full_s


def test_the_hosts_downloads_count_in_their_level():
    links = observe(replace(node(), host_ingress=Level.L1), (8, 0, 0)).links
    assert (links.tx.rates_bps, links.rx.rates_bps) == (PerLevel(8 * M, 0, 0), PerLevel(0, 8 * M, 0))


@pytest.mark.parametrize(
    ("pods", "counted_bytes"), [((), 0), (node().pods, 12 * M)], ids=["unknown", "known"]
)
def test_while_a_source_is_missing_the_levels_get_bytes_only_if_the_pods_are_known(pods, counted_bytes):
    link = observe(replace(node(), complete=False, pods=pods), (96, 0, 96)).links.tx
    assert (link.full_s, sum(link.full_bytes), sum(link.sent_bytes)) == (1, counted_bytes, counted_bytes)


def test_only_the_time_above_the_current_limit_counts():
    state = observe(node(), *((50, 0, mbps) for mbps in (0, 9.6, 32, 16, 10)))
    assert state.excesses[BATCH] == Excess(10 * M, 2, 32 * M)
    assert observe(node(limit_bps=40 * M), (50, 0, 32), state=state).excesses[BATCH].seconds == 0


def test_a_pod_that_has_just_started_has_no_part_in_a_slow_counters_traffic():
    assert Moved({0: 100}, {"batch": 100}, past_pods={}).link_pods == {}
    assert Moved({0: 100}, {"batch": 100}).link_pods == {"batch": 100}

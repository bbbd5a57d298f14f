"""The bytes that the IFB's tree drops, from readings of the redirects and of the root qdisc."""

import pytest

from netqos.linux.traffic_control.tc import Counters
from netqos_tc.htb.queue_lengths import gso_bytes
from netqos_tc.kernel.dropped_bytes import DroppedBytes, with_segment_headers

MTU = 1500
FIRST = Counters(sent_bytes=1_000_000, drops=5)
SECOND = Counters(sent_bytes=1_100_000, backlog_bytes=20_000, drops=25)


def dropped_between(redirected_bytes, *, other_nic_bytes=0):
    dropped = DroppedBytes(MTU)
    dropped.add(FIRST, 1_007_000, other_nic_bytes=0)
    assert (dropped.total, dropped.is_outdated(FIRST), dropped.is_outdated(SECOND)) == (0, False, True)
    dropped.add(SECOND, redirected_bytes, other_nic_bytes=other_nic_bytes)
    return dropped.total


def test_what_was_neither_sent_nor_queued_was_dropped():
    assert dropped_between(1_157_000) == 30_000


def test_drops_do_not_count_while_a_limit_on_another_nic_is_in_use():
    assert dropped_between(1_157_000, other_nic_bytes=1514) == 0


@pytest.mark.parametrize(("redirected_bytes", "packets"), [(0, -1), (10**12, 21)])
def test_a_restarted_counter_moves_the_total_by_at_most_the_dropped_packets(redirected_bytes, packets):
    assert dropped_between(redirected_bytes) == packets * gso_bytes(MTU)


def test_segments_that_a_splitting_leaf_drops_count_although_the_root_has_no_new_drop():
    dropped = DroppedBytes(MTU, splits=True)
    dropped.add(FIRST, 1_007_000, other_nic_bytes=0)
    partly_accepted = SECOND._replace(sent_packets=66, drops=FIRST.drops)
    assert dropped.is_outdated(partly_accepted)
    dropped.add(partly_accepted, 1_327_000, other_nic_bytes=0)
    assert dropped.total == 200_000


def test_a_gro_packet_counts_as_its_frames():
    assert with_segment_headers(10 * 1448 + 52, 1, mtu=MTU) == 10 * 1514

from functools import reduce

from netqos.engine.sustained import Interval, Sustained, step
from netqos.model.traffic import wire_bytes

M = 10**6


def after(*mbits_per_second):
    return reduce(step, (Interval(1.0, mbits * M) for mbits in mbits_per_second), Sustained())


def test_there_is_no_rate_before_five_seconds():
    assert (after(*[60] * 4).highest_bps, after(*[60] * 5).highest_bps) == (None, 60 * M)


def test_a_burst_of_one_second_is_not_sustained():
    assert after(0, 0, 100, 0, 0, 0).highest_bps == 20 * M


def test_the_time_adds_up_over_periods_near_the_highest_rate_and_restarts_with_a_higher_one():
    periods = [60] * 24 + [0] * 10 + [59] * 14
    assert (after(*periods).highest_bps, after(*periods).seconds) == (60 * M, 38)
    assert (after(*periods, *[90] * 5).highest_bps, after(*periods, *[90] * 5).seconds) == (90 * M, 5)


def test_a_gso_packet_counts_with_the_headers_of_each_segment():
    assert wire_bytes(40 * 1448 + 66, 1, mtu=1500) == wire_bytes(40 * 1514, 40, mtu=1500) == 40 * 1514
    assert wire_bytes(6600, 100, mtu=1500) == 6600

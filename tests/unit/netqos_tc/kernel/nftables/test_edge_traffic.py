"""The bytes that the control loop sees as unshaped while the edge table exists."""

import itertools

import pytest

from netqos_tc.kernel.nftables.edge_traffic import EdgeReading, EdgeTotals
from netqos_tc.kernel.received_bytes import ReceivedBytes


def unshaped(*windows):
    """Return the unshaped bytes of each window of 0.1 s, given the increase of each counter in it."""
    totals, reading, cumulative_bytes = EdgeTotals(ReceivedBytes()), EdgeReading(0.0, 0, 0, 0, 0, 0), [0]
    totals.add(reading, {})
    for window in windows:
        reading = reading._replace(
            **{key: getattr(reading, key) + increase for key, increase in {"at_s": 0.1, **window}.items()}
        )
        totals.add(reading, {})
        cumulative_bytes.append(totals.device_bytes - totals.offered_bytes)
    return [after - before for before, after in itertools.pairwise(cumulative_bytes)]


def test_packets_that_the_ifb_drops_count_as_offered():
    assert unshaped({"mirred": 300, "forwarded": 600, "accepted": 500, "device": 1000}) == [100]


def test_the_headers_of_gro_segments_count_as_offered():
    assert unshaped({"forwarded": 955, "accepted": 1000, "device": 1000}) == [0]


def test_the_unshaped_start_of_a_download_is_spread_over_time():
    windows = unshaped({"thin": 200_000, "device": 200_000}, *[{}] * 200)
    assert max(windows) == 10_000
    assert sum(windows) == pytest.approx(200_000, abs=20)


def test_steady_thin_connections_count_in_full():
    assert unshaped(*[{"thin": 10_000, "device": 10_000}] * 100)[-1] == pytest.approx(10_000, rel=0.01)


def test_a_recreated_table_does_not_look_like_unshaped_traffic():
    steady = {"forwarded": 1000, "accepted": 1000, "device": 1000}
    assert unshaped(steady, {**steady, "forwarded": -900}, steady) == [0, 0, 0]


def test_bytes_that_crossed_no_uplink_are_not_offered_also_if_nftables_redirected_them():
    totals, start = EdgeTotals(ReceivedBytes()), EdgeReading(0, 0, 0, 0, 0, 0)
    totals.add(start, {})
    totals.add(
        start._replace(at_s=1, mirred=100, forwarded=900, beside_total=900, accepted=100, device=500), {}
    )
    assert totals.offered_bytes == 100

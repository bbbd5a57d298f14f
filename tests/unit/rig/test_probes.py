from __future__ import annotations

from netqos.rig.probes import Delays, merged

DELAYS = Delays(seconds=(0.001, 0.003, 0.002), sent_at_s=(10.0, 10.1, 10.3), lost_at_s=(10.2, 11.0))


def test_between_includes_lost_requests() -> None:
    assert DELAYS.between(10.1, 10.3) == Delays(seconds=(0.003,), sent_at_s=(10.1,), lost_at_s=(10.2,))


def test_a_lost_request_is_infinitely_late() -> None:
    assert DELAYS.lost == 2
    assert DELAYS.percentile_s(50) == 0.003
    assert DELAYS.percentile_s(99) == float("inf")


def test_merged_concatenates_results() -> None:
    single_delay = Delays(seconds=(0.004,), sent_at_s=(9.0,))
    assert merged([DELAYS, single_delay]) == Delays(
        seconds=(0.001, 0.003, 0.002, 0.004), sent_at_s=(10.0, 10.1, 10.3, 9.0), lost_at_s=(10.2, 11.0)
    )

"""The finding for packets that HTB sent past every class."""

from __future__ import annotations

from netqos_tc.diagnostics.checks import SHOWN_S, DirectPackets

NAMES = {2: "up0", 3: "up1"}


def reported(direct: DirectPackets, counts: dict[int, int], now_s: float) -> list[tuple[str, str]]:
    findings = direct.findings(counts, NAMES, now_s)
    return [(finding.subject, finding.message.partition(" packets")[0]) for finding in findings]


def test_packets_counted_before_the_first_poll_are_not_reported() -> None:
    direct = DirectPackets()
    assert reported(direct, {2: 500, 3: 0}, 0.0) == []
    assert reported(direct, {2: 500, 3: 0}, 2.0) == []


def test_the_total_is_reported_by_order_of_magnitude() -> None:
    direct = DirectPackets()
    reported(direct, {2: 500, 3: 0}, 0.0)
    assert reported(direct, {2: 507, 3: 0}, 2.0) == [("up0", "some")]
    assert reported(direct, {2: 550, 3: 2}, 4.0) == [("up0", "at least 10"), ("up1", "some")]
    assert reported(direct, {2: 12_500, 3: 2}, 6.0) == [("up0", "at least 10,000"), ("up1", "some")]


def test_the_finding_ends_a_minute_after_the_last_packet_and_can_return() -> None:
    direct = DirectPackets()
    reported(direct, {2: 0}, 0.0)
    assert reported(direct, {2: 90}, 2.0) == [("up0", "at least 10")]
    assert reported(direct, {2: 90}, 1.9 + SHOWN_S) == [("up0", "at least 10")]
    assert reported(direct, {2: 90}, 2.0 + SHOWN_S) == []
    assert reported(direct, {2: 91}, 4.0 + SHOWN_S) == [("up0", "some")]
    assert reported(direct, {}, 6.0 + SHOWN_S) == []

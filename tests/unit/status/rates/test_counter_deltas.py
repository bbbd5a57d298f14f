"""Counter increases between two explain requests."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.backend import LeafCounters, PacketWay
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.status import schema
from netqos.status.presentation import convert
from netqos.status.rates import counter_deltas
from netqos.status.rates.counter_deltas import CounterReading, LastReadings

THEN = LeafCounters(
    direction=Direction.RX,
    sent_bytes=1000,
    sent_packets=10,
    drops=1,
    backlog_bytes=70,
    where="class 4e52:1001 on netqos-ifb",
)
PACKET_PATH = PacketWay(("up0", "nft rx4", "workload"), ("rx4 10.1.0.7",))
NOW = replace(THEN, sent_bytes=4500, sent_packets=16, drops=4)


def test_a_path_has_the_increase_since_the_previous_reading() -> None:
    assert convert.packet_path(NOW, PACKET_PATH, CounterReading(3.0, (THEN,)), 5.5) == schema.PathWire(
        direction="ingress",
        where="class 4e52:1001 on netqos-ifb",
        steps=["up0", "nft rx4", "workload"],
        claims=["rx4 10.1.0.7"],
        used=True,
        moved=schema.MovedWire(seconds=2.5, sent_bytes=3500, sent_packets=6, drops=3),
    )


@pytest.mark.parametrize(
    "before",
    [
        None,
        CounterReading(3.0, ()),
        CounterReading(3.0, (replace(THEN, where="class 4e51:1001 on up0"),)),
        CounterReading(3.0, (replace(THEN, sent_packets=17),)),
    ],
    ids=["first request", "new counter", "another object", "counter reset"],
)
def test_an_increase_needs_a_comparable_reading(before: CounterReading | None) -> None:
    assert convert.packet_path(NOW, PACKET_PATH, before, 5.5).moved is None


def test_a_path_without_packets_is_unused() -> None:
    assert not convert.packet_path(replace(NOW, sent_packets=0), PACKET_PATH, None, 5.5).used


def test_swap_returns_the_previous_reading_and_evicts_old_pods() -> None:
    stored = LastReadings()
    first, second = CounterReading(1.0, (THEN,)), CounterReading(2.0, (NOW,))
    assert stored.swap(PodUid("web"), first) is None
    assert stored.swap(PodUid("web"), second) == first
    for number in range(counter_deltas.MAX_PODS):
        stored.swap(PodUid(f"pod {number}"), first)
    assert stored.swap(PodUid("web"), first) is None


def test_a_reading_drops_the_packet_path_callback() -> None:
    (stored,) = CounterReading.of(1.0, (replace(NOW, way=lambda: PACKET_PATH),)).counters
    assert stored.way is None

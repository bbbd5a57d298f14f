"""The reserve for host traffic, on synthetic counters and times."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

import pytest

from netqos.engine.control.host_traffic import RoomState, fit_bands, measure, room_bps
from netqos.engine.control.state import LoopPolicy, UnitState, initial_state, with_applied_values
from netqos.engine.control.step import step
from netqos.model.ids import IfName
from netqos.model.levels import Direction, PerLevel
from netqos.model.traffic import Decision, Unit, UnitSample
from netqos.testing.states import M, bands

RX = Unit(Direction.RX, IfName("netqos-ifb"))
TOTAL_BPS = 640 * M
BANDS = bands((320 * M, 192 * M, 128 * M), (640 * M, 500 * M, 640 * M))
POLICY = LoopPolicy(total_bps=TOTAL_BPS, bands=BANDS, lends=True, headroom=0.0)


class Node:
    """A node that receives traffic for its pods and for the host. Rates are Mbit/s."""

    def __init__(self, *, state: UnitState | None = None) -> None:
        self.sample = UnitSample(
            unit=RX,
            taken_at_s=500.0,
            level_bytes=PerLevel(7, 0, 3),
            device_bytes=10**11,
            offered_bytes=10**10,
        )
        self.state = step(state or initial_state(), self.sample, POLICY)[0]

    def tick(
        self,
        host: float,
        pods: tuple[float, float, float] = (0, 0, 0),
        *,
        lost: float = 0,
        after_s: float = 0.05,
    ) -> Decision:
        """Run one step. `lost` is the rate that the unit's queues drop."""
        before = self.sample
        assert before.device_bytes is not None
        assert before.offered_bytes is not None
        offered = _count(sum(pods) + lost, after_s)
        self.sample = replace(
            before,
            taken_at_s=before.taken_at_s + after_s,
            level_bytes=PerLevel(
                *(then + _count(rate, after_s) for then, rate in zip(before.level_bytes, pods, strict=True))
            ),
            offered_bytes=before.offered_bytes + offered,
            device_bytes=before.device_bytes + offered + _count(host, after_s),
        )
        self.state, decision = step(self.state, self.sample, POLICY)
        assert decision is not None
        return decision

    def rooms(self, hosts: Iterable[float], pods: tuple[float, float, float] = (0, 0, 0)) -> list[int]:
        """Return the room in Mbit/s after each tick."""
        return [round((self.tick(host, pods).room_bps or 0) / M) for host in hosts]


def _count(mbit: float, after_s: float) -> int:
    return round(mbit * M * after_s / 8)


def test_without_host_traffic_the_room_is_the_total() -> None:
    assert set(Node().rooms([0] * 100, (300, 200, 100))) == {640}


def test_a_sample_without_a_device_counter_changes_nothing() -> None:
    node = Node()
    node.rooms([200] * 20)
    brief = replace(node.sample, taken_at_s=node.sample.taken_at_s + 0.2, device_bytes=None)
    after, _decision = step(node.state, brief, POLICY)
    assert (after.room, after.room_bps) == (node.state.room, 440 * M)


def test_the_reserve_grows_within_one_window_and_shrinks_within_two() -> None:
    node = Node()
    rooms = node.rooms([200] * 20, (300, 100, 40))
    assert rooms[0] == 640
    assert rooms[2:] == [440] * 18
    calm = node.rooms([0] * 40, (300, 100, 40))
    # A window is three ticks, so the one in which the traffic ends still measures part of it.
    assert all(room > 440 for room in calm[5:])
    assert set(calm[8:]) == {640}


def test_a_download_that_pauses_repeatedly_keeps_its_reserve() -> None:
    node = Node()
    node.rooms([200] * 10)
    pauses = [node.rooms([0] * 40 + [200] * 10)[:40] for _ in range(9)]
    kept_ticks = [pause.index(640) if 640 in pause else 40 for pause in pauses]
    assert kept_ticks == sorted(kept_ticks)
    assert kept_ticks[0] < 9
    assert all(set(pause) == {440} for pause in pauses[6:])
    assert node.rooms([0] * 140)[-1] == 640


def test_the_hold_resets_after_a_long_idle_time() -> None:
    node = Node()
    for _ in range(6):
        node.rooms([200] * 10 + [0] * 20)
    assert node.rooms([0] * 300)[-1] == 640
    node.rooms([200] * 10)
    assert set(node.rooms([0] * 40)[8:]) == {640}


def test_a_growing_download_does_not_extend_the_hold() -> None:
    node = Node()
    node.rooms([10 * tick for tick in range(20)])
    assert set(node.rooms([0] * 40)[8:]) == {640}


def test_local_drops_do_not_count_as_host_traffic() -> None:
    node = Node()
    decisions = [node.tick(0, (200, 128, 312), lost=900) for _ in range(50)]
    assert {decision.room_bps for decision in decisions} == {TOTAL_BPS}


def test_a_device_that_undercounts_shows_no_host_traffic() -> None:
    """A veth counts the headers of a GSO train once: 4.5 percent less than HTB."""
    assert set(Node().rooms([-28.8] * 50, (400, 140, 100))) == {640}


@pytest.mark.parametrize("host", [360, 500, 640, 5000])
def test_the_room_keeps_the_lower_guarantees_and_l0s_floor(host: float) -> None:
    assert Node().rooms([host] * 5)[-1] == max(640 - host, 192 + 128 + 5)


def test_allocation_uses_the_room_as_its_total() -> None:
    node = Node()
    node.rooms([200] * 10)
    decision = [node.tick(200, (130, 190, 120)) for _ in range(4)][-1]
    assert decision.contention
    assert decision.room_bps == 440 * M
    assert decision.ceilings_bps == PerLevel(440 * M - 190 * M - 120 * M, 440 * M, 440 * M)


def test_bands_are_fitted_into_the_room() -> None:
    assert fit_bands(BANDS, 400 * M) == bands((80 * M, 192 * M, 128 * M), (400 * M, 400 * M, 400 * M))
    assert fit_bands(BANDS, TOTAL_BPS) == BANDS
    capped = replace(BANDS, l0=replace(BANDS.l0, guarantee_bps=100 * M, ceiling_bps=100 * M))
    assert fit_bands(capped, 500 * M).l0 == capped.l0


def test_the_room_is_positive_without_lower_guarantees() -> None:
    off = bands((640 * M, 0, 0), (640 * M, 640 * M, 640 * M))
    assert room_bps(10**12, off, total_bps=TOTAL_BPS) == 5 * M
    tiny = bands((2 * M, 1 * M, 1 * M), (4 * M, 4 * M, 4 * M))
    assert room_bps(10**12, tiny, total_bps=4 * M) == 4 * M


@pytest.mark.parametrize("counter", ["device_bytes", "offered_bytes"])
def test_a_counter_reset_keeps_the_reserve(counter: str) -> None:
    node = Node()
    node.rooms([200] * 10)
    node.sample = replace(node.sample, **{counter: 5})  # type: ignore[arg-type] # one of two fields of the same type
    state, _ = step(node.state, replace(node.sample, taken_at_s=node.sample.taken_at_s + 0.05), POLICY)
    assert state.room == replace(
        node.state.room, base=state.base, lower_since_s=node.sample.taken_at_s + 0.05
    )
    assert state.room_bps == 440 * M


def test_a_long_gap_keeps_the_reserve() -> None:
    room = RoomState(base=Node().sample, kept_bps=30 * M)
    later = replace(Node().sample, taken_at_s=510.0, device_bytes=10**12)
    assert measure(room, later, total_bps=TOTAL_BPS) == replace(room, base=later, lower_since_s=510.0)


def test_reattaching_restarts_the_measurement() -> None:
    """A new uplink adds its whole counter to the sum, which must not read as host traffic."""
    node = Node()
    node.rooms([200] * 10)
    state = with_applied_values(node.state, None, 440 * M)
    joined = replace(
        node.sample,
        taken_at_s=node.sample.taken_at_s + 0.2,
        device_bytes=(node.sample.device_bytes or 0) + 10**12,
    )
    state, decision = step(state, joined, POLICY)
    assert decision is not None
    assert decision.room_bps == 440 * M


def test_an_applied_room_is_kept_across_a_restart() -> None:
    started = with_applied_values(
        initial_state(total_bps=TOTAL_BPS, room_bps=440 * M), PerLevel(440 * M, 440 * M, 440 * M), 440 * M
    )
    node = Node(state=started)
    decisions = [node.tick(200) for _ in range(100)]
    assert not any(decision.changed for decision in decisions)


def test_a_new_room_is_reported_as_one_change() -> None:
    node = Node()
    node.rooms([0] * 5)
    changes = [node.tick(100).changed for _ in range(20)]
    assert changes == [False, True, *[False] * 18]


def test_a_unit_that_sees_all_traffic_has_no_room() -> None:
    before = UnitSample(unit=RX, taken_at_s=1.0, level_bytes=PerLevel(0, 0, 0), device_bytes=0)
    state, _ = step(initial_state(), before, POLICY)
    after = replace(before, taken_at_s=1.2, device_bytes=10**9)
    decision = step(state, after, POLICY)[1]
    assert decision is not None
    assert (decision.room_bps, decision.ceilings_bps) == (None, PerLevel(640 * M, 500 * M, 640 * M))

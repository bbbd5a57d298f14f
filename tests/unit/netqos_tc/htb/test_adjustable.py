"""The control loop's adjustments on the IFB: the total, and L0's rate with it."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.model.levels import PerLevel
from netqos.testing import states
from netqos.testing.states import M
from netqos_tc.htb.adjustable import AdjustableClasses
from netqos_tc.htb.leaves import TreeParameters
from netqos_tc.htb.tree import build_tree
from netqos_tc.model import handles

TOTAL = 600 * M // 8


def adjustable(ifindex: int = handles.IFB_INDEX, total_bps: int = 600 * M) -> AdjustableClasses:
    """Return a tree with guarantees of 50, 30 and 20 percent and no lower ceilings."""
    bands = states.direction(total_bps).levels
    parameters = TreeParameters(ifindex=ifindex, mtu=1500, total_bps=total_bps, bands=bands, queue_ms=20)
    made = build_tree(parameters, {}, {}).adjustable
    assert made is not None
    return made


@pytest.mark.parametrize(
    ("room_bps", "total_bps", "l0_bps"),
    [
        (700 * M, 600 * M, 300 * M),
        (600 * M, 600 * M, 300 * M),
        (500 * M, 500 * M, 200 * M),
        (305 * M, 305 * M, 5 * M),
        (1, 300 * M, 8_000),
    ],
)
def test_host_traffic_is_charged_to_l0(room_bps: int, total_bps: int, l0_bps: int) -> None:
    moved = adjustable().with_room(room_bps // 8)
    assert (moved.total.rate * 8, moved.total.ceil * 8) == (total_bps, total_bps)
    assert tuple(level_class.rate * 8 for level_class in moved.levels) == (l0_bps, 180 * M, 120 * M)
    assert {level_class.ceil * 8 for level_class in moved.levels} == {600 * M}


@given(st.integers(0, 2 * TOTAL), st.integers(0, 2 * TOTAL))
def test_values_written_by_the_loop_are_adopted(room: int, ceiling: int) -> None:
    written = adjustable().with_room(room).with_ceiling(min(ceiling, TOTAL))
    assert adjustable().is_loop_state(written.classes)
    assert adjustable().adopt_loop_state(written.classes) == written


@pytest.mark.parametrize(("total_bps", "adopted_bps"), [(900 * M, 750 * M), (1200 * M, 900 * M)])
def test_l0_keeps_its_rate_while_the_capacity_is_raised(total_bps: int, adopted_bps: int) -> None:
    adopted = adjustable(total_bps=total_bps).adopt_loop_state(adjustable().classes)
    assert (adopted.total.ceil * 8, adopted.levels.l0.rate * 8) == (adopted_bps, 300 * M)


@given(st.integers(TOTAL // 2 + M, TOTAL), st.sampled_from(range(50 * M, 1500 * M, 50 * M)))
def test_a_new_capacity_leaves_no_level_below_both_of_its_rates(room: int, total_bps: int) -> None:
    before, after = adjustable().with_room(room), adjustable(total_bps=total_bps)
    adopted = after.adopt_loop_state(before.classes)
    for now, old, new in zip(adopted.levels, before.levels, after.levels, strict=True):
        assert now.rate >= min(old.rate, new.rate)
    assert sum(level_class.rate for level_class in adopted.levels) <= adopted.total.ceil <= after.total.ceil
    assert after.adopt_loop_state(adopted.classes) == adopted


@pytest.mark.parametrize("minor", [handles.TOTAL, handles.L0])
@pytest.mark.parametrize("field", ["rate", "buffer", "cbuffer"])
def test_foreign_values_are_drift(minor: int, field: str) -> None:
    observed = adjustable().with_room(TOTAL // 2 + 1_000_000).classes
    changed = replace(observed[minor], **{field: getattr(observed[minor], field) + 1})
    assert not adjustable().is_loop_state(observed | {minor: changed})


@pytest.mark.parametrize("ceil", [TOTAL + 1, 0])
def test_a_ceiling_out_of_range_is_drift(ceil: int) -> None:
    observed = adjustable().classes
    assert not adjustable().is_loop_state(observed | {handles.L0: replace(observed[handles.L0], ceil=ceil)})


def test_an_uplinks_total_is_not_adjustable() -> None:
    planned = adjustable(ifindex=2)
    lower = adjustable().with_room(TOTAL - 8_000_000).total
    assert not planned.has_room
    assert planned.adopt_loop_state({handles.TOTAL: lower}).total == planned.total


def test_the_ingress_tree_has_the_rates_of_its_own_direction() -> None:
    assert adjustable().levels.map(lambda level_class: level_class.rate * 8) == PerLevel(
        300 * M, 180 * M, 120 * M
    )

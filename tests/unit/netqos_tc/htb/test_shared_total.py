"""The trees of uplinks that share one capacity: initial shares, and which adjustments are adopted."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.model.desired import DesiredState
from netqos.model.levels import PerLevel
from netqos.testing import states
from netqos.testing.states import M
from netqos_tc.htb.adjustable import AdjustableClasses
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import ClassSpec
from netqos_tc.plan.desired import KernelFeatures, build_layout

BYTE = 8
POOL = 800 * M


def shared(pool_bps: int) -> DesiredState:
    uplinks = tuple(
        states.uplink(f"up{place}", index=2 + place, tx_bps=pool_bps, pool_bps=pool_bps) for place in range(2)
    )
    return states.node(uplinks=uplinks, tx=states.direction(pool_bps))


NODE = shared(POOL)


def planned(node: DesiredState = NODE, observed: TcObserved | None = None) -> dict[int, AdjustableClasses]:
    return dict(build_layout(node, observed or TcObserved(), Options(), KernelFeatures()).adjustable)


def inner(node: DesiredState, observed: TcObserved | None = None) -> dict[int, list[tuple[int, int]]]:
    """Return the rate and ceiling of the total and the levels in Mbit/s, by device."""
    specs = build_layout(node, observed or TcObserved(), Options(), KernelFeatures()).specs
    rates_by_device: dict[int, list[tuple[int, int]]] = {}
    for uplink in node.uplinks:
        classes = [
            specs[ClassKey(uplink.index, minor)] for minor in (handles.TOTAL, *handles.LEVELS.values())
        ]
        rates_by_device[uplink.index] = [
            (spec.rate * BYTE // M, spec.ceil * BYTE // M) for spec in classes if isinstance(spec, ClassSpec)
        ]
    return rates_by_device


def test_uplinks_start_with_equal_shares() -> None:
    half = [(400, 400), (200, 400), (120, 400), (80, 400)]
    assert inner(NODE) == {2: half, 3: half}


def test_the_loops_shares_are_kept() -> None:
    left = planned()[2].with_share(60 * M, PerLevel(20 * M, 10 * M, 5 * M), PerLevel(50 * M, 40 * M, 30 * M))
    observed = TcObserved(ours={ClassKey(2, minor): spec for minor, spec in left.classes.items()})
    assert inner(NODE, observed)[2] == [(480, 480), (160, 400), (80, 320), (40, 240)]
    assert inner(NODE, observed)[3][0] == (400, 400)


def test_a_busy_uplink_keeps_its_share_up_to_a_lowered_total() -> None:
    busy = planned()[2].with_share(95 * M, PerLevel(45 * M, 30 * M, 20 * M), PerLevel(95 * M, 95 * M, 95 * M))
    observed = TcObserved(ours={ClassKey(2, minor): spec for minor, spec in busy.classes.items()})
    assert inner(shared(700 * M), observed)[2] == [(700, 700), (350, 700), (210, 700), (140, 700)]


def test_an_uplink_that_stops_sharing_gets_its_full_capacity() -> None:
    left = planned()[2].with_share(5 * M, PerLevel(M, M, M), PerLevel(5 * M, 5 * M, 5 * M))
    observed = TcObserved(ours={ClassKey(2, minor): spec for minor, spec in left.classes.items()})
    alone = states.node(uplinks=(states.uplink(index=2, tx_bps=POOL),), tx=states.direction(POOL))
    assert inner(alone, observed)[2] == [(800, 800), (400, 800), (240, 800), (160, 800)]


amounts = st.integers(0, 2 * POOL)
levels = st.builds(PerLevel, amounts, amounts, amounts)


@given(amounts, levels, levels, st.integers(0, POOL))
def test_any_share_written_by_the_loop_is_adopted(
    total: int, rates: PerLevel[int], ceils: PerLevel[int], l0_ceiling: int
) -> None:
    adjustable = planned()[2]
    written = adjustable.with_share(total, rates, ceils)
    assert adjustable.is_loop_state(written.classes)
    assert adjustable.adopt_loop_state(written.classes) == written
    whole = adjustable.classes
    assert all(spec.ceil <= whole[minor].ceil for minor, spec in written.classes.items())
    assert all(spec.rate <= whole[minor].rate for minor, spec in written.classes.items())
    assert adjustable.is_loop_state(written.with_ceiling(min(l0_ceiling, written.levels.l0.ceil)).classes)


@pytest.mark.parametrize("minor", [handles.TOTAL, *handles.LEVELS.values()])
def test_values_that_the_loop_cannot_write_are_drift(minor: int) -> None:
    adjustable = planned()[2]
    written = adjustable.with_share(
        60 * M, PerLevel(20 * M, 10 * M, 5 * M), PerLevel(50 * M, 40 * M, 30 * M)
    ).classes
    written_class = written[minor]
    for wrong in (
        ClassSpec(
            parent=written_class.parent,
            rate=written_class.rate,
            ceil=written_class.ceil,
            buffer=1,
            cbuffer=written_class.cbuffer,
            prio=None,
            quantum=None,
        ),
        ClassSpec(
            parent=written_class.parent,
            rate=1,
            ceil=written_class.ceil,
            buffer=written_class.buffer,
            cbuffer=written_class.cbuffer,
            prio=None,
            quantum=None,
        ),
    ):
        assert not adjustable.is_loop_state({**written, minor: wrong})

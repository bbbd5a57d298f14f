"""Applying path limits to the desired state, and their allowed range."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.engine.capacity.limits import (
    PathLimit,
    from_stored,
    limit_composition,
    limit_desired_state,
    path_policy,
    to_stored,
)
from netqos.engine.capacity.state import AppliedTotal
from netqos.engine.control.state import scale_bands
from netqos.engine.node.hints import is_auto_total
from netqos.model.composed import EMPTY_LAST_GOOD, Composition
from netqos.model.desired import DesiredState
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.traffic import Unit
from netqos.settings.values import ConfiguredUplink, Settings
from netqos.testing import states
from netqos.testing.states import M

UP0, UP1, IFB = IfName("up0"), IfName("up1"), IfName("netqos-ifb")
TX, RX, TX1 = Unit(Direction.TX, UP0), Unit(Direction.RX, IFB), Unit(Direction.TX, UP1)
FIXED = Settings()
AUTO = Settings(follows=PerDirection(tx=True, rx=True))
TX_ONLY = Settings(follows=PerDirection(tx=True, rx=False))


def node(*uplinks: str, tx: int = 1000, rx: int = 600) -> DesiredState:
    """Build a node whose uplinks split the total equally."""
    names = uplinks or ("up0",)
    shares = PerDirection(tx=tx * M // len(names), rx=rx * M // len(names))
    result = tuple(
        states.uplink(name, index=7 + index, tx_bps=shares.tx, rx_bps=shares.rx)
        for index, name in enumerate(names)
    )
    return states.node((), uplinks=result, tx=states.direction(tx * M), rx=states.direction(rx * M))


def test_the_floor_is_lower_with_auto() -> None:
    guarantees = PerLevel(500 * M, 300 * M, 200 * M)
    configured = node()
    assert path_policy(configured, TX, FIXED) is not None
    floors = [
        result and (result.total_bps, result.floor_bps)
        for result in (
            path_policy(configured, unit, settings) for settings in (FIXED, AUTO) for unit in (TX, RX)
        )
    ]
    assert floors == [(1000 * M, 930 * M), (600 * M, 558 * M), (1000 * M, 505 * M), (600 * M, 305 * M)]
    result = path_policy(configured, TX, AUTO)
    assert result is not None
    assert result.guarantees_bps == guarantees
    assert result.guarantees_at(500 * M) == PerLevel(250 * M, 150 * M, 100 * M)


def test_a_former_uplinks_limit_is_ignored() -> None:
    configured = node("up1")
    assert path_policy(configured, TX, AUTO) is None
    assert limit_desired_state(configured, {TX: AppliedTotal(780 * M)}, AUTO) is configured


def test_no_estimate_without_levels_or_with_a_shared_total() -> None:
    off = states.node(
        (), uplinks=(states.uplink("up0"),), tx=states.direction(None), rx=states.direction(None)
    )
    assert path_policy(off, TX, AUTO) is None
    pool = replace(states.uplink("up0"), pool_bps=PerDirection(tx=900 * M, rx=None))
    assert path_policy(replace(node(), uplinks=(pool,)), TX, AUTO) is None


@pytest.mark.parametrize(
    ("own", "expected"),
    [
        (ConfiguredUplink(name=UP0), (True, False)),
        (ConfiguredUplink(name=UP0, bandwidth=PerDirection(tx=5 * M, rx=None)), (False, False)),
        (
            ConfiguredUplink(
                name=UP0,
                bandwidth=PerDirection(tx=5 * M, rx=None),
                follows=PerDirection(tx=True, rx=False),
            ),
            (True, False),
        ),
        (ConfiguredUplink(name=UP0, follows=PerDirection(tx=False, rx=True)), (True, True)),
    ],
)
def test_an_uplinks_own_auto_setting_overrides_the_nodes(
    own: ConfiguredUplink, expected: tuple[bool, bool]
) -> None:
    settings = replace(TX_ONLY, uplinks=(own,))
    assert (is_auto_total(TX, settings), is_auto_total(Unit(Direction.RX, UP0), settings)) == expected


def test_without_limits_the_state_is_returned_as_is() -> None:
    configured = node()
    assert limit_desired_state(configured, {}, AUTO) is configured


def test_a_limit_acts_like_a_lower_total() -> None:
    configured = node()
    result = limit_desired_state(configured, {TX: AppliedTotal(780 * M), RX: AppliedTotal(480 * M)}, AUTO)
    assert result.uplinks[0].total_bps == PerDirection(tx=780 * M, rx=480 * M)
    assert [result.directions[direction].total_bps for direction in Direction] == [780 * M, 480 * M]
    levels = result.directions.tx.levels
    assert levels is not None
    assert levels == scale_bands(configured.directions.tx, 780 * M)
    assert levels.map(lambda band: band.guarantee_bps) == PerLevel(390 * M, 234 * M, 156 * M)
    assert replace(result, uplinks=configured.uplinks, directions=configured.directions) == configured


def test_a_limit_lowers_only_its_own_uplink() -> None:
    configured = node("up0", "up1")
    result = limit_desired_state(configured, {TX1: AppliedTotal(400 * M)}, AUTO)
    assert [uplink.total_bps.tx for uplink in result.uplinks] == [500 * M, 400 * M]
    assert result.directions.tx.total_bps == 900 * M
    assert result.directions.rx == configured.directions.rx


@pytest.mark.parametrize(
    ("settings", "limits"),
    [
        (FIXED, {TX: AppliedTotal(929 * M)}),
        (AUTO, {TX: AppliedTotal(504 * M)}),
        (AUTO, {TX: AppliedTotal(1000 * M)}),
        (TX_ONLY, {RX: AppliedTotal(480 * M)}),
        (AUTO, {Unit(Direction.TX, IfName("gone")): 10 * M}),
    ],
)
def test_a_limit_outside_the_allowed_range_is_ignored(
    settings: Settings, limits: dict[Unit, AppliedTotal]
) -> None:
    configured = node()
    assert limit_desired_state(configured, limits, settings) is configured


def test_a_lowered_total_has_the_source_measured() -> None:
    configured = Composition(
        desired=node(),
        total_sources=PerDirection(tx="file", rx="nic"),
        pods=(),
        findings=(),
        last_good=EMPTY_LAST_GOOD,
    )
    result = limit_composition(configured, {TX: AppliedTotal(780 * M)}, AUTO)
    assert result.total_sources == PerDirection(tx="measured", rx="nic")
    assert limit_composition(configured, {}, AUTO) is configured


def test_limits_survive_storing_and_loading() -> None:
    limits = {RX: AppliedTotal(480 * M), TX: AppliedTotal(780 * M)}
    kept = to_stored(limits)
    assert kept == (
        PathLimit(device=IFB, direction=Direction.RX, limit_bps=480 * M),
        PathLimit(device=UP0, direction=Direction.TX, limit_bps=780 * M),
    )
    assert from_stored(kept) == limits


@pytest.mark.parametrize(
    ("total", "reserved", "ceilings"),
    [
        (800, {Level.L0}, [800, 400, 400]),
        (800, {Level.L0, Level.L2}, [640, 240, 400]),
        (1000, set(Level), [500, 300, 200]),
    ],
)
def test_reserved_guarantees_are_excluded_from_other_ceilings(
    total: int, reserved: set[Level], ceilings: list[int]
) -> None:
    result = limit_desired_state(
        node(), {TX: AppliedTotal(total * M, frozenset(reserved))}, AUTO
    ).directions.tx
    assert [band.ceiling_bps // M for band in result.levels or ()] == ceilings
    assert result.is_narrowed == (total < 1000)


def test_one_of_several_uplinks_reserves_nothing() -> None:
    configured = node("up0", "up1")
    result = limit_desired_state(configured, {TX1: AppliedTotal(400 * M, frozenset(Level))}, AUTO)
    assert result == limit_desired_state(configured, {TX1: AppliedTotal(400 * M)}, AUTO)

"""Uplinks whose totals do not add up to the node's, and `auto` settings without effect."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.engine.control.state import loop_policy
from netqos.engine.node.hints import is_auto_total
from netqos.model.composed import Composition
from netqos.model.health import Finding, Severity
from netqos.model.ids import IfName
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.traffic import Unit
from netqos.settings.loader import parse_documents
from netqos.settings.values import ConfiguredUplink, LoopSettings, Settings
from tests.unit.engine.given import FILE_ON, NODE, UPLINK, M, composed, slo

Amounts = PerDirection[int | None]
NODES = Settings(policy=FILE_ON, bandwidth=PerDirection(tx=200 * M, rx=150 * M))
NO, YES = PerDirection(tx=False, rx=False), PerDirection(tx=True, rx=True)
TX_AUTO, RX_AUTO = PerDirection(tx=True, rx=False), PerDirection(tx=False, rx=True)


def own(tx: int | None, rx: int | None = None) -> Amounts:
    return PerDirection(tx=tx and tx * M, rx=rx and rx * M)


def node(*owns: Amounts, settings: Settings = NODES, missing: int = 0, **more: object) -> Composition:
    """Build a node with uplinks up0, up1 and so on, of which the last `missing` do not exist."""
    there = len(owns) - missing
    uplinks = tuple(
        replace(
            UPLINK, name=IfName(f"up{place}"), configured=own_bandwidth, speed_bps=None, present=place < there
        )
        for place, own_bandwidth in enumerate(owns)
    )
    return composed(settings=settings, node=replace(NODE, uplinks=uplinks), **more)  # type: ignore[arg-type]


def reported(composition: Composition, code: str) -> list[Finding]:
    return [finding for finding in composition.findings if finding.code == code]


def totals(composition: Composition) -> list[int | None]:
    return [composition.desired.directions[direction].total_bps for direction in Direction]


def guarantees(composition: Composition, direction: Direction) -> list[int]:
    """Return the levels' guarantees as status shows them."""
    levels = composition.desired.directions[direction].levels
    assert levels is not None
    return [levels[level].guarantee_bps for level in Level]


def enforced_guarantees(composition: Composition, direction: Direction = Direction.TX) -> list[int]:
    """Return each level's guarantee, summed over the uplinks."""
    units = [Unit(direction, uplink.name) for uplink in composition.desired.uplinks]
    policies = [loop_policy(composition.desired, unit, LoopSettings(), lends=True) for unit in units]
    return [
        sum(policy.bands[level].guarantee_bps for policy in policies if policy is not None) for level in Level
    ]


def test_a_smaller_sum_scales_the_guarantees_down() -> None:
    composition = node(own(50), own(60))
    assert totals(composition) == [110 * M, 150 * M]
    assert (
        guarantees(composition, Direction.TX) == enforced_guarantees(composition) == [44 * M, 33 * M, 33 * M]
    )
    assert composition.total_sources == PerDirection(tx="file", rx="file")
    (finding,) = reported(composition, "uplinks-unlike-total")
    assert (finding.severity, finding.subject) == (Severity.WARNING, "tx")
    for value in ("110M", "up0 50M, up1 60M", "200M (file)", "55%"):
        assert value in finding.message


def test_a_larger_sum_raises_the_egress_total() -> None:
    composition = node(own(150), own(100), slo=slo(total=PerDirection(tx=200 * M, rx=None)))
    assert totals(composition) == [250 * M, 150 * M]
    assert (
        guarantees(composition, Direction.TX) == enforced_guarantees(composition) == [100 * M, 75 * M, 75 * M]
    )
    (finding,) = reported(composition, "uplinks-unlike-total")
    assert "250M together (up0 150M, up1 100M), but the node's total is 200M (nodeslo)" in finding.message
    assert "125%" in finding.message
    assert composition.total_sources == PerDirection(tx="file", rx="file")


def test_one_uplink_with_more_than_the_node_leaves_the_other_nothing() -> None:
    composition = node(own(300), NO_LIMITS)
    assert totals(composition) == [300 * M, 150 * M]
    assert (
        guarantees(composition, Direction.TX) == enforced_guarantees(composition) == [120 * M, 90 * M, 90 * M]
    )
    (finding,) = reported(composition, "uplinks-unlike-total")
    assert "300M together (up0 300M, up1 none)" in finding.message
    assert len(reported(composition, "uplink-without-total")) == 1


def test_the_sum_can_only_lower_the_ingress_total() -> None:
    assert totals(node(own(100, 40), own(100, 50))) == [200 * M, 90 * M]
    more = node(own(100, 140), own(100, 50))
    assert (totals(more), reported(more, "uplinks-unlike-total")) == ([200 * M, 150 * M], [])


@pytest.mark.parametrize(
    "found",
    [
        node(own(150), own(50)),
        node(own(50), NO_LIMITS, NO_LIMITS),
        node(NO_LIMITS, NO_LIMITS),
        node(own(50), own(60), missing=1),
        node(own(50, 60), own(70, 80), settings=replace(NODES, bandwidth=NO_LIMITS)),
        node(own(200, 150)),
        node(own(70, 60), settings=replace(NODES, bandwidth=NO_LIMITS)),
        node(NO_LIMITS),
    ],
)
def test_matching_totals_are_not_reported(found: Composition) -> None:
    assert reported(found, "uplinks-unlike-total") == []


def test_a_sole_uplink_overrides_node_bandwidth_with_a_warning() -> None:
    composition = node(own(300, 150))
    assert totals(composition) == [300 * M, 150 * M]
    (finding,) = reported(composition, "uplinks-unlike-total")
    assert finding.message.startswith("up0 has a total of 300M, but node.bandwidth is 200M")
    beats = node(own(300, 150), slo=slo(total=PerDirection(tx=90 * M, rx=None)))
    assert (totals(beats), reported(beats, "uplinks-unlike-total")) == ([90 * M, 150 * M], [])


def auto(node_auto: PerDirection[bool], *uplinks: PerDirection[bool]) -> Settings:
    named = tuple(
        ConfiguredUplink(name=IfName(f"up{n}"), follows=follows) for n, follows in enumerate(uplinks)
    )
    return replace(NODES, follows=node_auto, uplinks=named or None)


@pytest.mark.parametrize(
    ("settings", "subjects"),
    [
        (auto(YES), ["tx"]),
        (auto(TX_AUTO), ["tx"]),
        (auto(NO, TX_AUTO, NO), ["tx"]),
        (auto(NO, RX_AUTO, NO), ["rx"]),
        (auto(RX_AUTO, RX_AUTO, NO), []),
        (auto(NO, RX_AUTO, RX_AUTO), []),
        (auto(NO), []),
    ],
)
def test_auto_without_effect_is_reported(settings: Settings, subjects: list[str]) -> None:
    findings = reported(node(NO_LIMITS, NO_LIMITS, settings=settings), "auto-without-effect")
    assert [(finding.subject, finding.severity) for finding in findings] == [
        (subject, Severity.INFO) for subject in subjects
    ]


@pytest.mark.parametrize(
    ("settings", "uplinks"),
    [
        (
            auto(TX_AUTO),
            ["{name: up0, bandwidth: {tx: auto 100M}}", "{name: up1, bandwidth: {tx: auto 100M}}"],
        ),
        (
            replace(
                NODES,
                uplinks=(
                    ConfiguredUplink(name=IfName("up0"), bandwidth=own(50, 60)),
                    ConfiguredUplink(name=IfName("up1"), bandwidth=own(None, 70), follows=TX_AUTO),
                    ConfiguredUplink(name=IfName("up2")),
                ),
            ),
            [
                "{name: up0, bandwidth: {tx: 50M, rx: 60M}}",
                "{name: up1, bandwidth: {tx: auto 75M, rx: 70M}}",
                "{name: up2, bandwidth: {tx: auto 75M}}",
            ],
        ),
    ],
)
def test_the_suggested_auto_setting_is_valid(settings: Settings, uplinks: list[str]) -> None:
    named = settings.uplinks or (ConfiguredUplink(name=IfName("up0")), ConfiguredUplink(name=IfName("up1")))
    (finding,) = reported(
        node(*[uplink.bandwidth for uplink in named], settings=settings), "auto-without-effect"
    )
    words = f"uplinks: [{', '.join(uplinks)}]"
    assert finding.hint == f"give each uplink its own total, such as node.{words}"
    pasted = replace(settings, uplinks=parse_documents([("netqos.yaml", f"node: {{{words}}}")]).uplinks)
    after = node(*[uplink.bandwidth for uplink in pasted.uplinks or ()], settings=pasted)
    assert totals(after) == [200 * M, 150 * M]
    assert {remaining_finding.code for remaining_finding in after.findings} <= {"uplinks-share-total"}


def test_the_hint_for_ingress_auto_names_node_bandwidth() -> None:
    (finding,) = reported(node(NO_LIMITS, NO_LIMITS, settings=auto(NO, RX_AUTO, NO)), "auto-without-effect")
    assert finding.hint == "set it for the node: node.bandwidth: {tx: 200M, rx: auto 150M}"


def test_auto_works_for_uplinks_with_their_own_totals() -> None:
    settings = auto(TX_AUTO)
    assert reported(node(own(150), own(50), settings=settings), "auto-without-effect") == []
    assert reported(node(NO_LIMITS, settings=settings), "auto-without-effect") == []


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (auto(NO, RX_AUTO), True),
        (auto(NO, TX_AUTO), False),
        (auto(NO, RX_AUTO, RX_AUTO), True),
        (auto(NO, RX_AUTO, NO), False),
        (auto(RX_AUTO, NO, NO), True),
    ],
)
def test_ingress_is_auto_if_the_sole_uplink_or_all_uplinks_are(settings: Settings, *, expected: bool) -> None:
    assert is_auto_total(Unit(Direction.RX, IfName("netqos-ifb")), settings) is expected

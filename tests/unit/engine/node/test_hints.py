"""The snippets in hints about totals are valid configuration and have the intended effect."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import pytest
import yaml

from netqos.engine.node.hints import TotalSetting, is_auto_total
from netqos.engine.node.totals import resolve_totals
from netqos.engine.node.uplinks import desired_uplinks
from netqos.model.ids import IfName
from netqos.model.inputs import NO_LIMITS, NodeFacts, NodePolicy, Toggle
from netqos.model.levels import Direction, PerDirection
from netqos.model.traffic import Unit
from netqos.settings.loader import parse_documents
from netqos.settings.values import KubernetesSettings, Settings
from tests.unit.engine.given import NODE, UPLINK, G, M, slo

OFF, ON = KubernetesSettings(enable=Toggle.OFF), KubernetesSettings(enable=Toggle.ON)
UP0, UP1 = IfName("up0"), IfName("up1")
IFB = IfName("netqos-ifb")
TX, RX = Unit(Direction.TX, UP0), Unit(Direction.RX, IFB)
PROPOSED = 158 * M
_PASTED = re.compile(r"node\.(bandwidth|uplinks): (\{.*\}|\[.*\])")

BOTH = {"bandwidth": {"tx": "200M", "rx": "150M"}}
HALF = {"bandwidth": {"tx": "200M", "rx": "auto 150M"}}
OWN = {"uplinks": [{"name": "up0", "bandwidth": {"tx": "200M", "rx": "150M"}}]}
APART = {
    "uplinks": [
        {"name": "up0", "bandwidth": {"tx": "200M", "rx": "170M"}},
        {"name": "up1", "bandwidth": {"tx": "auto 90M"}},
        "up2",
    ],
    "bandwidth": {"tx": "400M", "rx": "350M"},
}
OTHERS = "{name: up1, bandwidth: {tx: auto 90M}}, up2"


def read(node: dict[str, Any]) -> Settings:
    text = yaml.safe_dump({"node": node})
    return replace(parse_documents([("netqos.yaml", text)]), kubernetes=OFF)


def facts(settings: Settings, *, speed_bps: int | None = None) -> NodeFacts:
    uplinks = settings.uplinks
    if uplinks is None:
        return replace(NODE, uplinks=(replace(UPLINK, speed_bps=speed_bps),))
    uplink_facts = [
        replace(UPLINK, name=uplink.name, index=place, speed_bps=speed_bps, configured=uplink.bandwidth)
        for place, uplink in enumerate(uplinks, start=2)
    ]
    return replace(NODE, uplinks=tuple(uplink_facts))


def total_of(
    unit: Unit, settings: Settings, requested: NodePolicy | None = None, *, speed_bps: int | None = None
) -> tuple[int | None, str]:
    """Return a shaping point's total and its source."""
    node = facts(settings, speed_bps=speed_bps)
    totals = resolve_totals(
        settings=settings, slo=requested, node=node, last_good=PerDirection(tx=None, rx=None)
    )
    direction = unit.direction
    uplinks, _ = desired_uplinks(node, totals)
    own = next((uplink for uplink in uplinks if uplink.name == unit.device), None)
    return (totals.bps if own is None else own.total_bps)[direction], totals.sources[direction]


def place_of(
    unit: Unit, settings: Settings, requested: NodePolicy | None = None, *, speed_bps: int | None = None
) -> TotalSetting:
    total_bps, source = total_of(unit, settings, requested, speed_bps=speed_bps)
    assert total_bps is not None
    return TotalSetting(
        unit=unit,
        total_bps=total_bps,
        source=source,
        uplinks=tuple(uplink.name for uplink in facts(settings).uplinks),
        auto_floor_bps=100 * M,
        settings=settings,
    )


def pasted(node: dict[str, Any], words: str) -> dict[str, Any]:
    """Return the configuration with the hint's snippet applied."""
    match = _PASTED.search(words)
    assert match is not None
    return {**node, match[1]: yaml.safe_load(match[2])}


@pytest.mark.parametrize(
    ("node", "unit", "set_to", "follow"),
    [
        (BOTH, TX, "node.bandwidth: {tx: 158M, rx: 150M}", "node.bandwidth: {tx: auto 200M, rx: 150M}"),
        (
            BOTH,
            RX,
            "node.bandwidth: {tx: 200M, rx: 158M}",
            "node.bandwidth: {tx: 200M, rx: auto 150M}",
        ),
        (
            HALF,
            TX,
            "node.bandwidth: {tx: 158M, rx: auto 150M}",
            "node.bandwidth: {tx: auto 200M, rx: auto 150M}",
        ),
        (
            HALF,
            RX,
            "node.bandwidth: {tx: 200M, rx: auto 158M}",
            "node.bandwidth: {tx: 200M, rx: auto 150M}",
        ),
        (
            OWN,
            TX,
            "node.uplinks: [{name: up0, bandwidth: {tx: 158M, rx: 150M}}]",
            "node.uplinks: [{name: up0, bandwidth: {tx: auto 200M, rx: 150M}}]",
        ),
        (
            OWN,
            RX,
            "node.uplinks: [{name: up0, bandwidth: {tx: 200M, rx: 158M}}]",
            "node.uplinks: [{name: up0, bandwidth: {tx: 200M, rx: auto 150M}}]",
        ),
        (
            APART,
            TX,
            f"node.uplinks: [{{name: up0, bandwidth: {{tx: 158M, rx: 170M}}}}, {OTHERS}]",
            f"node.uplinks: [{{name: up0, bandwidth: {{tx: auto 200M, rx: 170M}}}}, {OTHERS}]",
        ),
        (APART, RX, "node.bandwidth: {tx: 400M, rx: 158M}", "node.bandwidth: {tx: 400M, rx: auto 350M}"),
    ],
)
def test_the_suggested_setting_changes_only_the_intended_total(
    node: dict[str, Any], unit: Unit, set_to: str, follow: str
) -> None:
    settings = read(node)
    place = place_of(unit, settings)
    assert (place.set_to(PROPOSED, or_less=False), place.follow()) == (f"set {set_to}", follow)
    lowered, following = read(pasted(node, set_to)), read(pasted(node, follow))
    assert total_of(unit, lowered) == (PROPOSED, "file")
    assert is_auto_total(unit, lowered) is is_auto_total(unit, settings)
    assert total_of(unit, following) == total_of(unit, settings)
    assert is_auto_total(unit, following)
    other = RX if unit is TX else TX
    for new in (lowered, following):
        assert total_of(other, new) == total_of(other, settings)
        assert is_auto_total(other, new) is is_auto_total(other, settings)


def test_auto_for_a_total_from_the_nic_needs_no_start_value() -> None:
    settings = read({"bandwidth": {"rx": "150M"}})
    place = place_of(TX, settings, speed_bps=1 * G)
    assert place.follow() == "node.bandwidth: {tx: auto, rx: 150M}"
    assert place.set_to(PROPOSED, or_less=False) == "set node.bandwidth: {tx: 158M, rx: 150M}"


def test_the_hint_sets_one_of_several_uplinks() -> None:
    settings = read({"uplinks": ["up0", "up1"]})
    place = place_of(TX, settings, speed_bps=1 * G)
    assert place.set_to(PROPOSED, or_less=True) == (
        "set node.uplinks: [{name: up0, bandwidth: {tx: 158M}}, up1], or less"
    )
    pasted_settings = read(pasted({"uplinks": ["up0", "up1"]}, place.set_to(PROPOSED, or_less=True)))
    assert total_of(TX, pasted_settings, speed_bps=1 * G)[0] == PROPOSED
    assert total_of(Unit(Direction.TX, UP1), pasted_settings, speed_bps=1 * G)[0] == 980 * M


OF_SLO = (
    "set the tx total of the NodeSLO to 158M (systemStrategy.totalNetworkBandwidth, for both directions, or "
    "networkQOSStrategy.nodeBandwidthLimit.hw.tx)"
)


def test_the_hint_names_a_source_other_than_the_file() -> None:
    settings = read(BOTH)
    place = place_of(TX, settings, slo(total=PerDirection(tx=300 * M, rx=None)))
    assert place.set_to(PROPOSED, or_less=False) == OF_SLO
    assert place.follow() == "node.bandwidth: {tx: auto 200M, rx: 150M}"
    pooled = replace(place, source="pool").set_to(PROPOSED, or_less=False)
    assert all(text in pooled for text in ("node.pools", "bandwidth.tx", "158M"))
    annotated = replace(place, source="annotation")
    assert annotated.set_to(PROPOSED, or_less=True) == (
        "set the Node's annotation node.koordinator.sh/network-bandwidth, which is for both directions, to 158M or less"
    )


def test_in_a_cluster_the_hint_for_a_nic_total_names_the_nodeslo() -> None:
    settings = replace(read({}), kubernetes=ON)
    place = place_of(TX, settings, speed_bps=1 * G)
    assert place.source == "nic"
    assert place.set_to(PROPOSED, or_less=False) == OF_SLO
    assert place.follow() == "node.bandwidth: {tx: auto}"
    assert read({}).bandwidth == NO_LIMITS

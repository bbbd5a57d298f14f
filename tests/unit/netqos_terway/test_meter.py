"""The script that creates the counting table, and the parsing of its listing."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import cast

from netqos.model.levels import Level, PerDirection, PerLevel
from netqos.testing import states
from netqos_terway.meter import MeterSpec, desired_meter, merge, parse_counters, parse_table, script

PODS = (
    states.pod("prod/web", Level.L0, addresses=("10.88.0.10", "fd00:88::10")),
    states.pod("batch/crunch", Level.L2, addresses=("10.88.0.12",)),
)
SPEC = MeterSpec(
    levels=frozenset({("10.88.0.10", Level.L0), ("fd00:88::10", Level.L0), ("10.88.0.12", Level.L2)})
)


def listed(spec: MeterSpec) -> dict[str, object]:
    """Model the output of `nft -j list table`; tests/kernel checks the real output."""
    entries: list[dict[str, object]] = [
        {"metainfo": {"json_schema_version": 1}},
        {"table": {"name": "netqos_meter"}},
    ]
    for number, name in enumerate(
        f"{direction}_{level.name.lower()}" for direction in ("tx", "rx") for level in Level
    ):
        entries.append({"counter": {"name": name, "bytes": 100 * number, "packets": number}})
    for family in "46":
        own = [pair for pair in spec.levels if (":" in pair[0]) == (family == "6")]
        entries.append({"set": {"name": f"pods{family}", "elem": [address for address, _ in own]}})
        for level in Level:
            addresses = [address for address, address_level in own if address_level is level]
            entries.append({"set": {"name": f"{level.name.lower()}v{family}", "elem": addresses}})
    entries.append({"chain": {"name": "through"}})
    entries.extend({"rule": {"handle": number}} for number in range(12))
    return cast("dict[str, object]", json.loads(json.dumps({"nftables": entries})))


def without(listing: dict[str, object], kind: str) -> dict[str, object]:
    """Remove the first object of a kind from a listing."""
    entries = list(cast("list[dict[str, object]]", listing["nftables"]))
    entries.remove(next(entry for entry in entries if kind in entry))
    return {"nftables": entries}


def test_the_desired_table_follows_the_state() -> None:
    assert desired_meter(states.node(PODS)) == SPEC
    assert desired_meter(states.switched_off(states.node(PODS))) is None


def test_addresses_never_become_commands() -> None:
    hostile = replace(PODS[0], addresses=("10.0.0.1 } ; flush ruleset", "fe80::1%eth0", "", "FD00:88::0A"))
    assert desired_meter(states.node((hostile,))) == MeterSpec(levels=frozenset({("fd00:88::a", Level.L0)}))


def test_the_listing_parses_back_to_the_spec() -> None:
    assert parse_table(listed(SPEC)) == SPEC
    assert parse_table(listed(MeterSpec(levels=frozenset()))) == MeterSpec(levels=frozenset())


def test_a_damaged_table_is_detected() -> None:
    for kind in ("counter", "set", "rule"):
        assert not parse_table(without(listed(SPEC), kind)).is_whole
    assert parse_table({}) == MeterSpec(levels=frozenset(), is_whole=False)
    assert parse_table(
        {"nftables": [None, {"map": 3}, {"map": {"name": "tx4", "elem": [1, ["a"], [1, 2]]}}]}
    ) == (MeterSpec(levels=frozenset(), is_whole=False))


def test_merging_keeps_unlisted_addresses() -> None:
    desired = MeterSpec(levels=frozenset({("10.88.0.10", Level.L1)}))
    assert merge(SPEC, desired).levels == {
        ("10.88.0.10", Level.L1),
        ("fd00:88::10", Level.L0),
        ("10.88.0.12", Level.L2),
    }


def test_the_script_never_resets_a_counter() -> None:
    lines = script(SPEC).splitlines()
    assert not any("delete" in line or "destroy" in line for line in lines)
    assert "add element inet netqos_meter l0v6 { fd00:88::10 }" in lines
    assert lines.index("flush set inet netqos_meter l2v4") < lines.index(
        "add element inet netqos_meter l2v4 { 10.88.0.12 }"
    )
    empty = script(MeterSpec(levels=frozenset()))
    assert "add element" not in empty
    assert "flush set inet netqos_meter l2v4" in empty


def test_counters() -> None:
    counts = parse_counters(listed(SPEC))
    assert counts == PerDirection(tx=PerLevel(0, 100, 200), rx=PerLevel(300, 400, 500))
    assert parse_counters({"nftables": [{"counter": {"name": "tx_l1", "bytes": "x"}}]}) == PerDirection(
        tx=PerLevel(0, 0, 0), rx=PerLevel(0, 0, 0)
    )

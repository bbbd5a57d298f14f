"""Owner names, and the scripts that create and repair the nft table."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos_tc.classifier import script, table
from netqos_tc.model.specs import ChainSpec


@given(st.text(max_size=300))
def test_an_owner_name_fits_an_nft_comment(uid: str) -> None:
    owner = table.owner_of(uid)
    assert 0 < len(owner.encode()) <= 120
    assert owner.isprintable()
    assert owner != table.CRITICAL_OWNER
    assert owner == uid or owner.startswith("sha256:")


def test_long_names_stay_distinct() -> None:
    assert table.owner_of("workload:" + "x" * 200) != table.owner_of("workload:" + "x" * 201)
    assert table.owner_of("workload:web") == "workload:web"
    assert table.owner_of('workload:"; flush ruleset') != 'workload:"; flush ruleset'


def test_the_script_matches_the_spec() -> None:
    for cgroups in (True, False):
        text, spec = script.table_script(table.table_spec(cgroups=cgroups)), table.table_spec(cgroups=cgroups)
        for name in spec.maps:
            assert f"add map inet netqos {name} " in text
        for chain in spec.chains:
            end = " {" if chain.hook >= 0 else "\n"
            assert f"add chain inet netqos {chain.name}{end}" in text
        made = [line.split(' comment "')[1].rstrip('"') for line in text.splitlines() if "add rule" in line]
        assert made == [rule.comment for rule in spec.rules]


def test_a_probe_never_names_the_real_table() -> None:
    lines = script.table_script(table.table_spec(cgroups=True), script.PROBE_TABLE).splitlines()
    assert not [line for line in lines if " netqos " in line.partition("comment")[0]]


def test_the_deepest_cgroup_is_looked_up_last() -> None:
    comments = [rule.comment for rule in table.table_spec(cgroups=True).rules if rule.chain == "output"]
    known = ["reset", *(f"cg{depth}" for depth in range(1, 7)), "tx4", "tx6", "host", "sent", "inwards"]
    assert comments == [f"netqos 4 {name}" for name in known]


def test_a_repair_flushes_chains_before_deleting_one_and_keeps_the_maps() -> None:
    spec = table.table_spec(cgroups=True)
    observed = replace(spec, chains=spec.chains | {ChainSpec(name="evil", hook=3, priority=0, policy=0)})
    lines = script.repair_text(observed, spec).splitlines()
    assert lines[:8] == [
        "flush chain inet netqos evil",
        "flush chain inet netqos forward",
        "flush chain inet netqos inwards",
        "flush chain inet netqos lead",
        "flush chain inet netqos other_nic",
        "flush chain inet netqos output",
        "flush chain inet netqos thin",
        "delete chain inet netqos evil",
    ]
    assert lines[8:] == script.table_script(table.table_spec(cgroups=True)).splitlines()


def test_a_repair_deletes_unused_maps() -> None:
    observed, spec = table.table_spec(cgroups=True), table.table_spec(cgroups=False)
    lines = script.repair_text(observed, spec).splitlines()
    gone = [line for line in lines if line.startswith("delete")]
    assert gone == [f"delete map inet netqos cg{depth}" for depth in range(1, 7)]
    assert max(map(lines.index, gone)) < lines.index("add table inet netqos")
    assert not any(line.startswith("delete") for line in script.repair_text(spec, observed).splitlines())


@pytest.mark.parametrize("name", ["x; delete table ip filter", "a b", "1", "", "a\nflush ruleset", '"'])
def test_foreign_chain_names_cannot_inject_commands(name: str) -> None:
    spec = table.table_spec(cgroups=True)
    observed = replace(spec, chains=spec.chains | {ChainSpec(name=name, hook=-1, priority=-1, policy=-1)})
    assert script.repair_text(observed, spec) == script.removal_text() + script.table_script(
        table.table_spec(cgroups=True)
    )

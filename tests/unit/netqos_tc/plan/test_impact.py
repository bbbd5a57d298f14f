"""Which repairs are vital and skip the backoff."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos_tc.classifier import table
from netqos_tc.htb.tree import CONTROL_FILTERS
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey, FilterKey, LinkKey, QueueKey, RootKey, TableKey
from netqos_tc.model.specs import (
    ChainSpec,
    ClassSpec,
    FilterSpec,
    LeafQueueSpec,
    LinkSpec,
    RootSpec,
    RuleSpec,
    TableSpec,
)
from netqos_tc.plan.impact import is_vital

TABLE = table.table_spec(cgroups=True)
OUTPUT = next(chain for chain in TABLE.chains if chain.name == "output")
ROOT_SPEC = RootSpec(default_minor=handles.UNKNOWN)
CLASS = ClassSpec(parent=handles.ROOT, rate=1000, ceil=2000, buffer=9, cbuffer=9, prio=0, quantum=9)
QUEUE = LeafQueueSpec(limit=70_000)
POD = handles.FIRST_POD


@pytest.mark.parametrize(
    "observed",
    [
        replace(TABLE, rules=(*TABLE.rules, RuleSpec(chain="output", comment=""))),
        replace(TABLE, chains=TABLE.chains | {ChainSpec(name="x", hook=1, priority=0)}),
        replace(TABLE, chains=TABLE.chains - {OUTPUT} | {replace(OUTPUT, policy=0)}),
    ],
)
def test_a_foreign_rule_chain_or_policy_is_vital(observed: TableSpec) -> None:
    assert is_vital(TableKey(), observed, TABLE)
    assert not is_vital(TableKey(), observed, None), "deleting the table is not a repair"


@pytest.mark.parametrize(
    "observed",
    [
        replace(TABLE, rules=TABLE.rules[1:]),
        replace(TABLE, rules=TABLE.rules[::-1]),
        replace(TABLE, maps=frozenset()),
        replace(TABLE, chains=TABLE.chains - {OUTPUT}),
        replace(TABLE, dormant=True),
    ],
)
def test_an_incomplete_table_is_not_vital(observed: TableSpec) -> None:
    assert not is_vital(TableKey(), observed, TABLE)


@pytest.mark.parametrize("minor", [handles.TOTAL, handles.L0, 0x11, *handles.FIXED - handles.INNER])
def test_a_changed_host_class_is_vital_and_a_missing_one_is_not(minor: int) -> None:
    key = ClassKey(7, minor)
    assert is_vital(key, replace(CLASS, ceil=1), CLASS)
    assert not is_vital(key, None, CLASS)
    assert not is_vital(key, CLASS, None)
    assert is_vital(QueueKey(7, minor), replace(QUEUE, limit=1), QUEUE) is (minor not in handles.INNER)


def test_a_pod_class_is_not_vital() -> None:
    assert not is_vital(ClassKey(7, POD), replace(CLASS, ceil=1), CLASS)
    assert not is_vital(QueueKey(7, POD), replace(QUEUE, kind="netem"), QUEUE)


def test_a_missing_or_down_ifb_is_vital() -> None:
    key = LinkKey(handles.IFB_INDEX)
    assert is_vital(key, None, LinkSpec())
    assert is_vital(key, LinkSpec(is_up=False), LinkSpec())
    assert not is_vital(key, LinkSpec(), None)


def test_a_filter_that_diverts_packets_is_vital() -> None:
    managed = CONTROL_FILTERS[1]
    assert is_vital(FilterKey(7, 50), FilterSpec(protocol=3, matches=(), minor=0, kind="bpf"), None)
    assert is_vital(FilterKey(7, 1), replace(managed, minor=POD), managed)
    assert not is_vital(FilterKey(7, 1), None, managed)
    assert not is_vital(FilterKey(7, 1), managed, None)


def test_recreating_a_tree_in_debt_is_vital() -> None:
    assert is_vital(RootKey(7), ROOT_SPEC, ROOT_SPEC)
    assert not is_vital(RootKey(7), RootSpec(default_minor=1), ROOT_SPEC)
    assert not is_vital(RootKey(7), None, ROOT_SPEC)

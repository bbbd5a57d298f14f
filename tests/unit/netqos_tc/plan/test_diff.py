"""Token debt: when a class that was set too slow cannot be repaired in place."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey, RootKey
from netqos_tc.model.specs import ClassSpec, RootSpec
from netqos_tc.plan.diff import is_in_debt

SPEC = ClassSpec(
    parent=handles.ROOT, rate=1_000_000, ceil=20_000_000, buffer=9, cbuffer=9, prio=None, quantum=None
)
SHARED = [*handles.INNER, handles.HOST, handles.CRITICAL, handles.CONTROL, handles.UNKNOWN]


@pytest.mark.parametrize("minor", SHARED)
def test_a_ceiling_under_one_gso_packet_a_second_is_debt(minor: int) -> None:
    key = ClassKey(2, minor)
    assert is_in_debt(key, SPEC, replace(SPEC, ceil=69_675))
    assert not is_in_debt(key, SPEC, replace(SPEC, ceil=69_676))
    assert not is_in_debt(key, SPEC, SPEC)


def test_a_low_rate_is_debt_only_for_the_total() -> None:
    slow = replace(SPEC, rate=1000)
    assert is_in_debt(ClassKey(2, handles.TOTAL), SPEC, slow)
    assert not is_in_debt(ClassKey(2, handles.L0), SPEC, slow)


def test_a_desired_low_rate_is_not_debt() -> None:
    slow = replace(SPEC, rate=1000, ceil=1000)
    assert not is_in_debt(ClassKey(2, handles.TOTAL), slow, slow)


def test_workload_leaves_and_other_objects_are_exempt() -> None:
    assert not is_in_debt(ClassKey(2, handles.FIRST_POD), SPEC, replace(SPEC, ceil=1000))
    assert not is_in_debt(RootKey(2), RootSpec(default_minor=1), RootSpec(default_minor=2))

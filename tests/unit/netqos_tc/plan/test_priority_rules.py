"""Findings about foreign rules and filters that set the packet priority."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.model.health import Severity
from netqos_tc.model.specs import PriorityRewrite
from netqos_tc.model.topology import Hook
from netqos_tc.plan import priority_rules
from tests.unit.netqos_tc.plan.rewrites import HOST, WEB, rewrite

LEAVES = {WEB: "ns/web, L0", HOST: "host, L0", 0x4E521001: "ns/web, L0"}


def test_a_finding_names_the_rule_its_hook_the_class_and_the_commands() -> None:
    setter = rewrite(WEB)
    (finding,) = priority_rules.findings([setter], LEAVES)
    assert (finding.code, finding.severity, finding.subject) == (
        "class-set-by-others",
        Severity.ERROR,
        setter.subject,
    )
    assert setter.place in finding.message
    assert "4e51:1001 of ns/web, L0" in finding.message
    assert finding.hint.split("`")[1::2] == [setter.list_command, setter.delete_command]


@pytest.mark.parametrize(
    ("setter", "expected"),
    [
        (rewrite(5, HOST), (Severity.ERROR, "the class 4e51:10f of host, L0")),
        (rewrite(0x4E510000), (Severity.ERROR, "bypass shaping (priority 4e51:0)")),
        (rewrite(0x4E520000, WEB), (Severity.ERROR, "bypass shaping (priority 4e52:0)")),
        (rewrite(5), (Severity.WARNING, "overwrites the packets' class (priority 0:5)")),
        (rewrite(0x4E510010), (Severity.WARNING, "overwrites the packets' class (priority 4e51:10)")),
        (rewrite(is_known=False), (Severity.WARNING, "per packet")),
        (rewrite(*range(1, 9)), (Severity.WARNING, "priority 0:1, priority 0:2, priority 0:3, and 5 more")),
        (rewrite(WEB, runs_later=False), (Severity.WARNING, "reclassified")),
        (rewrite(0x4E510000, runs_later=False), (Severity.WARNING, "bypass shaping (")),
        (rewrite(5, runs_later=False), None),
        (rewrite(runs_later=False, is_known=False), None),
        (rewrite(), None),
    ],
)
def test_severity_follows_the_effect(setter: PriorityRewrite, expected: tuple[Severity, str] | None) -> None:
    findings = priority_rules.findings([setter], LEAVES)
    assert [finding.severity for finding in findings] == ([expected[0]] if expected else [])
    assert expected is None or expected[1] in findings[0].message


def test_findings_are_capped_and_sorted_by_severity() -> None:
    findings = priority_rules.findings([*(rewrite(5) for _ in range(300)), rewrite(WEB)], LEAVES)
    assert (len(findings), findings[0].severity) == (11, Severity.ERROR)
    assert (findings[-1].code, findings[-1].severity, findings[-1].subject) == (
        "class-set-by-others",
        Severity.WARNING,
        "others",
    )
    assert findings[-1].message.startswith("291 more")


def test_tc_filters_override_the_classification() -> None:
    hooks = {3: Hook(edits=((7, WEB), (9, None))), 4: Hook()}
    names = {3: "eth0", 4: "veth1"}
    findings = priority_rules.findings(priority_rules.of_hooks(hooks, names.__getitem__), LEAVES)
    assert [(finding.severity, finding.subject) for finding in findings] == [
        (Severity.ERROR, "filter 7 at the egress of eth0"),
        (Severity.WARNING, "filter 9 at the egress of eth0"),
    ]
    assert "`tc filter del dev eth0 egress pref 7`" in findings[0].hint


@given(st.integers(0, 255), st.integers(0, 12), st.integers(-400, 400))
def test_any_hook_can_be_described(family: int, hook: int, priority: int) -> None:
    assert priority_rules.runs_after_netqos(family, hook, priority) in {None, True, False}
    assert f"priority {priority}" in priority_rules.describe_hook(family, hook, priority)

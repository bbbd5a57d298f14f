"""`ruleClasses` in `policy.namespaces`."""

from __future__ import annotations

import pytest

from netqos.engine.pods.namespace_policy import allowed_rules, permissions_of
from netqos.errors import Rejected
from netqos.model.inputs import NamespaceRule
from netqos.model.levels import Level
from netqos.model.rules import Rule
from netqos.parsing import scalars

MARK = Rule(matches=(), dscp=10)
MAXIMUM = Rule(matches=(), maximum_bps=10**6)
LEVEL = Rule(matches=(), level=Level.L2)
BOTH = Rule(matches=(), maximum_bps=10**6, dscp=10)
MINIMUM = Rule(matches=(), minimum_bps=10**6)


@pytest.mark.parametrize(
    ("cap", "rules", "kept", "warnings"),
    [
        (None, (MAXIMUM,) * 6, (MAXIMUM,) * 6, 0),
        (2, (MARK, MAXIMUM, LEVEL, MARK), (MARK, MAXIMUM, LEVEL, MARK), 0),
        (1, (MARK, MAXIMUM, LEVEL, BOTH), (MARK, MAXIMUM, MARK), 1),
        (0, (MAXIMUM,) * 6, (), 1),
        (1, (MINIMUM, MAXIMUM), (MAXIMUM,), 1),  # a forbidden minimum uses up nothing
    ],
)
def test_rules_beyond_the_cap_keep_only_their_dscp(cap, rules, kept, warnings):
    access = permissions_of("dev", (NamespaceRule(match=("*",), dscp=((0, 39),), rule_classes=cap),), ())
    allowed, findings = allowed_rules(rules, access, subject="pod dev/a", where="egress")
    assert allowed == kept
    assert [finding.code for finding in findings] == ["not-allowed"] * warnings


@pytest.mark.parametrize("value", [-1, 1.5, True, "many", []])
def test_the_cap_is_a_whole_number(value):
    with pytest.raises(Rejected):
        scalars.count(value)

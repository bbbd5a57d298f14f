"""Who else sets packets' priority: what it does to their class, and that looking for it costs no more than it may."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.model.health import Severity, error, warning
from netqos_tc.model.specs import Rewrite
from netqos_tc.model.topology import Hook
from netqos_tc.plan import priority_rules

WEB, HOST = 0x4E511001, 0x4E51010F
LEAVES = {WEB: "ns/web, L0", HOST: "host, L0", 0x4E521001: "ns/web, L0"}


def rewrite(*values: int, behind: bool = True, is_known: bool = True) -> Rewrite:
    return Rewrite(
        subject="rule 7 of chain x in table ip shaper",
        place="postrouting, priority 0",
        values=frozenset(values) if is_known else None,
        is_behind=behind,
        look="nft -a list chain ip shaper x",
        remove="nft delete rule ip shaper x handle 7",
    )


def test_a_finding_names_the_rule_its_place_what_it_does_and_the_next_step() -> None:
    assert priority_rules.findings([rewrite(WEB)], LEAVES) == (
        error(
            "class-set-by-others",
            "rule 7 of chain x in table ip shaper",
            "(postrouting, priority 0) gives what it matches the class 4e51:1001 of ns/web, L0, whatever "
            "workload sends or receives it",
            hint="`nft -a list chain ip shaper x` shows it; `nft delete rule ip shaper x handle 7` takes it out, or "
            "let it pass over what pods send and receive",
        ),
    )


@pytest.mark.parametrize(
    ("met", "told"),
    [
        (rewrite(5, HOST), (Severity.ERROR, "the class 4e51:10f of host, L0")),
        (rewrite(0x4E510000), (Severity.ERROR, "past every class, unshaped (priority 4e51:0)")),
        (rewrite(0x4E520000, WEB), (Severity.ERROR, "past every class, unshaped (priority 4e52:0)")),
        (rewrite(5), (Severity.WARNING, "takes packets' class away (priority 0:5)")),
        (rewrite(0x4E510010), (Severity.WARNING, "takes packets' class away (priority 4e51:10)")),
        (rewrite(is_known=False), (Severity.WARNING, "works out packets' class anew")),
        (rewrite(*range(1, 9)), (Severity.WARNING, "priority 0:1, priority 0:2, priority 0:3, and 5 more")),
        (rewrite(WEB, behind=False), (Severity.WARNING, "that a workload claims get their own behind it")),
        (rewrite(0x4E510000, behind=False), (Severity.WARNING, "sends packets past every class (")),
        (rewrite(5, behind=False), None),
        (rewrite(behind=False, is_known=False), None),
        (rewrite(), None),
    ],
)
def test_what_it_does(met: Rewrite, told: tuple[Severity, str] | None) -> None:
    found = priority_rules.findings([met], LEAVES)
    assert [one.severity for one in found] == ([told[0]] if told else [])
    assert told is None or told[1] in found[0].message


def test_many_are_told_in_a_bounded_number_with_the_loudest_first() -> None:
    found = priority_rules.findings([*(rewrite(5) for _ in range(300)), rewrite(WEB)], LEAVES)
    assert (len(found), found[0].severity) == (11, Severity.ERROR)
    assert found[-1] == warning(
        "class-set-by-others",
        "others",
        "291 more rules and filters of others set packets' class",
        hint="`nft -a list ruleset` shows them",
    )


def test_filters_of_tc_are_met_last() -> None:
    hooks = {3: Hook(edits=((7, WEB), (9, None))), 4: Hook()}
    names = {3: "eth0", 4: "veth1"}
    found = priority_rules.findings(priority_rules.of_hooks(hooks, names.__getitem__), LEAVES)
    assert [(one.severity, one.subject) for one in found] == [
        (Severity.ERROR, "filter 7 at the egress of eth0"),
        (Severity.WARNING, "filter 9 at the egress of eth0"),
    ]
    assert "`tc filter del dev eth0 egress pref 7` takes it out" in found[0].hint


@given(st.integers(0, 255), st.integers(0, 12), st.integers(-400, 400))
def test_every_place_has_words(family: int, hook: int, priority: int) -> None:
    assert priority_rules.is_behind(family, hook, priority) in {None, True, False}
    assert f"priority {priority}" in priority_rules.place(family, hook, priority)

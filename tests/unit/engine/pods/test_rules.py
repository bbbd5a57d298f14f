"""Pod rules: namespace permissions, last good values and the node's rule limit."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.engine.pods import rule_budget
from netqos.model.inputs import NamespaceRule, PodFacts
from netqos.model.levels import Level, PerDirection
from netqos.model.rules import IpMatch, Rule
from netqos.settings.values import Settings
from tests.unit.engine.given import SETTINGS, M, codes, composed, only, override, pod, workload

QOS_CONFIG = "koordinator.sh/qos-config"
LAN = IpMatch(networks=("10.0.0.0/8",))


def item(**actions: object) -> dict[str, object]:
    return {
        "matchs": [{"type": "ip", "expr": "10.0.0.0/8"}],
        "actions": [
            {"action": name.replace("qos_class", "qos-class"), "value": value}
            for name, value in actions.items()
        ],
    }


def ruled(name: str, *items: dict[str, object], **more: object) -> PodFacts:
    return pod(name, {QOS_CONFIG: {"egress": list(items)}, **more})


def rules_of(facts: PodFacts, settings: Settings = SETTINGS) -> tuple[tuple[Rule, ...], list[str]]:
    desired, view = only(composed([facts], settings=settings))
    assert desired.rules.rx == ()
    return desired.rules.tx, codes(view.findings)


@pytest.mark.parametrize(
    ("name", "requested", "kept", "findings"),
    [
        ("prod/a", item(qos_class="l0"), None, ["not-allowed"]),
        ("kube-system/a", item(qos_class="l0"), Rule(matches=(LAN,), level=Level.L0), []),
        ("prod/a", item(dscp=0), Rule(matches=(LAN,), dscp=0), []),
        ("kube-system/a", item(dscp=63), Rule(matches=(LAN,), dscp=63), []),
        ("kube-system/a", item(dscp=0), Rule(matches=(LAN,), dscp=0), []),
        ("prod/a", item(dscp=39), Rule(matches=(LAN,), dscp=39), []),
        ("prod/a", item(dscp=40), None, ["not-allowed"]),
        ("prod/a", item(dscp="ef", qos_class="l2"), Rule(matches=(LAN,), level=Level.L2), ["not-allowed"]),
        ("kube-system/a", item(dscp=46), Rule(matches=(LAN,), dscp=46), []),
        ("prod/a", item(bandwidth_min="1M"), None, ["not-allowed"]),
        (
            "prod/a",
            item(bandwidth_min="1M", bandwidth_max="9M"),
            Rule(matches=(LAN,), maximum_bps=9 * M),
            ["not-allowed"],
        ),
        ("kube-system/a", item(bandwidth_min="1M"), Rule(matches=(LAN,), minimum_bps=1 * M), []),
    ],
)
def test_by_default_only_system_namespaces_get_l0_minimums_and_high_dscp(
    name: str, requested: dict[str, object], kept: Rule | None, findings: list[str]
) -> None:
    assert rules_of(ruled(name, requested)) == (() if kept is None else (kept,), findings)


def test_a_namespace_rule_sets_the_permissions() -> None:
    allowed = NamespaceRule(
        match=("prod",), levels=frozenset({Level.L2}), minimum=True, dscp=((8, 8), (46, 46))
    )
    settings = replace(SETTINGS, namespaces=(allowed,))
    requested = (
        item(qos_class="l0"),
        item(qos_class="l2"),
        item(dscp=46),
        item(dscp=9),
        item(bandwidth_min="1M"),
    )
    assert rules_of(ruled("prod/a", *requested), settings) == (
        (
            Rule(matches=(LAN,), level=Level.L2),
            Rule(matches=(LAN,), dscp=46),
            Rule(matches=(LAN,), minimum_bps=1 * M),
        ),
        ["not-allowed", "not-allowed"],
    )


@pytest.mark.parametrize(("ranges", "allowed"), [((), "none"), (((8, 8), (10, 12)), "8-8 or 10-12")])
def test_the_finding_lists_the_allowed_values(ranges: tuple[tuple[int, int], ...], allowed: str) -> None:
    settings = replace(SETTINGS, namespaces=(NamespaceRule(match=("*",), dscp=ranges),))
    _, view = only(composed([ruled("prod/a", item(dscp=9))], settings=settings))
    [finding] = view.findings
    reported = "annotation koordinator.sh/qos-config: egress[0]: dscp 9 is not allowed in namespace prod"
    assert finding.message == f"{reported}; allowed: {allowed}"


def test_a_workloads_rules_are_matched_by_its_name() -> None:
    rules = PerDirection(tx=(Rule(matches=(LAN,), minimum_bps=1 * M),), rx=())
    facts = workload("web", direct_rules=rules)
    assert rules_of(facts) == ((), ["not-allowed"])
    settings = replace(SETTINGS, namespaces=(NamespaceRule(match=("web",), minimum=True),))
    assert rules_of(facts, settings) == (rules.tx, [])


def test_rejected_rules_keep_the_last_good_ones_of_that_direction() -> None:
    before = composed([ruled("prod/a", item(dscp=8))])
    broken = pod("prod/a", {QOS_CONFIG: {"egress": [{"matchs": []}], "ingress": [item(dscp=10)]}})
    after = composed([broken], last_good=before.last_good)
    assert after.desired.pods[0].rules == PerDirection(
        tx=(Rule(matches=(LAN,), dscp=8),), rx=(Rule(matches=(LAN,), dscp=10),)
    )
    assert "invalid-rules" in codes(after.pods[0].findings)
    alone = composed([broken])
    assert alone.desired.pods[0].rules.tx == ()


def test_last_good_rules_are_kept_until_all_sources_deliver() -> None:
    before = composed([ruled("prod/a", item(dscp=8)), ruled("prod/b", item(dscp=10))])
    first = composed([pod("prod/c")], last_good=before.last_good, complete=False)
    assert first.last_good.rules == before.last_good.rules
    assert composed([pod("prod/c")], last_good=before.last_good).last_good.rules == {}


def test_a_rule_of_another_level_is_not_enforced_on_a_pod_with_a_limit() -> None:
    facts = ruled("prod/a", item(qos_class="l2"), **{"koordinator.sh/egress-bandwidth": "80M"})
    rules, findings = rules_of(facts)
    assert (rules[0].level, findings) == (Level.L2, ["not-enforced"])
    assert (
        rules_of(ruled("prod/a", item(qos_class="l2"), **{"koordinator.sh/ingress-bandwidth": "80M"}))[1]
        == []
    )
    free = ruled("prod/a", item(qos_class="l2"))
    limited = composed([free], overrides=[override(free, tx=1 * M)])
    assert codes(limited.pods[0].findings) == ["not-enforced"]


def test_the_rule_limit_admits_pods_in_uid_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rule_budget, "MAX_RULES", 3)
    both = {"egress": [item(dscp=8)], "ingress": [item(dscp=10)]}
    pods = [pod(f"prod/{name}", {QOS_CONFIG: both}) for name in "cab"]
    pods.append(ruled("prod/d", item(dscp=8)))
    result = composed(pods)
    assert [
        (desired_pod.name, len(desired_pod.rules.tx), len(desired_pod.rules.rx))
        for desired_pod in result.desired.pods
    ] == [
        ("prod/a", 1, 1),
        ("prod/b", 0, 0),
        ("prod/c", 0, 0),
        ("prod/d", 1, 0),
    ]
    assert [(finding.code, finding.subject) for finding in result.findings] == [
        ("too-many-rules", "pod prod/b"),
        ("too-many-rules", "pod prod/c"),
    ]

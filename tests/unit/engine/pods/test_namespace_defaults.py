"""`defaultLevel` and `sharedLimits` in `policy.namespaces`, from the file to the desired state."""

from dataclasses import replace

import pytest

from netqos.backend.coverage import extras_ignored
from netqos.cluster.model.claims import claim_of
from netqos.cluster.model.kinds import Defaults
from netqos.errors import Rejected
from netqos.host.cgroups.lookup import Cgroups
from netqos.koordinator.annotations import PACKET_RATES
from netqos.kube.pods import KubePod
from netqos.model.desired import SharedLimit
from netqos.model.health import Severity
from netqos.model.inputs import KubernetesQos
from netqos.model.levels import Level, PerDirection
from netqos.runtime.startup.validation import config_warnings
from netqos.settings.loader import parse_documents
from netqos.sources.pods import CgroupLocator
from tests.unit.engine.given import M, codes, composed, only, override, pod, workload

LEVEL = "koordinator.sh/net-qos-class"
SHARED = "sharedLimits: {l2: {egress: 20M, ingress: 40%}}"
BOTH_KEYS = f"match: ['*'], defaultLevel: l2, {SHARED}"


def settings(*entries, enable="true"):
    """The first entry is on line 5."""
    listed = "".join(f"  - {{{entry}}}\n" for entry in entries)
    text = f"node: {{bandwidth: {{tx: 1G, rx: 1G}}}}\npolicy:\n  enable: {enable}\n  namespaces:\n{listed}"
    return parse_documents([("netqos.yaml", text)])


@pytest.mark.parametrize(
    ("entry", "facts", "level", "source"),
    [
        ("defaultLevel: l2", pod(), Level.L2, "namespace default"),
        ("defaultLevel: L1", pod(qos=KubernetesQos.BEST_EFFORT), Level.L1, "namespace default"),
        ("defaultLevel: l2", pod(annotations={LEVEL: "l1"}), Level.L1, f"annotation {LEVEL}"),
        ("defaultLevel: l2, levels: [l2]", pod(annotations={LEVEL: "l1"}), Level.L2, "namespace default"),
        ("defaultLevel: l2", pod("kube-system/dns", system_critical=True), Level.L0, "system pod"),
        ("defaultLevel: l2", pod("kube-system/job"), Level.L2, "namespace default"),
        ("defaultLevel: l2", workload("prod"), Level.L1, "default"),
    ],
)
def test_the_default_level_ranks_just_above_the_kubernetes_class(entry, facts, level, source):
    _, view = only(composed([facts], settings=settings(f"match: [prod, kube-system], {entry}")))
    assert (view.level, view.level_source) == (level, source)


def test_an_override_moves_a_pod_out_of_both():
    facts = pod()
    desired, _ = only(
        composed([facts], settings=settings(BOTH_KEYS), overrides=[override(facts, level=Level.L1)])
    )
    assert (desired.level, desired.shared_limit) == (Level.L1, None)


@pytest.mark.parametrize("facts", [pod("kube-system/a"), pod("qos/a"), workload(direct_level=Level.L1)])
def test_a_wildcard_spares_the_system_namespaces_our_own_and_workloads(facts):
    entry = "match: ['*'], defaultLevel: l2, sharedLimits: {l1: {egress: 1M}}"
    desired, _ = only(composed([facts], settings=replace(settings(entry), own_namespace="qos")))
    assert (desired.level, desired.shared_limit) == (Level.L1, None)


def test_each_namespace_has_its_own_limit():
    desired = composed([pod("a/1"), pod("a/2"), pod("b/1")], settings=settings(BOTH_KEYS)).desired
    bps = PerDirection(tx=20 * M, rx=400 * M)
    assert {limit: len(pods) for limit, pods in desired.shared_limits.items()} == {
        SharedLimit(namespace="a", level=Level.L2, bps=bps): 2,
        SharedLimit(namespace="b", level=Level.L2, bps=bps): 1,
    }
    assert codes(extras_ignored(desired, "terway")) == ["shared-limits-ignored"]


def test_without_network_qos_a_finding_says_that_it_is_not_enforced():
    composition = composed([pod()], settings=settings(BOTH_KEYS, enable="false"))
    assert (composition.desired.shared_limits, codes(composition.findings)) == ({}, ["shared-limits-ignored"])


@pytest.mark.parametrize(("own", "asked"), [("l2", "l1"), ("l1", "l2")])
def test_a_rule_can_neither_leave_nor_enter_the_limited_level(own, asked):
    item = {"matchs": [{"type": "port", "expr": "=80"}], "actions": [{"action": "qos-class", "value": asked}]}
    facts = pod(annotations={LEVEL: own, "koordinator.sh/qos-config": {"egress": [item]}})
    desired, view = only(composed([facts], settings=settings(BOTH_KEYS)))
    assert ([rule.level for rule in desired.rules.tx], codes(view.findings)) == (
        [Level.parse(own)],
        ["not-enforced"],
    )


def test_minimums_beyond_the_shared_limit_take_nothing_from_other_namespaces():
    def asking(name, rate):
        item = {
            "matchs": [{"type": "port", "expr": "=80"}],
            "actions": [{"action": "bandwidth_min", "value": rate}],
        }
        return pod(name, {LEVEL: "l2", "koordinator.sh/qos-config": {"egress": [item]}})

    entries = settings(f"match: [ci], minimum: true, {SHARED}", "match: [shop], minimum: true")
    composition = composed([asking("ci/a", "10G"), asking("shop/b", "50M")], settings=entries)
    assert [desired.rules.tx[0].minimum_bps for desired in composition.desired.pods] == [10 * M, 50 * M]
    assert codes(composition.findings) == ["minimum-scaled"]


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        ("defaultLevel: l0", "allowed: l1 or l2"),
        ("defaultLevel: l1, levels: [l2]", "not among the entry's levels; allowed: l2"),
        ("sharedLimits: {l3: {egress: 1M}}", "l3"),
        ("sharedLimits: {l2: 1M}", "egress: 2G"),
        ("sharedLimits: {l2: {egress: 0%}}", "above 0%"),
        ("sharedLimits: {l2: {egress: 101%}}", "above 0%"),
        ("sharedLimits: {l2: {tx: 1M}}", "egress"),
    ],
)
def test_a_wrong_value_is_refused_with_its_line(keys, text):
    with pytest.raises(Rejected) as refusal:
        settings(f"match: [ci], {keys}")
    (problem,) = refusal.value.problems
    assert problem.startswith("netqos.yaml:5:")
    assert text in problem


@pytest.mark.parametrize(
    ("earlier", "subjects"),
    [("'*'", ["netqos.yaml line 6"]), ("'spark*'", ["netqos.yaml line 6"]), ("spark-a", [])],
)
def test_an_entry_that_an_earlier_one_hides_is_reported(earlier, subjects):
    notices = settings(f"match: [{earlier}]", "match: ['spark-*'], defaultLevel: l2").notices
    assert [finding.subject for finding in notices] == subjects


@pytest.mark.parametrize(
    ("pattern", "meant"),
    [
        ("spark-.*", "spark-*"),
        (".*", "*"),
        ("ci-..", "ci-??"),
        ("spark-", "spark-*"),
        ("!ci", None),
        ("ci[0-9", None),
    ],
)
def test_a_pattern_that_no_namespace_can_match_is_reported(pattern, meant):
    (finding,) = settings("match: [shop]", f"match: [ci, '{pattern}'], defaultLevel: l2").notices
    assert (finding.code, finding.subject) == ("invalid-policy", "netqos.yaml line 6")
    assert f'did you mean "{meant}"?' in finding.message if meant else "did you mean" not in finding.message


@pytest.mark.parametrize("pattern", ["*", "spark-*", "*-ci", "team-[0-9]?", "[!.k]*", "db.*"])
def test_a_pattern_that_can_match_a_namespace_or_a_workload_is_not_reported(pattern):
    text = f"policy: {{namespaces: [match: ['{pattern}']]}}\nworkloads: [{{name: db.a, match: {{unit: a.service}}}}]"
    assert parse_documents([("netqos.yaml", text)]).notices == ()


@pytest.mark.parametrize(
    ("name", "annotations", "severity"),
    [
        ("ci/a", {}, Severity.WARNING),
        ("ci/a", {LEVEL: "l1"}, Severity.INFO),
        ("shop/a", {"koordinator.sh/egress-bandwidth": "10M"}, Severity.WARNING),
        ("shop/a", {PACKET_RATES.rx: "1000"}, Severity.WARNING),
        ("shop/a", {}, Severity.INFO),
    ],
)
def test_a_host_network_pod_that_passes_a_limit_gets_a_warning(name, annotations, severity, tmp_path):
    facts = pod(name, annotations, host_network=True)
    running = KubePod(facts=facts, created="", is_running=True, is_terminating=False, cgroup_uid=facts.uid)
    located = CgroupLocator(Cgroups(tmp_path)).locate([running], now_s=0)
    _, view = only(composed(located, settings=settings(f"match: [ci], defaultLevel: l2, {SHARED}")))
    assert [(finding.code, finding.severity) for finding in view.findings] == [
        ("pod-cgroup-missing", severity)
    ]


@pytest.mark.parametrize(
    ("keys", "escapes"),
    [
        ("defaultLevel: l2, levels: [l2]", []),
        ("levels: [l2]", ["l1 by default"]),
        ("defaultLevel: l2", ["l1 by request"]),
        ("defaultLevel: l2, levels: [l0, l1, l2]", ["l0 by request", "l1 by request"]),
    ],
)
def test_check_config_names_the_levels_without_a_shared_limit(keys, escapes):
    warnings = list(config_warnings(settings(f"match: [ci], {keys}, {SHARED}")))
    assert all(escape in warning.message for escape, warning in zip(escapes, warnings, strict=True))


@pytest.mark.parametrize(
    ("levels", "project_default", "charged"),
    [("[l1, l2]", None, Level.L2), ("[l1, l2]", Level.L1, Level.L1), ("[l2]", Level.L1, Level.L2)],
)
def test_the_controller_charges_the_level_that_the_agent_uses(levels, project_default, charged):
    template = {"spec": {"containers": [{"resources": {"requests": {"cpu": "1"}}}]}}
    claim = claim_of(template, "ci", settings(f"match: [ci], defaultLevel: l2, levels: {levels}"))
    assert claim.with_defaults(Defaults(level=project_default)).level is charged

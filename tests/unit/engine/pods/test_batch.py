"""`policy.batchPods`, from the file and a Pod object to the pod's level."""

from dataclasses import replace

import pytest

from netqos.errors import Rejected
from netqos.kube.pods import parse_pod
from netqos.model.composed import EMPTY_LAST_GOOD
from netqos.model.levels import Level
from netqos.runtime.startup.validation import config_warnings
from netqos.settings.loader import parse_documents
from netqos.sources.checkpoint import decode_pods, encode_pod
from tests.unit.engine.given import composed, only, override, workload

LEVEL = "koordinator.sh/net-qos-class"
CLASS = "koordinator.sh/qosClass"
BATCH = "policy.batchPods"
MARK = "controller.netqos.koordinator.sh/l2-not-granted"
JOB = {"job-name": "backup"}
JOBS = "{matchExpressions: [{key: job-name, operator: Exists}]}"
NOT_MIGRATIONS = (
    "{matchExpressions: [{key: job-name, operator: Exists}, {key: migration, operator: DoesNotExist}]}"
)


def settings(selectors=JOBS, namespaces=""):
    text = (
        "node: {bandwidth: {tx: 1G, rx: 1G}}\n"
        f"policy:\n  enable: true\n  batchPods: [{selectors}]\n  namespaces: [{namespaces}]\n"
    )
    return replace(parse_documents([("netqos.yaml", text)]), own_namespace="qos")


def read(given, labels, *, namespace="shop", annotations=None, **spec):
    """Parse a Burstable pod as the agent does under these settings."""
    metadata = {"uid": "u", "name": "p", "namespace": namespace, "labels": labels, "annotations": annotations}
    document = {"metadata": metadata, "spec": spec, "status": {"qosClass": "Burstable"}}
    return parse_pod(document, given.batch_label_keys)[1]


def view_of(given, pod, **more):
    return only(composed([pod.facts], settings=given, **more))[1]


def choice_of(view):
    (choice,) = (choice for choice in view.level_choices if choice.source == BATCH)
    return choice


@pytest.mark.parametrize(
    ("labels", "more", "level", "source"),
    [
        (JOB, {}, Level.L2, BATCH),
        ({"job-name": ""}, {}, Level.L2, BATCH),
        ({"app": "web"}, {}, Level.L1, "namespace default"),
        (JOB | {CLASS: "LS"}, {}, Level.L1, f"label {CLASS}"),
        (JOB, {"annotations": {LEVEL: "l1"}}, Level.L1, f"annotation {LEVEL}"),
        (JOB, {"annotations": {LEVEL: "l9"}}, Level.L2, BATCH),
        (JOB, {"annotations": {MARK: "false"}}, Level.L1, "namespace default"),
        (JOB, {"annotations": {MARK: ""}}, Level.L1, "namespace default"),
        (
            JOB,
            {"namespace": "kube-system", "priorityClassName": "system-node-critical"},
            Level.L0,
            "system pod",
        ),
    ],
)
def test_a_match_ranks_between_the_pods_own_choice_and_the_default_level(labels, more, level, source):
    given = settings(namespaces="{match: ['*'], defaultLevel: l1}")
    view = view_of(given, read(given, labels, **more))
    assert (view.level, view.level_source) == (level, source)


def test_an_override_wins_and_a_workload_never_matches():
    given = settings()
    pod = read(given, JOB)
    view = view_of(given, pod, overrides=[override(pod.facts, level=Level.L1)])
    assert (view.level, choice_of(view).verdict) == (Level.L1, "shadowed")
    assert only(composed([workload()], settings=given))[1].level is Level.L1


@pytest.mark.parametrize("namespace", ["kube-system", "qos", "payments"])
def test_a_match_does_not_apply_in_reserved_namespaces_or_without_l2(namespace):
    given = settings(namespaces="{match: [payments], levels: [l1]}, {match: [kube-system, qos]}")
    view = view_of(given, read(given, JOB, namespace=namespace))
    assert (view.level, view.findings, choice_of(view).verdict) == (Level.L1, (), "rejected")
    assert namespace in choice_of(view).reason


def test_a_match_does_not_apply_to_a_pod_whose_project_lacks_l2_even_after_a_restart():
    given = settings()
    (pod,) = decode_pods([encode_pod(read(given, JOB, annotations={MARK: "true"}))])
    view = view_of(given, pod)
    assert (view.level, view.findings, choice_of(view).verdict) == (Level.L1, (), "rejected")
    assert MARK in choice_of(view).reason


@pytest.mark.parametrize(
    ("selector", "text"),
    [
        ("{matchLabels: {tier: etl, job-name: backup}}", "job-name=backup,tier=etl"),
        ("{matchExpressions: [{key: tier, operator: In, values: [etl, ci]}]}", "tier in (ci,etl)"),
        (NOT_MIGRATIONS, "!migration,job-name"),
        (
            "{matchLabels: {tier: etl}, matchExpressions: [{key: app, operator: NotIn, values: [web]}]}",
            "app notin (web),tier=etl",
        ),
    ],
)
def test_the_first_matching_selector_is_named_in_kubectls_syntax(selector, text):
    given = settings(f"{{matchLabels: {{tier: web}}}}, {selector}, {JOBS}")
    assert choice_of(view_of(given, read(given, JOB | {"tier": "etl"}))).value == text


@pytest.mark.parametrize(
    "selector",
    [
        "{}",
        "{matchLabels: {}, matchExpressions: null}",
        "{matchExpressions: [{key: app, operator: NotIn, values: [web]}]}",
        "{matchExpressions: [{key: app, operator: DoesNotExist}]}",
    ],
)
def test_a_selector_that_requires_no_label_is_rejected(selector):
    with pytest.raises(Rejected) as raised:
        settings(f"{JOBS}, {selector}")
    (problem,) = raised.value.located
    assert (problem.path, problem.line) == ("policy.batchPods[1]", 4)
    assert all(word in problem.message for word in ("matchLabels", "In", "Exists"))


@pytest.mark.parametrize(
    ("key", "value"), [("bandwidth", "10Gbit"), ("tx", "1.000"), ("netqos.koordinator.sh/batch", "a")]
)
def test_a_label_is_text_even_if_it_resembles_a_setting(key, value):
    given = settings(f"{{matchLabels: {{{key}: '{value}'}}}}")
    view = view_of(given, read(given, {key: value}))
    assert (view.level, view.findings, given.notices) == (Level.L2, (), ())


def test_only_the_named_labels_are_kept_and_saved():
    pod = read(settings(NOT_MIGRATIONS), JOB | {"owner": "alice"})
    assert (pod.facts.labels, pod.facts.label_keys) == (JOB, {"job-name", "migration"})
    assert list(decode_pods([encode_pod(pod)])) == [pod]


@pytest.mark.parametrize(
    ("before", "after", "labels", "levels"),
    [
        (JOBS, "{matchLabels: {tier: etl}}", JOB, [Level.L2, Level.L2, Level.L1]),
        (JOBS, "{matchLabels: {tier: etl}}", {"tier": "etl"}, [Level.L1, Level.L1, Level.L2]),
        (JOBS, NOT_MIGRATIONS, JOB, [Level.L2, Level.L2, Level.L2]),
        (JOBS, "", JOB, [Level.L2, Level.L1, Level.L1]),
        ("{matchLabels: {job-name: other}}", JOBS, JOB, [Level.L1, Level.L2, Level.L2]),
        ("{matchLabels: {job-name: other}}", NOT_MIGRATIONS, JOB | {"migration": "1"}, [Level.L1] * 3),
    ],
)
def test_a_pod_keeps_its_level_until_the_labels_of_a_new_selector_are_read(before, after, labels, levels):
    old, new = settings(before), settings(after)
    last_good = EMPTY_LAST_GOOD
    seen = []
    for given, read_under in ((old, old), (new, old), (new, new)):
        for _ in range(2):
            composition = composed([read(read_under, labels).facts], settings=given, last_good=last_good)
            last_good = composition.last_good
        seen.append(composition.pods[0].level)
    assert seen == levels
    assert composed([], settings=new, last_good=last_good).last_good.batch_selectors == {}


@pytest.mark.parametrize(
    ("selectors", "entry", "directions"),
    [
        (JOBS, "match: [a], sharedLimits: {l1: {egress: 1G, ingress: 1G}}", ["egress or ingress"]),
        (JOBS, "match: [a], sharedLimits: {l1: {egress: 1G, ingress: 1G}, l2: {egress: 1G}}", ["ingress"]),
        (JOBS, "match: [a], sharedLimits: {l1: {egress: 1G}, l2: {egress: 1G}}", []),
        (JOBS, "match: [a], levels: [l1], sharedLimits: {l1: {egress: 1G}}", []),
        (JOBS, "match: [a], defaultLevel: l2, sharedLimits: {l1: {egress: 1G}}", []),
        (JOBS, "match: [kube-system], sharedLimits: {l1: {egress: 1G}}", []),
        ("", "match: [a], sharedLimits: {l1: {egress: 1G}}", []),
    ],
)
def test_a_shared_limit_that_the_selectors_bypass_gets_a_warning(selectors, entry, directions):
    notices = settings(selectors, f"{{{entry}}}").notices
    assert [notice.subject for notice in notices] == ["netqos.yaml line 5"] * len(directions)
    assert all(
        f"shared {words} limit" in notice.message for notice, words in zip(notices, directions, strict=True)
    )


@pytest.mark.parametrize("selectors", [JOBS, ""])
def test_check_config_warns_once_of_a_level_without_the_shared_limit(selectors):
    given = settings(selectors, "{match: [a], levels: [l1, l2], sharedLimits: {l1: {egress: 1G}}}")
    (finding,) = config_warnings(given)
    assert ("batchPods" in finding.message) == bool(selectors)

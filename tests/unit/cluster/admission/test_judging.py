"""The judgement of pods and templates, and the steps of the mutation."""

from __future__ import annotations

import copy

import pytest

from netqos.cluster.admission.mutation import SPREAD_TERM, with_defaults, with_requests, with_spreading
from netqos.cluster.admission.pods import Membership, Scope, judge_pod, judge_template
from netqos.cluster.model.claims import claim_of
from netqos.cluster.model.kinds import ProjectSpec
from netqos.model.inputs import NamespaceRule
from netqos.model.levels import Level
from netqos.settings.values import Settings
from testbed.cluster.objects import pod
from tests.cluster.admission.calls import CLASS, EGRESS, EGRESS_MBPS, LEVEL, PROTECTED, rule, toleration
from tests.unit.cluster.model.projects import parse_defaults

SETTINGS = Settings(namespaces=(NamespaceRule(match=("*",), levels=frozenset(Level)),))
BURSTABLE = [{"name": "main", "resources": {"requests": {"cpu": "1"}}}]


def scope(settings=SETTINGS, defaults=None, **grants):
    spec = ProjectSpec.model_validate({"grants": grants, "defaults": defaults or {}})
    project = Membership(name="shop", spec=spec)
    return Scope(namespace="shop", settings=settings, project=project, taints_of=lambda _: ())


@pytest.mark.parametrize(
    ("given", "granted", "passes"),
    [
        (toleration("a"), ["a"], True),
        (toleration("b"), ["a"], False),
        (toleration("b"), ["*"], True),
        ({"key": PROTECTED, "operator": "Exists"}, ["a"], False),
        ({"key": PROTECTED, "operator": "Gt", "value": "1"}, ["1"], False),
        ({"operator": "Exists"}, ["a"], False),
        ({"operator": "Exists", "effect": "NoSchedule"}, [], False),
        ({"operator": "Exists"}, ["*"], True),
        ({"operator": "Exists", "effect": "NoExecute"}, [], True),
        ({"key": "node.kubernetes.io/not-ready", "operator": "Exists"}, [], True),
    ],
    ids=str,
)
def test_tolerations(given, granted, passes):
    assert (
        not judge_pod(pod("web", tolerations=[given]), None, scope(tolerations=granted)).refusals
    ) == passes


def test_levels_follow_the_agents_configuration():
    labelled = pod("web", labels={CLASS: "LSE"})
    assert not judge_pod(labelled, None, scope()).refusals
    assert judge_pod(
        labelled, None, scope(Settings(namespaces=SETTINGS.namespaces, classes={"LSE": Level.L0}))
    ).refusals
    critical = pod("web", priorityClassName="system-node-critical")
    assert not judge_pod(critical, None, scope()).refusals
    assert judge_pod(critical, None, scope(Settings(system_namespaces=("shop",)))).refusals


def test_a_label_that_the_annotation_shadows_counts_once_it_is_uncovered():
    shadowed = pod("web", labels={CLASS: "SYSTEM"}, annotations={LEVEL: "l2"})
    assert not judge_pod(shadowed, None, scope()).refusals
    assert judge_pod(pod("web", labels={CLASS: "SYSTEM"}), shadowed, scope()).refusals


def test_an_update_answers_only_for_what_it_changes():
    old = pod("web", egress="fast", annotations=rule("l0"))
    assert not judge_pod(
        pod("web", egress="fast", ingress="1M", annotations=rule("l0")), old, scope()
    ).refusals
    assert judge_pod(pod("web", egress="faster", annotations=rule("l0")), old, scope()).refusals
    assert judge_pod(pod("web", egress="fast", annotations=rule("l0", "1-65535")), old, scope()).refusals


def test_defaults_count_for_a_template_but_not_for_a_pod():
    body, within = pod("web", containers=BURSTABLE), scope(levels=["l2"], defaults={"level": "l2"})
    assert not judge_template(body, None, within, path="spec.template").refusals
    assert judge_pod(body, None, within).refusals


@pytest.mark.parametrize(
    ("annotations", "warnings"),
    [({EGRESS: "10000"}, 1), ({"koordinator.sh/networkQOS": '{"egressLimit": 10}'}, 0), ({CLASS: "BE"}, 1)],
    ids=["no unit", "percentage", "label as annotation"],
)
def test_doubtful_values_pass(annotations, warnings):
    verdict = judge_pod(pod("web", annotations=annotations), None, scope())
    assert (len(verdict.refusals), len(verdict.warnings)) == (0, warnings)


def mutate(body):
    defaults = parse_defaults({"level": "l2", "egress": "123456789", "tolerations": ["*"]})
    body = with_defaults(body, defaults, "shop", SETTINGS)
    return with_spreading(with_requests(body, claim_of(body, "shop", SETTINGS)), is_scheduled=True)


def test_mutation_is_exact_and_idempotent_and_keeps_the_pods_own_affinity():
    own = {"weight": 1, "podAffinityTerm": {"topologyKey": "zone"}}
    preferred = "preferredDuringSchedulingIgnoredDuringExecution"
    body = pod("web", containers=BURSTABLE, affinity={"podAntiAffinity": {preferred: [own]}})
    untouched = copy.deepcopy(body)
    once = mutate(body)
    assert body == untouched
    assert mutate(once) == once
    assert claim_of(once, "shop", SETTINGS).limit_bps.tx == 123_456_789
    assert once["spec"]["containers"][0]["resources"] == {
        "requests": {"cpu": "1", EGRESS_MBPS: "124"},
        "limits": {EGRESS_MBPS: "124"},
    }
    assert once["spec"]["affinity"]["podAntiAffinity"][preferred] == [own, SPREAD_TERM]


def test_the_claim_is_requested_once_after_a_sidecar_was_put_first():
    body = mutate(pod("web", egress="10M"))
    greedy = {"requests": {EGRESS_MBPS: "9999"}, "limits": {EGRESS_MBPS: "9999"}}
    body["spec"]["containers"].insert(0, {"name": "proxy"})
    body["spec"]["initContainers"] = [{"name": "init", "resources": greedy}]
    spec = mutate(body)["spec"]
    requests = [
        container["resources"]["requests"] for container in (*spec["containers"], *spec["initContainers"])
    ]
    assert requests == [{EGRESS_MBPS: "10"}, {}, {}]

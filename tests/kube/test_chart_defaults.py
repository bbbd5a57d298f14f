"""The settings that the agents get from the chart: without values, with quickstart.yaml, and beside Koordinator."""

from dataclasses import replace

import pytest
import yaml

from netqos.cluster.model.claims import claim_of
from netqos.engine.pods.namespace_policy import permissions_in
from netqos.model.mode import Mode
from testbed.manifests import DAEMONSET, helm, settings_of


def settings_with(renderer, values, namespace="netqos-system"):
    return settings_of(helm(renderer, namespace, values))


def values_in(name):
    return yaml.safe_load((DAEMONSET / name).read_text())


def level(settings, namespace, labels, qos="Burstable"):
    pod = {"metadata": {"labels": labels}, "status": {"qosClass": qos}}
    return claim_of(pod, namespace, settings).level.name


def test_without_values_nodes_observe_jobs_are_batch_and_other_pods_are_services(renderer):
    settings = settings_with(renderer, {})
    assert (settings.mode, settings.policy.enabled, settings.host_ingress) == (Mode.OBSERVE, True, "auto")
    assert level(settings, "shop", {"job-name": "backup"}) == "L2"
    assert level(settings, "shop", {}, "BestEffort") == "L1"
    system = {"koordinator.sh/qosClass": "SYSTEM"}
    namespaces = ("shop", "kube-system", "netqos-system", "koordinator-system")
    assert [level(settings, namespace, system) for namespace in namespaces] == ["L1", "L0", "L0", "L0"]
    assert settings.notices == ()


@pytest.mark.parametrize(
    "values",
    [
        values_in("quickstart.yaml"),
        {"config": None, "controller": {"enabled": True}},
        {"config": {"node": None, "policy": None, "kubernetes": None, "controller": None}},
        {"config": {"node": {"mode": None}, "policy": {"enable": None, "namespaces": None}}},
    ],
    ids=["quickstart", "null config", "null sections", "null keys"],
)
def test_these_values_give_the_defaults(renderer, values):
    assert settings_with(renderer, values) == settings_with(renderer, {})


def test_the_default_rights_follow_the_releases_namespace_and_the_system_namespaces(renderer):
    values = {"config": {"policy": {"systemNamespaces": ["infra"]}}}
    settings = replace(settings_with(renderer, values, "qos"), own_namespace="qos")
    namespaces = ("infra", "qos", "kube-system", "netqos-system")
    assert [name for name in namespaces if permissions_in(settings, name).rule.minimum] == ["infra", "qos"]
    assert {level(settings, name, {}, "BestEffort") for name in namespaces} == {"L1"}


def test_false_and_an_empty_list_replace_a_default(renderer):
    config = {"node": {"hostIngress": False}, "policy": {"enable": False, "batchPods": [], "namespaces": []}}
    settings = settings_with(renderer, {"config": config})
    assert (settings.mode, settings.host_ingress, settings.policy.enabled) == (Mode.OBSERVE, None, False)
    assert (settings.batch_pods, settings.namespaces) == ((), ())


def test_a_policy_in_the_format_of_a_nodeslo_keeps_its_own_switch(renderer):
    values = {"config": {"policy": {"networkQOSStrategy": {"enable": False}}}}
    assert not settings_with(renderer, values).policy.enabled


def test_beside_koordinator_the_qos_class_decides_in_every_namespace(renderer):
    settings = settings_with(renderer, values_in("koordinator.yaml"))
    assert (settings.mode, settings.policy.enabled) == (Mode.ENFORCE, False)
    classes = {"SYSTEM": "L0", "LSE": "L1", "LSR": "L1", "LS": "L1", "BE": "L2"}
    for namespace in ("shop", "kube-system"):
        assert {
            name: level(settings, namespace, {"koordinator.sh/qosClass": name}) for name in classes
        } == classes
    assert level(settings, "shop", {"job-name": "backup"}) == "L1"
    assert level(settings, "shop", {}, "BestEffort") == "L2"

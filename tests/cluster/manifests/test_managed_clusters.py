"""The chart's values and defaults for GKE, EKS and AKS."""

import pytest

from netqos.cluster.manifests.installation import Installation
from netqos.cluster.manifests.webhooks import webhooks
from netqos.cluster.model.keys import GROUP, NAME
from testbed.cluster.plane import NAMESPACE
from testbed.manifests import RenderFailed, by_name, helm


def render(renderer, **controller):
    return by_name(helm(renderer, NAMESPACE, {"controller": {"enabled": True, **controller}}))


def test_the_port_reaches_the_flag_and_the_service_and_the_default_class_has_its_quota(renderer):
    objects = render(renderer, webhookPort=10250, nodeslos=False, placement=False)
    pod = objects["Deployment", NAME]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert {"--listen=:10250", "--nodeslos=off", "--placement=off"} <= set(container["args"])
    assert {
        "name": objects["Service", NAME]["spec"]["ports"][0]["targetPort"],
        "containerPort": 10250,
    } in container["ports"]
    (scope,) = objects["ResourceQuota", NAME]["spec"]["scopeSelector"]["matchExpressions"]
    assert scope["values"] == [pod["priorityClassName"]] == ["system-cluster-critical"]
    assert "hostNetwork" not in pod


def test_on_the_host_network_replicas_are_replaced_without_a_surge(renderer):
    spec = render(renderer, hostNetwork=True)["Deployment", NAME]["spec"]
    assert spec["strategy"]["rollingUpdate"] == {"maxSurge": 0, "maxUnavailable": 1}
    assert spec["template"]["spec"]["hostNetwork"]
    assert "--listen=:9443" in spec["template"]["spec"]["containers"][0]["args"]


@pytest.mark.parametrize(
    ("values", "user"),
    [
        ({"hostNetwork": True, "webhookPort": 10250}, "the kubelet"),
        ({"hostNetwork": True, "webhookPort": 9469}, "netqosd"),
        ({"webhookPort": 9444, "expander": {"enabled": True}}, "controller.expander.port"),
    ],
    ids=str,
)
def test_a_port_that_is_taken_is_refused(renderer, values, user):
    with pytest.raises(RenderFailed, match=f"is used by {user}"):
        render(renderer, **values)


@pytest.mark.parametrize("fails_open", [False, True])
def test_only_webhooks_that_can_reserve_or_fail_closed_keep_a_request_waiting(fails_open):
    configurations = webhooks(Installation(fails_open=fails_open))
    timeouts = {
        hook["name"].removesuffix(f".{GROUP}"): hook["timeoutSeconds"]
        for configuration in configurations
        for hook in configuration["webhooks"]
    }
    assert timeouts == {
        "projects.mutate": 3 if fails_open else 10,
        **dict.fromkeys(["others.mutate", "kinds.mutate", "self-test"], 3),
        **dict.fromkeys(["projects.validate", "others.validate", "kinds.validate", "bind"], 10),
    }


def test_aks_is_told_to_leave_the_selectors_alone():
    for configuration in webhooks(Installation()):
        assert configuration["metadata"]["annotations"] == {"admissions.enforcer/disabled": "true"}

"""Mistakes on a hub: two clusters with one name, and broken quotas that no webhook has seen."""

from __future__ import annotations

import json
from functools import partial

import pytest

from testbed.apiserver.kube import pods_path
from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects, condition, pod
from testbed.cluster.plane import PROJECTS, QUOTAS
from testbed.cluster.quotas import attempt, becomes, refusal, tenant

pytestmark = pytest.mark.timeout(420)


def ready(api, path):
    return condition(api.get(path), "Ready").get("reason")


def dry_run(api, namespace):
    return attempt(partial(api.create, pods_path(namespace), pod("trial", egress="100M"), dryRun="All"))


def test_a_name_stays_with_the_first_cluster_until_it_is_handed_over(own_controllers, objects, start_plane):
    hub = start_plane()
    on_hub = Objects(hub)
    team = tenant(on_hub, {"egress": "1G"})
    namespace = objects.namespace(team.project)
    objects.api.create(pods_path(namespace), pod("old", egress="50M"))
    ledgers = [team.ledger, f"{PROJECTS}/{team.project}"]
    with Controllers(hub) as first:
        first.start("--cluster-name=west", replicas=1)
        hub.api.create(team.pods, pod("first", egress="300M"))
        team.wait_charged("300M")
        own_controllers.start(
            f"--hub-kubeconfig={hub.hub_kubeconfig('west')}", "--cluster-name=west", replicas=1
        )
        becomes(lambda: [ready(hub.api, ledger_path) for ledger_path in ledgers], ["ClusterNameReused"] * 2)
        message = refusal(objects.api.create, pods_path(namespace), pod("second", egress="100M"))
        assert '"west" belongs to another cluster' in message
        becomes(
            lambda: bool(
                objects.api.get("/api/v1/events", fieldSelector="reason=ClusterNameReused")["items"]
            ),
            True,
        )
        lower = {"metadata": {"annotations": {"koordinator.sh/egress-bandwidth": "40M"}}}
        objects.api.patch(f"{pods_path(namespace)}/old", lower)
        hub.api.create(team.pods, pod("more", egress="100M"))
        team.wait_charged("400M")
        first.stop()

    # The API server calls the stopped webhook until it has seen the deletion of its configuration.
    becomes(lambda: attempt(partial(on_hub.quota, "new", {"egress": "1G"})), "admitted")
    becomes(lambda: ready(hub.api, f"{QUOTAS}/new"), "ClusterNameReused")
    assert "used" not in hub.api.get(f"{QUOTAS}/new")["status"]
    assert hub.api.get(team.ledger)["status"]["used"]["west"]["egress"] == "400M"

    release = json.dumps({"status": {"observed": {"west": None}}})
    for name in hub.kubectl("get", "networkprojects,networkquotas", "-o", "name").stdout.split():
        hub.kubectl("patch", name, "--subresource=status", "--type=merge", "-p", release)
    becomes(
        lambda: [ready(hub.api, ledger_path) for ledger_path in (*ledgers, f"{QUOTAS}/new")], ["Valid"] * 3
    )
    team.wait_charged("40M")
    objects.api.create(pods_path(namespace), pod("second", egress="100M"))
    team.wait_charged("140M")
    check_broken_quotas(objects.api, namespace, team)


def check_broken_quotas(api, namespace, team):
    """Break the quota on a hub without a controller. Part of the test above, to share its servers."""
    project = f"{PROJECTS}/{team.project}"
    team.api.patch(team.ledger, {"spec": {"maxLifetime": "0d"}})  # the schema cannot compare days
    becomes(lambda: [ready(team.api, team.ledger), ready(team.api, project)], ["Invalid", "QuotaMissing"])
    assert "spec.maxLifetime" in condition(team.api.get(team.ledger), "Ready")["message"]
    assert f'"{team.quota}", which is invalid (spec.maxLifetime' in dry_run(api, namespace)
    team.wait_charged("140M")

    team.api.patch(team.ledger, {"spec": {"maxLifetime": None}})
    becomes(lambda: [ready(team.api, project), dry_run(api, namespace)], ["Valid", "admitted"])

    team.api.delete(team.ledger)
    becomes(lambda: ready(team.api, project), "QuotaMissing")
    assert f'"{team.quota}", which does not exist' in dry_run(api, namespace)

"""`quota --workloads`, and the warnings on setting a bound or withdrawing a grant, against the real controller."""

import json
import os

import pytest

from netqos.cli.kubectl.main import main
from netqos.cluster.model.keys import GROUP, GROUP_ANNOTATION, PROTECTED_TAINT, VERSION
from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import deployment, deployments_path, pod
from testbed.cluster.plane import PROJECTS, QUOTAS
from testbed.cluster.quotas import becomes, tenant
from testbed.conda.programs import program
from tests.cluster.quota.sequences import generated

pytestmark = [pytest.mark.usefixtures("controllers"), pytest.mark.timeout(300)]


def test_the_list_and_the_warnings_name_the_workloads(plane, objects, monkeypatch, capsys):
    shared, own, group, project, rack = map(objects.unique, ("shared", "own", "group", "team", "rack"))
    objects.quota(shared, {"egress": "1G"})
    objects.quota(own, {"egress": "1G"}, scope="Project")
    for name in (group, f"{group}-2"):
        objects.quota(name, {"egress": "1G"})
    groups = [f"{group}-2", group]
    objects.project(
        project, quotas=[shared, own], groups=groups, tolerations=["fast"], defaults={"group": groups[0]}
    )
    objects.node(rack, bandwidth="10G", labels={"rack": rack})
    objects.domain(rack, {"rack": rack}, capacity={"egress": "1G"})
    namespace, api = objects.namespace(project), objects.api
    api.create(deployments_path(namespace), deployment("web", 4, egress="100M"))
    toleration = {"key": PROTECTED_TAINT, "value": "fast"}
    fields = {"annotations": {GROUP_ANNOTATION: group}, "tolerations": [toleration], "nodeName": rack}
    api.create(pods_path(namespace), pod("bare", egress="50M", **fields))
    becomes(
        lambda: api.get(f"{QUOTAS}/{shared}").get("status", {}).get("used"),
        {"default": {"egress": "550M", "l2.egress": "550M"}},
    )

    monkeypatch.setenv("PATH", f"{program('kubectl').parent}{os.pathsep}{os.environ['PATH']}")

    def listed(quota):
        flags = [f"--kubeconfig={plane.kubeconfig}", "--request-timeout=60s", "--no-headers"]
        assert main(["quota", quota, "--workloads", *flags]) == 0
        return [line.split()[1:] for line in capsys.readouterr().out.splitlines()]

    assert listed(shared) == [["deployment/web", "500M"], ["pod/bare", "50M"]]
    assert listed(group) == [["pod/bare", "50M"]]

    def warnings(kind, name, spec):
        patch = ("--type=merge", "--dry-run=server", f"--patch={json.dumps({'spec': spec})}")
        return plane.kubectl("patch", kind, name, *patch).stderr

    web, bare = f"Deployment {namespace}/web", f"Pod {namespace}/bare"
    assert warnings("networkquota", shared, {"hard": {"egress": "550M"}}) == ""
    assert warnings("networkquota", shared, {"hard": {"egress": "200M"}}) == (
        "Warning: spec.hard.egress: 200M is below the 550M in use; running pods stay, but nothing may grow: "
        f"{web} (500M), {bare} (50M)\n"
    )
    assert f"550M that NetworkProject {project} uses" in warnings(
        "networkquota", own, {"hard": {"egress": "1M"}}
    )
    domain = warnings("networkdomain", rack, {"capacity": {"egress": "10M"}, "maxNodes": 0})
    assert all(
        part in domain for part in ("10M is below the 50M in use", f"{bare} (50M)", "spec.maxNodes: 0")
    )
    assert warnings("networkproject", project, {"grants": {"levels": ["l2"]}}) == ""
    withdrawn = {"levels": ["l1"], "tolerations": [], "groups": groups[:1]}
    lines = warnings("networkproject", project, {"grants": withdrawn}).splitlines()
    assert [line.split()[1] for line in lines] == [f"spec.grants.{field}:" for field in withdrawn]
    assert all(line.endswith(f"{bare} (1 pod)") for line in lines)


def dry_run_warnings(plane, kind, name, spec):
    """Return the warnings for creating or changing an object."""
    body = {"apiVersion": f"{GROUP}/{VERSION}", "kind": kind, "metadata": {"name": name}, "spec": spec}
    flags = ("--server-side", "--force-conflicts", "--dry-run=server", "--filename=-")
    return plane.kubectl("apply", *flags, stdin=json.dumps(body)).stderr


def test_a_first_domain_below_its_use_warns(plane, objects):
    rack = objects.unique("rack")
    namespace = objects.namespace()
    objects.node(rack, bandwidth="10G", labels={"rack": rack})
    objects.api.create(pods_path(namespace), pod("web", egress="300M", nodeName=rack))

    def warnings(egress, nodes):
        spec = {"nodeSelector": {"matchLabels": {"rack": rack}}, "capacity": {"egress": egress}}
        return dry_run_warnings(plane, "NetworkDomain", rack, spec | {"maxNodes": nodes})

    becomes(
        lambda: warnings("200M", 1),
        "Warning: spec.capacity.egress: 200M is below the 300M in use; running pods stay, but no further claim "
        f"fits: Pod {namespace}/web (300M)\n",
        timeout_s=20,
    )
    assert "spec.maxNodes: 0 is below" in warnings("300M", 0)
    assert warnings("300M", 1) == ""


@pytest.mark.parametrize("scope", ["Shared", "Project"])
def test_a_newly_bound_quota_below_its_use_warns(plane, objects, scope):
    project, large, late = map(objects.unique, ("team", "large", "late"))
    neighbour = tenant(objects, {"egress": "200M"}, scope=scope)
    objects.api.create(neighbour.pods, pod("other", egress="100M"))
    objects.quota(large, {"egress": "300M"}, scope=scope)
    objects.project(project)
    namespace = objects.namespace(project)
    objects.api.create(pods_path(namespace), pod("web", egress="300M"))
    web = f"Pod {namespace}/web (300M)"
    own_use = "300M in use" if scope == "Shared" else f"300M that NetworkProject {project} uses"
    all_use = "400M in use" if scope == "Shared" else own_use
    users = f"{web}, Pod {neighbour.namespace}/other (100M)" if scope == "Shared" else web

    def bind(quota, **spec):
        return dry_run_warnings(plane, "NetworkProject", project, {"grants": {"quotas": [quota]}, **spec})

    becomes(
        lambda: bind(neighbour.quota),
        f"Warning: NetworkQuota {neighbour.quota}: spec.hard.egress: 200M is below the {all_use}; "
        f"running pods stay, but nothing may grow: {users}\n",
        timeout_s=20,
    )
    assert bind(large) == ""

    # A quota that is created after the project names it is newly bound too. One that stays bound is not.
    objects.api.patch(f"{PROJECTS}/{project}", {"spec": {"grants": {"quotas": [late, neighbour.quota]}}})

    def create_late(egress):
        return dry_run_warnings(plane, "NetworkQuota", late, {"scope": scope, "hard": {"egress": egress}})

    becomes(lambda: f"spec.hard.egress: 200M is below the {own_use}" in create_late("200M"), True)
    assert create_late("300M") == ""
    assert bind(neighbour.quota, defaults={"ingress": "1G"}) == ""


def test_a_raised_default_names_the_operator_whose_pods_cannot_restart(plane, objects):
    team = tenant(objects, {"egress": "300M"}, defaults={"egress": "100M"})
    for number in range(3):
        body = generated(pod("db"), "db")
        body["metadata"] |= {"name": f"db-{number}", "generateName": None}
        objects.api.create(team.pods, body)
    patch = ("--type=merge", "--dry-run=server", '--patch={"spec": {"defaults": {"egress": "150M"}}}')
    becomes(
        lambda: plane.kubectl("patch", "networkproject", team.project, *patch).stderr,
        f"Warning: NetworkQuota {team.quota} allows 300M of egress, but would need 450M to restart 3 pods; "
        f"running pods stay, but their replacements can be refused: Run {team.namespace}/db (3 pods)\n",
    )

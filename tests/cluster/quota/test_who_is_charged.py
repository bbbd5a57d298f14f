"""`quota --workloads`, and the warnings on lowering a bound or withdrawing a grant, against the real controller."""

import json
import os

import pytest

from netqos.cli.kubectl.main import main
from netqos.cluster.model.keys import GROUP_ANNOTATION, PROTECTED_TAINT
from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import deployment, deployments_path, pod
from testbed.cluster.plane import QUOTAS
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

"""The CRDs' rules and the admission policies, which need no controller."""

import pytest

from netqos.cluster.manifests.rbac import member_role
from netqos.cluster.model.keys import GROUP, PROJECT_LABEL, VERSION
from netqos.cluster.model.kinds import parse_project, parse_quota
from testbed.apiserver.kube import RBAC
from testbed.cluster.plane import PROJECTS, QUOTAS
from testbed.waiting import wait_until
from tests.cluster.admission.calls import refusal_if_any

NAMESPACES = "/api/v1/namespaces"
EDIT = ["get", "create", "update", "patch", "delete"]


@pytest.mark.parametrize(
    ("defaults", "reason"),
    [
        ({"level": "l0"}, "defaults.level must be"),
        ({"tolerations": ["fast"]}, "defaults.tolerations must be"),
        ({"group": "search"}, "defaults.group must be"),
    ],
)
def test_defaults_stay_within_the_grants(objects, defaults, reason):
    assert reason in refusal_if_any(objects.project, "narrow", defaults=defaults)
    objects.project("wide", defaults=defaults, levels=["l0"], tolerations=["*"], groups=["search"])


def test_schemas_refuse_contradictions(objects):
    assert "keys must be" in refusal_if_any(objects.quota, "typo", {"egres": "1G"})
    assert "less than high" in refusal_if_any(objects.domain, "rack", {}, watermark={"high": 50})
    selector = {"matchExpressions": [{"key": "pool", "operator": "In"}]}
    assert "need values" in refusal_if_any(objects.policy, "pool", {}, nodeSelector=selector)
    objects.quota("fixed", {"l1.egressMin": "1G"})
    assert "immutable" in refusal_if_any(objects.api.patch, f"{QUOTAS}/fixed", {"spec": {"scope": "Project"}})


BANDWIDTHS = [
    *(0, 1000, 10**15, "0", "0M", "1k", "1.5G", "1Gi", "1e9", "+5M", "1P", "1000000"),
    *(-1, 999, 10**15 + 1, "", "-1G", "10", "100m", "2P", "1K", "1g", "10Mbps", "10 M", "50%", "lots"),
]
LIFETIMES = ["1s", "168h", "1h30m", "1.5h", "7d", "1d12h", "", "0", "0s", "500ms", "-1h", "30m1h", "60", "1w"]


def test_schemas_judge_projects_and_quotas_as_the_controller_does(own_controllers, plane):
    """A hub may have no webhook, so the schema alone must refuse these."""
    quota, project = (QUOTAS, "NetworkQuota", parse_quota), (PROJECTS, "NetworkProject", parse_project)
    cases = [
        *((*quota, {"hard": {"egress": bandwidth}}) for bandwidth in BANDWIDTHS),
        *((*quota, {"maxLifetime": lifetime}) for lifetime in LIFETIMES),
        *(
            (*project, {"grants": {}, "defaults": {key: bandwidth}})
            for key in ("egress", "ingress")
            for bandwidth in BANDWIDTHS
        ),
    ]
    for path, kind, parse, spec in cases:
        body = {"apiVersion": f"{GROUP}/{VERSION}", "kind": kind, "metadata": {"name": "trial"}, "spec": spec}
        message = refusal_if_any(plane.api.create, path, body, dryRun="All")
        if parse(body).error:
            assert message.startswith("422"), spec
            assert "must be a" in message, spec
        else:
            assert not message, spec


def test_a_member_edits_the_defaults_of_one_project_and_nothing_else(objects):
    for name in ("shop", "other"):
        objects.project(name)
    objects.quota("uplink", {"egress": "1G"})
    member = objects.user(objects.create(f"{RBAC}/clusterroles", member_role("shop"))["metadata"]["name"])
    defaults = {"spec": {"defaults": {"level": "l2"}}}
    wait_until(lambda: not refusal_if_any(member.patch, f"{PROJECTS}/shop", defaults))
    assert "verb grant" in refusal_if_any(
        member.patch, f"{PROJECTS}/shop", {"spec": {"grants": {"levels": ["l0", "l2"]}}}
    )
    assert "403" in refusal_if_any(member.patch, f"{PROJECTS}/other", defaults)
    assert "403" in refusal_if_any(member.patch, f"{QUOTAS}/uplink", {"spec": {"hard": {"egress": "9G"}}})


def test_write_access_to_the_whole_group_includes_neither_grants_nor_status(objects):
    project = objects.project("shop")
    editor = objects.user(rules=[{"apiGroups": [GROUP], "resources": ["*"], "verbs": EDIT}])
    wait_until(lambda: not refusal_if_any(editor.get, f"{PROJECTS}/shop"))
    assert "verb grant" in refusal_if_any(editor.delete, f"{PROJECTS}/shop")
    assert "verb grant" in refusal_if_any(editor.create, PROJECTS, {**project, "metadata": {"name": "mine"}})
    assert "verb report" in refusal_if_any(editor.patch, f"{PROJECTS}/shop/status", {"status": {"used": {}}})
    admin = objects.user("netqos-admin")
    wait_until(
        lambda: not refusal_if_any(admin.patch, f"{PROJECTS}/shop", {"spec": {"grants": {"levels": ["l0"]}}})
    )


def test_moving_a_namespace_needs_grant_on_both_projects(objects):
    path = f"{NAMESPACES}/{objects.namespace('shop')}"
    resources = ["namespaces", "namespaces/status", "namespaces/finalize"]

    def owner(*projects):
        grant = {"apiGroups": [GROUP], "resources": ["networkprojects"], "verbs": ["grant"]}
        edit = {"apiGroups": [""], "resources": resources, "verbs": EDIT}
        user = objects.user(rules=[edit, {**grant, "resourceNames": list(projects)}])
        wait_until(lambda: not refusal_if_any(user.patch, path, {"metadata": {"labels": {"team": "a"}}}))
        return user

    def label(project):
        return {"metadata": {"labels": {PROJECT_LABEL: project}}}

    user = owner("vip")
    for change in (label("vip"), label(None)):
        assert "out of the NetworkProject shop" in refusal_if_any(user.patch, path, change)
        assert "out of the NetworkProject shop" in refusal_if_any(user.patch, f"{path}/status", change)
    unlabelled = user.get(path)
    del unlabelled["metadata"]["labels"][PROJECT_LABEL]
    assert "out of the NetworkProject shop" in refusal_if_any(
        user.call, "PUT", f"{path}/finalize", unlabelled
    )
    new = {"metadata": {"name": "new", "labels": {PROJECT_LABEL: "shop"}}}
    assert "into the NetworkProject shop" in refusal_if_any(user.create, NAMESPACES, new, dryRun="All")
    assert not refusal_if_any(user.create, NAMESPACES, {"metadata": {"name": "new"}}, dryRun="All")
    assert "into the NetworkProject vip" in refusal_if_any(owner("shop").patch, path, label("vip"))
    assert not refusal_if_any(owner("shop", "vip").patch, path, label("vip"))

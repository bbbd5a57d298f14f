"""A project can have an owner, and its members gain nothing by that."""

import pytest

from netqos.cluster.model.keys import GROUP
from testbed.apiserver.kube import RBAC
from testbed.cluster.plane import PROJECTS
from testbed.cluster.quotas import becomes
from testbed.waiting import wait_until
from tests.cluster.admission.calls import refusal_if_any


def owners(*documents):
    references = [
        {key: document[key] for key in ("apiVersion", "kind")}
        | {key: document["metadata"][key] for key in ("name", "uid")}
        | {"blockOwnerDeletion": True}
        for document in documents
    ]
    return {"metadata": {"ownerReferences": references}}


def new_owner(objects):
    return objects.create(f"{RBAC}/clusterroles", {"metadata": {"name": objects.unique("owner")}})


@pytest.mark.timeout(240)
def test_the_garbage_collector_deletes_a_project_or_removes_an_owner(objects, plane):
    api, (first, second, orphaning) = objects.api, (new_owner(objects) for _ in range(3))
    projects = {"only": [first], "shared": [first, second], "orphaned": [orphaning]}
    for name, documents in projects.items():
        objects.project(name)
        api.patch(f"{PROJECTS}/{name}", owners(*documents))
    plane.start_manager("garbagecollector", flags=["--use-service-account-credentials"])
    for owner, policy in ((first, "Foreground"), (orphaning, "Orphan")):
        path = f"{RBAC}/clusterroles/{owner['metadata']['name']}"
        api.delete(path, propagationPolicy=policy)
        becomes(lambda path=path: plane.find(path), None)
    assert plane.find(f"{PROJECTS}/only") is None
    assert len(api.get(f"{PROJECTS}/shared")["metadata"]["ownerReferences"]) == 1
    assert "ownerReferences" not in api.get(f"{PROJECTS}/orphaned")["metadata"]


def test_a_member_may_not_change_the_owners(objects):
    rule = {"apiGroups": [GROUP], "resources": ["networkprojects"], "verbs": ["get", "patch", "delete"]}
    member, owner, project = objects.user(rules=[rule]), new_owner(objects), f"{PROJECTS}/owned"
    objects.project("owned")
    objects.api.patch(project, owners(owner))
    wait_until(lambda: not refusal_if_any(member.patch, project, {"spec": {"defaults": {"egress": "1M"}}}))
    missing = {**owner, "metadata": {"name": "missing", "uid": "0"}}
    for change in (owners(), owners(missing), owners(owner, missing)):
        assert "changing the owners" in refusal_if_any(member.patch, project, change)
    assert "needs the verb grant" in refusal_if_any(member.delete, project)

"""Fixtures for the admission tests."""

from __future__ import annotations

import pytest

from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import pod
from testbed.waiting import wait_until
from tests.cluster.admission.calls import refusal_if_any

EVERYTHING = [{"apiGroups": ["", "apps", "batch"], "resources": ["*"], "verbs": ["*"]}]


@pytest.fixture
def join(objects):
    """Provide `join(defaults=, **grants)`, which creates a project and returns a namespace in it."""

    def join(**fields):
        name = objects.unique("shop")
        objects.project(name, **fields)
        return objects.namespace(name)

    return join


@pytest.fixture
def tenant(objects):
    """A user who may do anything with core, apps and batch resources, but has no verb on a NetworkProject."""
    user = objects.user(rules=EVERYTHING)
    namespace = objects.namespace()
    wait_until(lambda: not refusal_if_any(user.create, pods_path(namespace), pod("probe"), dryRun="All"))
    return user

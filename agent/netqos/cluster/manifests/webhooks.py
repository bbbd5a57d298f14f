"""The two webhook configurations. They hold no caBundle: the leader sets it, and applying them again keeps it."""

from __future__ import annotations

import json
from collections.abc import Sequence

from netqos.cluster.manifests.installation import ADMISSION, PLURALS, Installation, document
from netqos.cluster.model.documents import Json
from netqos.cluster.model.keys import GROUP, HEAVY_LABEL, NAME, POD_ANNOTATIONS, POD_LABELS, PROJECT_LABEL

_TIMEOUT_S = 10
_WRITES = ("CREATE", "UPDATE")
_SCALABLE = ("deployments", "replicasets", "statefulsets")


def webhooks(installation: Installation) -> list[Json]:
    """Build the mutating and the validating configuration."""
    mutating = _by_membership(
        installation, "mutate", rules=[_rule("", ["pods"], ["CREATE"])], reinvocationPolicy="IfNeeded"
    )
    changed = [{"name": "relevant-change", "expression": _relevant_change()}]
    own_kinds = [
        _rule(GROUP, PLURALS, _WRITES, version="*", scope="Cluster"),
        _rule(GROUP, ["networkprojects", "networkquotas"], ["DELETE"], version="*", scope="Cluster"),
    ]
    bind = _webhook(
        installation,
        "bind",
        "bind",
        rules=[_rule("", ["pods/binding", "bindings"], ["CREATE"])],
        namespaceSelector={"matchExpressions": [_not_exempt(installation)]},
    )
    validating = [
        *_by_membership(installation, "validate", rules=_workloads(installation), matchConditions=changed),
        _webhook(installation, "kinds.validate", "validate", rules=own_kinds, matchConditions=changed),
        bind,
    ]
    return [
        document(ADMISSION, "MutatingWebhookConfiguration", NAME, webhooks=mutating),
        document(ADMISSION, "ValidatingWebhookConfiguration", NAME, webhooks=validating),
    ]


def _rule(
    group: str,
    resources: Sequence[str],
    operations: Sequence[str],
    *,
    version: str = "v1",
    scope: str = "Namespaced",
) -> Json:
    return {
        "apiGroups": [group],
        "apiVersions": [version],
        "operations": list(operations),
        "resources": list(resources),
        "scope": scope,
    }


def _workloads(installation: Installation) -> list[Json]:
    core = ["pods", "pods/status", "replicationcontrollers", "replicationcontrollers/scale"]
    return [
        _rule("", core, _WRITES),
        _rule("apps", [*_SCALABLE, *(f"{one}/scale" for one in _SCALABLE), "daemonsets"], _WRITES),
        _rule("batch", ["jobs", "cronjobs"], _WRITES),
        _rule("autoscaling", ["horizontalpodautoscalers"], _WRITES, version="v2"),
        *(
            _rule(one.group, [one.plural, f"{one.plural}/scale"], _WRITES, version="*")
            for one in installation.custom_resources
        ),
    ]


def _relevant_change() -> str:
    """Build the CEL expression that skips updates of finalizers, status and foreign annotations, such as a CNI's."""
    keys = {
        "labels": [*POD_LABELS, HEAVY_LABEL],
        "annotations": [*POD_ANNOTATIONS, "kubernetes.io/config.source"],
    }
    return " || ".join(
        [
            "request.operation != 'UPDATE'",
            "object.?spec != oldObject.?spec",
            # Writable through pods/status before Kubernetes 1.32.
            "object.?status.?qosClass != oldObject.?status.?qosClass",
            "object.metadata.?ownerReferences != oldObject.metadata.?ownerReferences",
            *(
                f"{json.dumps(names)}.exists(key, "
                f"object.metadata.?{field}[?key] != oldObject.metadata.?{field}[?key])"
                for field, names in keys.items()
            ),
        ]
    )


def _not_exempt(installation: Installation) -> Json:
    others = [one for one in dict.fromkeys(installation.exempt_namespaces) if one != installation.namespace]
    return {
        "key": "kubernetes.io/metadata.name",
        "operator": "NotIn",
        "values": [installation.namespace, *others],
    }


def _by_membership(installation: Installation, path: str, **fields: object) -> list[Json]:
    """Build one webhook for the namespaces of projects, which fails closed, and one for all others."""
    cases = (
        ("projects", "Exists", "Ignore" if installation.fails_open else "Fail"),
        ("others", "DoesNotExist", "Ignore"),
    )
    return [
        _webhook(
            installation,
            f"{name}.{path}",
            path,
            failurePolicy=policy,
            namespaceSelector={
                "matchExpressions": [_not_exempt(installation), {"key": PROJECT_LABEL, "operator": operator}]
            },
            **fields,
        )
        for name, operator, policy in cases
    ]


def _webhook(installation: Installation, name: str, path: str, **fields: object) -> Json:
    service = {"namespace": installation.namespace, "name": NAME, "path": f"/{path}", "port": 443}
    url = installation.webhook_url
    return {
        "name": f"{name}.{GROUP}",
        "admissionReviewVersions": ["v1"],
        "clientConfig": {"url": f"{url.rstrip('/')}/{path}"} if url else {"service": service},
        "sideEffects": "NoneOnDryRun",
        "timeoutSeconds": _TIMEOUT_S,
        "failurePolicy": "Ignore",
        **fields,
    }

"""The two webhook configurations. They hold no caBundle: the leader sets it, and applying them again keeps it."""

from __future__ import annotations

import json
from collections.abc import Sequence

from netqos.cluster.admission.self_test import SELF_TEST_LABEL
from netqos.cluster.manifests.installation import ADMISSION, NAMESPACE_NAME, PLURALS, Installation, document
from netqos.cluster.model.documents import Json
from netqos.cluster.model.keys import (
    GROUP,
    HEAVY_LABEL,
    MBPS,
    NAME,
    POD_ANNOTATIONS,
    POD_LABELS,
    PROJECT_LABEL,
    TEMPLATE_HASH_LABEL,
)
from netqos.cluster.model.match_conditions import match_changed
from netqos.cluster.model.review import JUDGED_ANNOTATIONS

_TIMEOUT_S = 10
"""Leaves time to write a reservation. A webhook that fails open would otherwise admit growth without one."""
_SHORT_TIMEOUT_S = 3
"""For webhooks that fail open and reserve nothing. Behind a firewall, every request waits this long."""
_AKS_OPT_OUT = {"admissions.enforcer/disabled": "true"}
"""Keeps AKS from editing each namespaceSelector, after which a server-side apply of the webhooks conflicts."""
_WRITES = ("CREATE", "UPDATE")
_CREATION_OR_APPLY = (
    "request.operation == 'CREATE' || object.spec.?tolerations != oldObject.spec.?tolerations || "
    "object.spec.?affinity != oldObject.spec.?affinity || "
    f"['requests', 'limits'].exists(kind, ['{MBPS.tx}', '{MBPS.rx}'].exists(key, "
    "object.spec.?containers[?0].?resources[?kind][?key] != "
    "oldObject.spec.?containers[?0].?resources[?kind][?key])) || "
    f"{json.dumps(POD_ANNOTATIONS)}.exists(key, "
    "oldObject.metadata.?annotations[?key].hasValue() && !object.metadata.?annotations[?key].hasValue())"
)
"""Selects new pods, and updates that may drop an addition of the webhook or need a default. So may a changed label."""
_ORPHAN_RELABELLED = (
    "(object.metadata.?labels != oldObject.metadata.?labels && "
    f"(request.kind.kind == 'ReplicaSet' || oldObject.metadata.?labels[?'{TEMPLATE_HASH_LABEL}'].hasValue()) && "
    "!oldObject.metadata.?ownerReferences.orValue([]).exists(one, one.?controller.orValue(false)))"
)
"""Selects the label changes that can move an object into or out of a Deployment's charge."""
_OWN_STATUS_CHANGED = (
    "(request.?subResource.orValue('') == '' && "
    "['conditions', 'state'].exists(key, object.?status[?key] != oldObject.?status[?key]))"
)
"""Selects a change to the status that can stop a declared kind, which is possible without a status subresource."""
_SCALABLE = ("deployments", "replicasets", "statefulsets")


def webhooks(installation: Installation) -> list[Json]:
    """Build the mutating and the validating configuration."""
    may_need_additions = f"{_CREATION_OR_APPLY} || {_labels_changed(installation, POD_LABELS)}"
    mutating = _by_membership(
        installation,
        "mutate",
        rules=[_rule("", ["pods", "pods/resize"], _WRITES)],
        matchConditions=[{"name": "creation-or-apply", "expression": may_need_additions}],
        reinvocationPolicy="IfNeeded",
    )
    for webhook in mutating:
        if webhook["failurePolicy"] == "Ignore":
            webhook["timeoutSeconds"] = _SHORT_TIMEOUT_S
    # Mutating webhooks run before the CRD's schema, whose message about a misspelt quantity names no value.
    quantities = _rule(GROUP, ["networkprojects", "networkquotas"], _WRITES, version="*", scope="Cluster")
    mutating.append(
        _webhook(installation, "kinds.mutate", "mutate", rules=[quantities], timeoutSeconds=_SHORT_TIMEOUT_S)
    )
    changed = [{"name": "relevant-change", "expression": _relevant_change(installation)}]
    own_kinds = [
        _rule(GROUP, PLURALS, _WRITES, version="*", scope="Cluster"),
        _rule(GROUP, ["networkprojects", "networkquotas"], ["DELETE"], version="*", scope="Cluster"),
    ]
    bind = _webhook(
        installation,
        "bind",
        "bind",
        rules=[_rule("", ["pods/binding", "bindings"], ["CREATE"])],
        namespaceSelector={"matchExpressions": [installation.exempt_requirement("NotIn")]},
    )
    validating = [
        *_by_membership(installation, "validate", rules=_workloads(installation), matchConditions=changed),
        _webhook(installation, "kinds.validate", "validate", rules=own_kinds, matchConditions=changed),
        bind,
        _self_test(installation),
    ]
    configurations = [
        document(ADMISSION, "MutatingWebhookConfiguration", NAME, webhooks=mutating),
        document(ADMISSION, "ValidatingWebhookConfiguration", NAME, webhooks=validating),
    ]
    for configuration in configurations:
        configuration["metadata"]["annotations"] = dict(_AKS_OPT_OUT)
    return configurations


def _self_test(installation: Installation) -> Json:
    """Build the webhook that sees only the leader's dry run. It fails closed, so that the leader learns the cause."""
    return _webhook(
        installation,
        "self-test",
        "self-test",
        rules=[_rule("", ["events"], ["CREATE"])],
        namespaceSelector={"matchLabels": {NAMESPACE_NAME: installation.namespace}},
        objectSelector={"matchLabels": {SELF_TEST_LABEL: "true"}},
        failurePolicy="Fail",
        timeoutSeconds=_SHORT_TIMEOUT_S,
    )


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
        _rule("apps", [*_SCALABLE, *(f"{plural}/scale" for plural in _SCALABLE), "daemonsets"], _WRITES),
        _rule("batch", ["jobs", "cronjobs"], _WRITES),
        _rule("autoscaling", ["horizontalpodautoscalers"], _WRITES, version="v2"),
        *(
            _rule(
                custom_resource.group,
                [custom_resource.plural, f"{custom_resource.plural}/scale"],
                _WRITES,
                version="*",
            )
            for custom_resource in installation.custom_resources
        ),
    ]


def _any_changed(field: str, keys: Sequence[str]) -> str:
    """Build the CEL expression for a change of any of these labels or annotations."""
    return (
        f"{json.dumps(keys)}.exists(key, object.metadata.?{field}[?key] != oldObject.metadata.?{field}[?key])"
    )


def _labels_changed(installation: Installation, keys: Sequence[str]) -> str:
    """Build the CEL expression for a change of these labels, or of a match in `policy.batchPods`."""
    return "||".join([*map(match_changed, installation.batch_pods), _any_changed("labels", keys)])


def _relevant_change(installation: Installation) -> str:
    """Build the CEL expression that skips updates of finalizers, status and foreign annotations, such as a CNI's."""
    return " || ".join(
        [
            "request.operation != 'UPDATE'",
            "object.?spec != oldObject.?spec",
            # Writable through pods/status before Kubernetes 1.32.
            "object.?status.?qosClass != oldObject.?status.?qosClass",
            "object.metadata.?ownerReferences != oldObject.metadata.?ownerReferences",
            _ORPHAN_RELABELLED,
            _OWN_STATUS_CHANGED,
            _labels_changed(installation, [*POD_LABELS, HEAVY_LABEL]),
            _any_changed("annotations", JUDGED_ANNOTATIONS),
        ]
    )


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
                "matchExpressions": [
                    installation.exempt_requirement("NotIn"),
                    {"key": PROJECT_LABEL, "operator": operator},
                ]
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

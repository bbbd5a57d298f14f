"""ValidatingAdmissionPolicies that narrow the controller's own rights to the fields and namespaces that it needs.

RBAC grants a verb on whole objects in all namespaces. The right to remove a scheduling gate would otherwise also
change an image in kube-system.
"""

from __future__ import annotations

import json
from typing import Any

from netqos.cluster.manifests.guards import admission_policy
from netqos.cluster.manifests.installation import WEBHOOK_PLURALS, Installation
from netqos.cluster.model.documents import Json
from netqos.cluster.model.keys import CONGESTED_TAINT, MBPS, NAME, STARTUP_TAINT, TLS_SECRET
from netqos.cluster.placement.preemption import GATE


def account_limits(installation: Installation) -> list[Json]:
    """Build the policies and their bindings. They apply to the controller's account and to its uninstall Job's."""
    accounts = f"^system:serviceaccount:{installation.namespace}:{NAME}(-uninstall)?$"
    conditions = [{"name": "by-controller", "expression": f"request.userInfo.username.matches('{accounts}')"}]

    def policy(name: str, rules: list[Json], checks: list[str], allowed: str, **more: Any) -> list[Json]:
        validations = [{"expression": check, "message": f"{NAME} may {allowed}"} for check in checks]
        return admission_policy(f"{NAME}-{name}", rules, validations, matchConditions=conditions, **more)

    return [
        *policy(
            "removals",
            [_rule("*", "DELETE", "*") | {"scope": "Namespaced"}, _rule("", "CREATE", "pods/eviction")],
            ["false"],
            "not delete or evict anything in an exempt namespace",
            match={"namespaceSelector": {"matchExpressions": [installation.exempt_requirement("In")]}},
            # Matching fails for every user in a namespace that is gone. A false validation still denies.
            failurePolicy="Ignore",
        ),
        *policy(
            "pods", [_rule("", "UPDATE", "pods")], _pod_checks(), "only remove its scheduling gate from a pod"
        ),
        *policy(
            "nodes",
            [_rule("", "UPDATE", "nodes", "nodes/status")],
            _node_checks(),
            "change only its taints and its bandwidth resources on a Node",
        ),
        *policy(
            "webhooks",
            [_rule("admissionregistration.k8s.io", "UPDATE", *WEBHOOK_PLURALS)],
            _webhook_checks(),
            "change only the caBundle of its webhooks",
        ),
        # With another type, the Secret would be filled with the token of any account in the namespace.
        *policy(
            "secrets",
            [_rule("", "CREATE", "secrets")],
            [f"object.metadata.name == '{TLS_SECRET}' && object.type == 'kubernetes.io/tls'"],
            f"create only the TLS Secret {TLS_SECRET}",
        ),
    ]


def _rule(group: str, operation: str, *resources: str) -> Json:
    return {"apiGroups": [group], "operations": [operation], "resources": list(resources)}


def _equal_but(new: str, old: str, *keys: str) -> str:
    """Build the CEL condition that two maps differ at most in these keys. Fields of future versions are covered."""
    free = json.dumps(keys)
    return (
        f"{new}.all(key, key in {free} || key in {old} && {new}[key] == {old}[key]) && "
        f"{old}.all(key, key in {free} || key in {new})"
    )


def _unchanged_but(path: str, *keys: str) -> str:
    return _equal_but(f"object.{path}", f"oldObject.{path}", *keys)


def _same_metadata() -> str:
    return _unchanged_but("metadata", "generation", "managedFields", "resourceVersion")


def _pod_checks() -> list[str]:
    gates = f"spec.?schedulingGates.orValue([]).filter(gate, gate.name != '{GATE}')"
    return [
        _same_metadata(),
        _unchanged_but("spec", "schedulingGates"),
        f"object.{gates} == oldObject.{gates}",
    ]


def _node_checks() -> list[str]:
    new, old = (f"{variable}.spec.?taints.orValue([])" for variable in ("object", "oldObject"))
    is_own = f"taint.key in ['{CONGESTED_TAINT}', '{STARTUP_TAINT}'] && taint.effect == 'PreferNoSchedule'"
    amounts = ("capacity", "allocatable")
    return [
        _same_metadata(),
        _unchanged_but("spec", "taints"),
        f"{new}.all(taint, taint in {old} || {is_own})",
        f"{old}.all(taint, taint in {new} || {is_own} || taint.key == '{STARTUP_TAINT}')",
        _unchanged_but("status", *amounts),
        *(_unchanged_but(f"status.?{field_name}.orValue({{}})", MBPS.tx, MBPS.rx) for field_name in amounts),
    ]


def _webhook_checks() -> list[str]:
    same_hook = _equal_but("hook", "old", "clientConfig")
    same_client = _equal_but("hook.clientConfig", "old.clientConfig", "caBundle")
    return [
        _same_metadata(),
        "size(object.webhooks) == size(oldObject.webhooks)",
        f"object.webhooks.all(hook, oldObject.webhooks.exists(old, {same_hook} && {same_client}))",
    ]

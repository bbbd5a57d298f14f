"""ValidatingAdmissionPolicies. The API server evaluates them itself, so they hold while the controller is down."""

from __future__ import annotations

import json
from collections.abc import Sequence

from netqos.cluster.manifests.installation import ADMISSION, PLURALS, document
from netqos.cluster.model.documents import Json
from netqos.cluster.model.keys import GROUP, PROJECT_LABEL

GRANT = "grant"
"""The RBAC verb for changing a project's grants and the namespaces that belong to it."""
REPORT = "report"
"""The RBAC verb for writing a status. A role with `update` on every resource of the group does not include it."""

_GARBAGE_COLLECTORS = (
    "system:serviceaccount:kube-system:generic-garbage-collector",
    "system:kube-controller-manager",  # without --use-service-account-credentials
)


def guards() -> list[Json]:
    """Build the policies and their bindings."""
    return [*_grants(), *_membership(), *_status()]


def admission_policy(
    name: str, rules: Sequence[Json], checks: Sequence[Json], *, match: Json | None = None, **more: object
) -> list[Json]:
    """Build a policy that denies what `rules` and `match` select unless all checks pass, and its binding."""
    spec = {
        "failurePolicy": "Fail",
        "matchConstraints": {
            "resourceRules": [{"apiVersions": ["*"], **rule} for rule in rules],
            **(match or {}),
        },
        **more,
        "validations": [{**check, "reason": "Forbidden"} for check in checks],
    }
    binding = {"policyName": name, "validationActions": ["Deny"]}
    return [
        document(ADMISSION, "ValidatingAdmissionPolicy", name, spec=spec),
        document(ADMISSION, "ValidatingAdmissionPolicyBinding", name, spec=binding),
    ]


def _grants() -> list[Json]:
    rule = {
        "apiGroups": [GROUP],
        "operations": ["CREATE", "UPDATE", "DELETE"],
        "resources": ["networkprojects"],
    }
    owners = "metadata.?ownerReferences.orValue([])"
    variables = [
        {"name": "granted", "expression": f"authorizer.requestResource.check('{GRANT}').allowed()"},
        {
            "name": "collector",
            "expression": f"request.userInfo.username in {json.dumps(_GARBAGE_COLLECTORS)}",
        },
    ]
    checks = [
        {
            "expression": "(request.operation == 'UPDATE' && object.spec.grants == oldObject.spec.grants) || "
            "(request.operation == 'DELETE' && variables.collector) || variables.granted",
            "message": f"creating or deleting a NetworkProject, or changing its grants, needs the verb {GRANT} on it; "
            "change only spec.defaults, or ask an administrator",
        },
        {
            # A member could otherwise name a missing owner, and have the garbage collector delete the project.
            "expression": f"request.operation != 'UPDATE' || object.{owners} == oldObject.{owners} || "
            f"(variables.collector && object.{owners}.all(new, oldObject.{owners}.exists(old, old.uid == new.uid))) || "
            "variables.granted",
            "message": f"changing the owners of a NetworkProject needs the verb {GRANT} on it; ask an administrator",
        },
    ]
    return admission_policy("netqos-project-grants", [rule], checks, variables=variables)


def _membership() -> list[Json]:
    # Both subresources can change labels.
    rule = {
        "apiGroups": [""],
        "operations": ["CREATE", "UPDATE"],
        "resources": ["namespaces", "namespaces/status", "namespaces/finalize"],
    }
    label = f"metadata.?labels[?'{PROJECT_LABEL}']"
    variables = [
        {"name": "old", "expression": f"oldObject == null ? optional.none() : oldObject.{label}"},
        {"name": "new", "expression": f"object.{label}"},
    ]
    checks = [
        {
            "expression": f"variables.old == variables.new || !variables.{side}.hasValue() || "
            f"authorizer.group('{GROUP}').resource('networkprojects').name(variables.{side}.value())"
            f".check('{GRANT}').allowed()",
            "messageExpression": f"'moving a namespace {word} the NetworkProject ' + variables.{side}.value() + "
            f"' needs the verb {GRANT} on that project; ask an administrator to change the label {PROJECT_LABEL}'",
        }
        for side, word in (("old", "out of"), ("new", "into"))
    ]
    return admission_policy("netqos-project-membership", [rule], checks, variables=variables)


def _status() -> list[Json]:
    rule = {
        "apiGroups": [GROUP],
        "operations": ["UPDATE"],
        "resources": [f"{plural}/status" for plural in PLURALS],
    }
    check = {
        "expression": f"authorizer.requestResource.check('{REPORT}').allowed()",
        "message": f"netqos-controller keeps this status; writing it needs the verb {REPORT} on the subresource",
    }
    return admission_policy("netqos-status", [rule], [check])

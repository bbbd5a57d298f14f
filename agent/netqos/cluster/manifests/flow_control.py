"""A priority level of the controller's own in the API server.

A request keeps its seat while it waits for a webhook. In the level that all other service accounts share, the ledger
writes would therefore queue behind the very requests that wait for them.
"""

from __future__ import annotations

from netqos.cluster.manifests.installation import Installation, document
from netqos.cluster.model.documents import Json
from netqos.cluster.model.keys import NAME

_FLOW_CONTROL = "flowcontrol.apiserver.k8s.io/v1"

_SHARES = 20
"""The stock levels have 245 together. No seat is lent to them, because taking it back takes 10 s."""

_PRECEDENCE = 850
"""Before the stock schemas for service accounts, at 900 and 9000."""


def flow_control(installation: Installation) -> list[Json]:
    """Build the priority level, and the schema that puts the controller's account into it."""
    # The account is a single flow, so one long queue serves it best.
    queuing = {"queues": 1, "handSize": 1, "queueLengthLimit": 1000}
    limited = {
        "nominalConcurrencyShares": _SHARES,
        "lendablePercent": 0,
        "limitResponse": {"type": "Queue", "queuing": queuing},
    }
    account = {"name": NAME, "namespace": installation.namespace}
    everything = {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}
    rule = {
        "subjects": [{"kind": "ServiceAccount", "serviceAccount": account}],
        "resourceRules": [{**everything, "clusterScope": True}],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    }
    schema = {
        "priorityLevelConfiguration": {"name": NAME},
        "matchingPrecedence": _PRECEDENCE,
        "rules": [rule],
    }
    return [
        document(
            _FLOW_CONTROL, "PriorityLevelConfiguration", NAME, spec={"type": "Limited", "limited": limited}
        ),
        document(_FLOW_CONTROL, "FlowSchema", NAME, spec=schema),
    ]

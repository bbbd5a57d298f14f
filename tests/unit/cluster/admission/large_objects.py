"""Pods and workloads in which one list or map has `n` distinct entries."""

import json

from testbed.cluster.objects import deployment, pod
from tests.cluster.admission.calls import EGRESS, PROTECTED, RULES

NETWORK_QOS = "koordinator.sh/networkQOS"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


def names(n):
    """Return names long enough that no cache of small values hides the work."""
    return [f"example.org/{'x' * 30}{index}" for index in range(n)]


def each(n, build):
    return [build(name) for name in names(n)]


def texts(n, value="1"):
    return dict.fromkeys(names(n), value)


def container(**fields):
    return {"name": "main", "image": "none", **fields}


def requesting(name):
    return container(resources={"requests": {"cpu": "1", name: "1"}, "limits": {name: "1"}})


def expression(key, values=("a",)):
    return {"key": key, "operator": "In", "values": list(values)}


def node_terms(terms):
    return {"spec": {"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}}}}


def annotation(key, value):
    return {"metadata": {"annotations": {key: json.dumps(value, separators=(",", ":"))}}}


def rules(n, matches=1, actions=1):
    return [
        {
            "matchs": [{"type": "port", "expr": str(1 + rule + offset)} for offset in range(matches)],
            "actions": [{"action": "qos-class", "value": "l0"}] * actions,
        }
        for rule in range(n)
    ]


def unknown_keys(n):
    return {f"k{index}": 1 for index in range(n)}


METADATA = {
    "labels": lambda n: {"metadata": {"labels": texts(n)}},
    "annotations": lambda n: {"metadata": {"annotations": texts(n)}},
    "near misses": lambda n: {"metadata": {"annotations": {f"{EGRESS}{index}": "1M" for index in range(n)}}},
    "owners": lambda n: {"metadata": {"ownerReferences": each(n, lambda name: {"kind": "Job", "uid": name})}},
    "finalizers": lambda n: {"metadata": {"finalizers": names(n)}},
    "managed fields": lambda n: {"metadata": {"managedFields": each(n, lambda name: {"manager": name})}},
    "conditions": lambda n: {
        "status": {"conditions": each(n, lambda name: {"type": name, "status": "True"})}
    },
}
POD = {
    **METADATA,
    "unknown limit keys": lambda n: annotation(NETWORK_QOS, unknown_keys(n)),
    "unknown rule keys": lambda n: annotation(RULES, {"egress": [rules(1)[0] | unknown_keys(n)]}),
    "rules": lambda n: annotation(RULES, {"egress": rules(n // 2)}),
    "matches": lambda n: annotation(RULES, {"egress": rules(1, matches=n)}),
    "actions": lambda n: annotation(RULES, {"egress": rules(1, actions=n)}),
    "networks": lambda n: annotation(
        "k8s.v1.cni.cncf.io/network-status", each(n, lambda name: {"name": name})
    ),
    "containers": lambda n: {"spec": {"containers": each(n, requesting)}},
    "init containers": lambda n: {"spec": {"initContainers": each(n, requesting)}},
    "sidecars": lambda n: {
        "spec": {
            "initContainers": [
                entry
                for init_container in each(n // 2, requesting)
                for entry in (init_container | {"restartPolicy": "Always"}, init_container)
            ]
        }
    },
    "resources": lambda n: {"spec": {"containers": [container(resources={"requests": texts(n)})]}},
    "pod resources": lambda n: {"spec": {"resources": {"requests": texts(n)}, "overhead": texts(n)}},
    "ports": lambda n: {"spec": {"containers": [container(ports=each(n, lambda name: {"name": name}))]}},
    "environment": lambda n: {"spec": {"containers": [container(env=each(n, lambda name: {"name": name}))]}},
    "volumes": lambda n: {"spec": {"volumes": each(n, lambda name: {"name": name})}},
    "gates": lambda n: {"spec": {"schedulingGates": each(n, lambda name: {"name": name})}},
    "claims": lambda n: {"spec": {"resourceClaims": each(n, lambda name: {"name": name})}},
    "spread": lambda n: {"spec": {"topologySpreadConstraints": each(n, lambda name: {"topologyKey": name})}},
    "tolerations": lambda n: {"spec": {"tolerations": each(n, lambda name: {"key": name})}},
    "protected": lambda n: {"spec": {"tolerations": each(n, lambda name: {"key": PROTECTED, "value": name})}},
    "node selector": lambda n: {"spec": {"nodeSelector": texts(n)}},
    "node terms": lambda n: node_terms(each(n, lambda name: {"matchExpressions": [expression(name)]})),
    "node expressions": lambda n: node_terms([{"matchExpressions": each(n, expression)}]),
    "node values": lambda n: node_terms([{"matchFields": [expression("metadata.name", names(n))]}]),
    "anti-affinity": lambda n: {
        "spec": {"affinity": {"podAntiAffinity": {PREFERRED: each(n, lambda name: {"topologyKey": name})}}}
    },
    "addresses": lambda n: {"status": {"podIPs": each(n, lambda name: {"ip": name})}},
}


def merged(base, more):
    if isinstance(base, dict) and isinstance(more, dict):
        return base | {key: merged(base.get(key), value) for key, value in more.items()}
    return more


def large_pod(part, n, egress):
    return merged(pod("web", egress=egress), POD[part](n))


def large_deployment(part, n, egress):
    """Grow the part in the template, and also in the workload if that has it. The selector grows with the labels."""
    body = merged(deployment("web", 2, egress=egress), {"spec": {"template": POD[part](n)}})
    if part == "labels":
        body["spec"]["selector"] = {"matchLabels": texts(n), "matchExpressions": each(n, expression)}
    return merged(body, METADATA[part](n)) if part in METADATA else body

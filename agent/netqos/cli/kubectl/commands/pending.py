"""Explain which bandwidth a pod without a node is waiting for.

Each node *offers* bandwidth as two extended resources, egress and ingress in Mbit/s, and pods request them. The
scheduler only says that a resource is insufficient. This module says by how much, and whether the cause is a *domain*:
a NetworkDomain, which is a set of nodes that share a capacity, such as a rack.

A node's *free* bandwidth is its offer minus the requests of its pods, and at most what its domains have free.

Example: a pod requests 400M of egress, and two nodes offer 1000M each. The pods of node a request 700M, which leaves
300M. Those of node b request 500M, which leaves 500M, but b is in the domain rack-1, which has only 350M free:

    enough bandwidth is free on 0 of 2 eligible nodes
    missing 50M of egress: the most free is 350M, on b
    domain rack-1 has only 350M of egress free

`explain` builds the answer, which is also the command's JSON output, and `show` prints it as text.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import NamedTuple

from netqos.cli.client import Json, NotFound
from netqos.cli.kubectl.access.client import Forbidden, Kubectl, name_of
from netqos.cli.kubectl.commands.ledgers import describe_domain
from netqos.cli.output.decisions import short
from netqos.cli.output.format import count
from netqos.cli.output.screen import Screen, Span
from netqos.cluster.model.documents import dig, mapping, quantity, sequence, text
from netqos.cluster.model.keys import MBPS, STARTUP_TAINT
from netqos.cluster.model.kinds import parse_domain
from netqos.cluster.model.records import Node, parse_node
from netqos.cluster.model.resources import DOMAINS, NODES, PODS
from netqos.cluster.model.selectors import constraints_of
from netqos.model.levels import Direction

MBIT = 1_000_000
_MAX_NAMED = 3

_FreeByNode = dict[str, dict[str, int]]
"""Free bits per second, by node name and then by resource (`egress` or `ingress`)."""


class _FullDomain(NamedTuple):
    """A domain that has less of one resource free than the pod requests."""

    name: str
    resource: str
    free_bps: int
    bounded_nodes: list[str]
    """The eligible nodes for which this domain is the tightest bound."""


def explain(kubectl: Kubectl, pod: Json) -> Json:
    """Compare the pod's bandwidth requests with the free bandwidth of the nodes that it may run on."""
    requests = _requests(pod)
    answer: Json = {
        "pending": f"{text(pod, 'metadata', 'namespace')}/{name_of(pod)}",
        "scheduler": _scheduler_message(pod),
        "requests_bps": dict(requests),
    }
    if not requests:
        return answer
    try:
        return answer | _compare_with_nodes(kubectl, pod, requests)
    except Forbidden as problem:
        # A user who may read the pod may still lack the right to list the nodes, all pods or the domains.
        return answer | {"error": problem.message}


def _requests(pod: Json) -> Counter[str]:
    """Return a pod's requests of the extended resources, in bits per second. Requests of 0 are left out."""
    requests: Counter[str] = Counter()
    for container in sequence(pod, "spec", "containers"):
        for direction in Direction:
            mbps = quantity(dig(container, "resources", "requests", MBPS[direction]) or "0")
            requests[direction.pod_word] += int(mbps * MBIT)
    return +requests


def _scheduler_message(pod: Json) -> str:
    for condition in sequence(pod, "status", "conditions"):
        if condition["type"] == "PodScheduled":
            return text(condition, "message")
    return ""


def _compare_with_nodes(kubectl: Kubectl, pod: Json, requests: Counter[str]) -> Json:
    """Return the part of the answer that says on how many nodes the requests fit, and what is missing."""
    eligible, starting = _candidate_nodes(kubectl, pod)
    free = _free_bandwidth(kubectl, eligible)

    # A node's offer already allows for its domains, but it can lag behind the usage that a domain records.
    full_domains = _full_domains(kubectl, eligible, requests, free)
    for domain in full_domains:
        for name in domain.bounded_nodes:
            free[name][domain.resource] = min(free[name][domain.resource], domain.free_bps)

    fitting_count = sum(_fits(requests, free_bps) for free_bps in free.values())
    # A full domain does not block a pod that fits elsewhere.
    blocking_domains = [] if fitting_count else full_domains
    return {
        "eligible_nodes": len(eligible),
        "fitting_nodes": fitting_count,
        "starting_nodes": starting,
        "missing": _shortfalls(requests, free),
        "full_domains": [
            {"domain": domain.name, "resource": domain.resource, "free_bps": domain.free_bps}
            for domain in blocking_domains
        ],
    }


def _candidate_nodes(kubectl: Kubectl, pod: Json) -> tuple[list[Node], list[str]]:
    """Return the eligible nodes, and the names of the starting ones.

    An eligible node matches the pod's node selector, affinity and tolerations. A starting node would match, but for
    the taint that it has until its agent has reported.
    """
    constraints = constraints_of(mapping(pod, "spec"))
    eligible: list[Node] = []
    starting: list[str] = []
    for node in map(parse_node, kubectl.items(NODES)):
        other_taints = [taint for taint in node.taints if taint.key != STARTUP_TAINT]
        if constraints.admits(node.name, node.labels, node.taints):
            eligible.append(node)
        elif constraints.admits(node.name, node.labels, other_taints):
            starting.append(node.name)
    return eligible, starting


def _free_bandwidth(kubectl: Kubectl, nodes: list[Node]) -> _FreeByNode:
    """Subtract the requests of the unfinished pods from each node's offer. A node without an offer has nothing free."""
    requested: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for pod in kubectl.items(PODS, fieldSelector="status.phase!=Succeeded,status.phase!=Failed"):
        requested[text(pod, "spec", "nodeName")].update(_requests(pod))

    free: _FreeByNode = {}
    for node in nodes:
        free[node.name] = {}
        for direction in Direction:
            resource = direction.pod_word
            offered_bps = (node.allocatable_mbps[direction] or 0) * MBIT
            free[node.name][resource] = max(0, offered_bps - requested[node.name][resource])
    return free


def _full_domains(
    kubectl: Kubectl, nodes: list[Node], requests: Counter[str], free: _FreeByNode
) -> list[_FullDomain]:
    """Return each domain that lacks a requested bandwidth, if it bounds the free bandwidth of any of these nodes.

    A node with less free bandwidth than the domain has a tighter bound, so enlarging the domain would not help there.
    """
    try:
        documents = kubectl.items(DOMAINS)
    except NotFound:  # the cluster does not define NetworkDomains
        return []

    full_domains: list[_FullDomain] = []
    for document in documents:
        spec = parse_domain(document).spec
        members = [node.name for node in nodes if spec and spec.node_selector.matches(node.labels)]
        for usage in describe_domain(document)["resources"]:
            resource = usage["resource"]
            free_bps = usage["free"]  # None without a limit, or before the controller has counted
            if free_bps is None or free_bps >= requests[resource]:
                continue
            # Offers are whole Mbit/s, so a node that only this domain bounds has the rounded-down amount free.
            offered_bps = free_bps // MBIT * MBIT
            bounded_nodes = [name for name in members if free[name][resource] >= offered_bps]
            if bounded_nodes:
                full_domains.append(_FullDomain(name_of(document), resource, free_bps, bounded_nodes))
    return full_domains


def _fits(requests: Counter[str], free_bps: dict[str, int]) -> bool:
    return all(free_bps[resource] >= requested_bps for resource, requested_bps in requests.items())


def _shortfalls(requests: Counter[str], free: _FreeByNode) -> list[Json]:
    """Describe each request that no node can meet, by the node that comes closest."""
    if not free:
        return []
    shortfalls: list[Json] = []
    for resource, requested_bps in requests.items():
        most_bps, best_node = max((free_bps[resource], name) for name, free_bps in free.items())
        if most_bps < requested_bps:
            missing_bps = requested_bps - most_bps
            shortfalls.append(
                {"resource": resource, "missing_bps": missing_bps, "free_bps": most_bps, "node": best_node}
            )
    return shortfalls


def show(screen: Screen, answer: Json) -> None:
    """Print the explanation as text."""
    screen.prose(Span(answer["pending"], "head"), " is Pending and has no node", hang=2)
    requests = ", ".join(f"{resource} {short(bps)}" for resource, bps in answer["requests_bps"].items())
    lines = [f"requests {requests}" if requests else "requests no bandwidth"]
    if "error" in answer:
        lines.append(f"cannot compute the free bandwidth: {answer['error']}")
    elif requests:
        lines += _describe_comparison(answer)
    if answer["scheduler"]:
        lines.append(f"scheduler: {answer['scheduler']}")
    for line in lines:
        screen.prose(f"  {line}", hang=4)


def _describe_comparison(answer: Json) -> list[str]:
    starting = [_describe_starting(answer["starting_nodes"])] if answer["starting_nodes"] else []
    if not answer["eligible_nodes"]:
        return starting or ["no node matches the pod's node selector, affinity and tolerations"]

    eligible = count(answer["eligible_nodes"], "eligible node")
    summary = f"enough bandwidth is free on {answer['fitting_nodes']} of {eligible}"
    shortfalls = [
        f"missing {short(shortfall['missing_bps'])} of {shortfall['resource']}: "
        f"the most free is {short(shortfall['free_bps'])}, on {shortfall['node']}"
        for shortfall in answer["missing"]
    ]
    domains = [
        f"domain {domain['domain']} has only {short(domain['free_bps'])} of {domain['resource']} free"
        for domain in answer["full_domains"]
    ]
    return [summary, *shortfalls, *domains, *starting]


def _describe_starting(names: list[str]) -> str:
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return (
        f"netqos's startup taint is still on {', '.join(names[:_MAX_NAMED])}{more}; the controller removes it "
        "once the node's agent has reported, or after five minutes"
    )

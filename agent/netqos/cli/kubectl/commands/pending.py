"""Explain which bandwidth a pod without a node is waiting for."""

from __future__ import annotations

from collections import Counter, defaultdict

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


def explain(kubectl: Kubectl, pod: Json) -> Json:
    """Compare the pod's bandwidth requests with the free bandwidth of the nodes that it may run on."""
    conditions = sequence(pod, "status", "conditions")
    answer: Json = {
        "pending": f"{text(pod, 'metadata', 'namespace')}/{name_of(pod)}",
        "scheduler": next((text(one, "message") for one in conditions if one["type"] == "PodScheduled"), ""),
        "requests_bps": dict(_requests(pod)),
    }
    if not answer["requests_bps"]:
        return answer
    try:
        return answer | _capacity(kubectl, pod)
    except Forbidden as problem:
        return answer | {"error": problem.message}


def _requests(pod: Json) -> Counter[str]:
    """Return a pod's requests of the extended resources, in bits per second."""
    found: Counter[str] = Counter()
    for container in sequence(pod, "spec", "containers"):
        for direction in Direction:
            mbps = quantity(dig(container, "resources", "requests", MBPS[direction]) or "0")
            found[direction.pod_word] += int(mbps * MBIT)
    return +found


def _capacity(kubectl: Kubectl, pod: Json) -> Json:
    constraints, wanted = constraints_of(mapping(pod, "spec")), _requests(pod)
    nodes, starting = [], []
    for node in map(parse_node, kubectl.items(NODES)):
        other_taints = [one for one in node.taints if one.key != STARTUP_TAINT]
        if constraints.admits(node.name, node.labels, node.taints):
            nodes.append(node)
        elif constraints.admits(node.name, node.labels, other_taints):
            starting.append(node.name)
    taken: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for other in kubectl.items(PODS, fieldSelector="status.phase!=Succeeded,status.phase!=Failed"):
        taken[text(other, "spec", "nodeName")].update(_requests(other))
    free = {
        node.name: {
            one.pod_word: max(0, (node.allocatable_mbps[one] or 0) * MBIT - taken[node.name][one.pod_word])
            for one in Direction
        }
        for node in nodes
    }
    domains = _short_domains(kubectl, nodes, wanted, free)
    for domain, names in domains:  # an offer can lag behind its domain's ledger
        for name in names:
            free[name][domain["resource"]] = min(free[name][domain["resource"]], domain["free_bps"])
    fitting = sum(all(room[word] >= bps for word, bps in wanted.items()) for room in free.values())
    missing = []
    for word, bps in wanted.items():
        most_bps, best = max(((room[word], name) for name, room in free.items()), default=(bps, ""))
        if most_bps < bps:
            missing.append(
                {"resource": word, "missing_bps": bps - most_bps, "free_bps": most_bps, "node": best}
            )
    return {
        "eligible_nodes": len(nodes),
        "fitting_nodes": fitting,
        "starting_nodes": starting,
        "missing": missing,
        "full_domains": [] if fitting else [domain for domain, _ in domains],
    }


def _short_domains(
    kubectl: Kubectl, nodes: list[Node], wanted: Counter[str], free: dict[str, dict[str, int]]
) -> list[tuple[Json, list[str]]]:
    """Return each domain that lacks a requested bandwidth, with the eligible nodes whose free bandwidth it bounds.

    A node with less free bandwidth than the domain has a tighter bound, so enlarging the domain would not help there.
    """
    try:
        documents = kubectl.items(DOMAINS)
    except NotFound:
        return []
    found = []
    for document in documents:
        spec = parse_domain(document).spec
        members = [node.name for node in nodes if spec and spec.node_selector.matches(node.labels)]
        for one in describe_domain(document)["resources"]:
            word, free_bps = one["resource"], one["free"]
            if free_bps is None or free_bps >= wanted[word]:
                continue
            offered_bps = free_bps // MBIT * MBIT
            if bounded := [name for name in members if free[name][word] >= offered_bps]:
                found.append(({"domain": name_of(document), "resource": word, "free_bps": free_bps}, bounded))
    return found


def show(screen: Screen, answer: Json) -> None:
    """Print the explanation as text."""
    screen.prose(Span(answer["pending"], "head"), " is Pending and has no node", hang=2)
    requests = ", ".join(f"{word} {short(bps)}" for word, bps in answer["requests_bps"].items())
    lines = [f"requests {requests}" if requests else "requests no bandwidth"]
    if "error" in answer:
        lines.append(f"cannot compute the free bandwidth: {answer['error']}")
    elif requests:
        lines += _verdict(answer)
    if answer["scheduler"]:
        lines.append(f"scheduler: {answer['scheduler']}")
    for line in lines:
        screen.prose(f"  {line}", hang=4)


def _verdict(answer: Json) -> list[str]:
    starting = [_describe_starting(answer["starting_nodes"])] if answer["starting_nodes"] else []
    if not answer["eligible_nodes"]:
        return starting or ["no node matches the pod's node selector, affinity and tolerations"]
    eligible = count(answer["eligible_nodes"], "eligible node")
    return [
        f"enough bandwidth is free on {answer['fitting_nodes']} of {eligible}",
        *(
            f"missing {short(one['missing_bps'])} of {one['resource']}: "
            f"the most free is {short(one['free_bps'])}, on {one['node']}"
            for one in answer["missing"]
        ),
        *(
            f"domain {one['domain']} has only {short(one['free_bps'])} of {one['resource']} free"
            for one in answer["full_domains"]
        ),
        *starting,
    ]


def _describe_starting(names: list[str]) -> str:
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return (
        f"netqos's startup taint is still on {', '.join(names[:_MAX_NAMED])}{more}; the controller removes it "
        "once the node's agent has reported, or after five minutes"
    )

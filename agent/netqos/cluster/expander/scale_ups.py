"""Reserve the nodes of a scale-up in `status.scaleUps` of its domains, until it has landed or for 15 minutes.

An entry's `target` is the domain's size once this and all earlier scale-ups are complete, so the entries are used up
in order as nodes join. The autoscaler may split the nodes over the groups that it offered, so `amongTarget` is the
same figure for all their domains together, which are named in `among`. `options` lists the approved options,
each with its nodes and pods, and `inventedPods` counts the pods that only the autoscaler knows.

Where only the expander keeps `maxNodes`, an entry also has `groups`: the node groups from which its nodes may come.
These include the groups of the earlier entries, because the nodes of a fast group use up the entry of a slow one.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from http import HTTPStatus

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.api.store import Trigger
from netqos.cluster.expander.pod_sets import format_pods, parse_pods
from netqos.cluster.ledgers.ledger import format_amounts, parse_amounts
from netqos.cluster.model.documents import Json, count, format_time, mapping, parse_time, sequence, text
from netqos.cluster.model.keys import STARTUP_TAINT
from netqos.cluster.model.kinds import Domain
from netqos.cluster.model.records import Node
from netqos.cluster.model.resources import DOMAINS
from netqos.cluster.placement.room import Rooms
from netqos.cluster.state.context import Context
from netqos.cluster.state.skipping import skipping
from netqos.model.levels import PerDirection
from netqos.telemetry.logs import get_logger

FIELD = "scaleUps"
LIFETIME_S = 15 * 60
"""The autoscaler's default --max-node-provision-time, after which it gives up on a node."""
QUIET_S = 3 * 60
"""The nodes of one scale-up join together. This long after the last, the autoscaler has probably cut the count.

A late node would disprove that guess and pass `maxNodes`, so it does not apply to an entry with `groups`.
"""

_PRUNE_S = 30.0
_LOG = get_logger("netqos.cluster.expander")


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """A set of nodes. `started` counts those that take pods, and `newest_s` is when the last one joined."""

    nodes: int
    started: int
    newest_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Expected:
    """The rest of a scale-up: the nodes that have not joined, and the claims of the pods that cannot be bound yet.

    `unstarted` also counts the nodes that have joined but take no pods yet.
    """

    nodes: int
    unstarted: int
    claims_bps: PerDirection[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Approved:
    """An option that the autoscaler may have taken. `pods` has the digests of its pods, or of some of them."""

    nodes: int
    pods: frozenset[bytes]


class Census:
    """The sizes of domains and of their unions, at one moment."""

    def __init__(self, nodes: Iterable[Node], rooms: Rooms, now_s: float) -> None:
        self.now_s = now_s
        grouped: dict[frozenset[str], list[Node]] = defaultdict(list)
        for node in nodes:
            grouped[frozenset(rooms.domain_names(node))].append(node)
        self._sizes = {
            names: Size(
                nodes=len(members),
                started=sum(map(self._has_started, members)),
                newest_s=max(member.created_s for member in members),
            )
            for names, members in grouped.items()
        }

    def size(self, domains: Collection[str]) -> Size:
        """Measure the nodes that are in any of these domains."""
        sizes = [size for names, size in self._sizes.items() if not names.isdisjoint(domains)]
        return Size(
            nodes=sum(size.nodes for size in sizes),
            started=sum(size.started for size in sizes),
            newest_s=max((size.newest_s for size in sizes), default=0.0),
        )

    def _has_started(self, node: Node) -> bool:
        is_starting = not node.is_ready or any(taint.key == STARTUP_TAINT for taint in node.taints)
        return not is_starting or self.now_s - node.created_s > LIFETIME_S


def expected(domain: Domain, census: Census) -> dict[str, Expected]:
    """Return what each entry of a domain still waits for, leaving out the finished ones."""
    rests = {key: _rest(entry, domain.name, census) for key, entry in mapping(domain.status, FIELD).items()}
    return {key: rest for key, rest in rests.items() if rest is not None}


def among(entry: object, domain: str) -> list[str]:
    """Return the domains over which the autoscaler may split the nodes of an entry of `domain`."""
    return [name for name in sequence(entry, "among") if isinstance(name, str)] or [domain]


def approved_options(entry: object) -> list[Approved]:
    """Return the options of an entry. An entry of 0.9.0 or older has none, so no request shrinks it."""
    return [
        Approved(nodes=count(option, "nodes") or 0, pods=parse_pods(text(option, "pods")))
        for option in sequence(entry, "options")
    ]


def invented_pods(entry: object) -> int:
    """Return how many pods of an entry only the autoscaler knows."""
    return count(entry, "inventedPods") or 0


def groups(entry: object) -> set[str]:
    """Return the node groups from which the nodes of an entry may come, if it names them."""
    return {name for name in sequence(entry, "groups") if isinstance(name, str)}


def age_s(entry: object, now_s: float) -> float:
    """Return the time since an entry was approved."""
    return now_s + LIFETIME_S - (parse_time(text(entry, "until")) or 0)


def _rest(entry: object, domain: str, census: Census) -> Expected | None:
    nodes = count(entry, "nodes") or 0
    target = count(entry, "target") or 0
    among_target = count(entry, "amongTarget") or target
    own = census.size([domain])
    joint = census.size(among(entry, domain))
    absent = min(nodes, target - own.nodes, among_target - joint.nodes)
    unstarted = min(nodes, target - own.started, among_target - joint.started)
    if not groups(entry) and 0 < absent < nodes and census.now_s - joint.newest_s > QUIET_S:
        absent, unstarted = 0, unstarted - absent
    if unstarted <= 0 or age_s(entry, census.now_s) >= LIFETIME_S:
        return None
    claims = parse_amounts(mapping(entry, "claims"))
    claims_bps = PerDirection(tx=claims["egress"], rx=claims["ingress"])
    return Expected(
        nodes=max(0, absent),
        unstarted=unstarted,
        claims_bps=claims_bps.map(lambda bps: bps * unstarted // nodes),
    )


def new_entry(
    *,
    nodes: int,
    target: int,
    among: Collection[str],
    among_target: int,
    claims_bps: PerDirection[int],
    node_groups: Collection[str],
    now_s: float,
) -> Json:
    """Build an entry without its pods. It names every field, because a retry is merged into the first attempt."""
    return {
        "nodes": nodes,
        "target": target,
        "among": sorted(among),
        "amongTarget": among_target,
        "claims": format_claims(claims_bps),
        "until": format_time(now_s + LIFETIME_S),
        "groups": sorted(node_groups) or None,
    }


def format_options(options: Iterable[Approved], *, invented: int) -> Json:
    """Return the fields of an entry that describe its pods."""
    return {
        "options": [{"nodes": option.nodes, "pods": format_pods(option.pods)} for option in options],
        "inventedPods": invented or None,
    }


def format_claims(claims_bps: PerDirection[int]) -> Json:
    """Return the `claims` of an entry, with both directions."""
    return {"egress": "0", "ingress": "0"} | format_amounts(
        Counter(egress=claims_bps.tx, ingress=claims_bps.rx)
    )


async def write(client: Client, domain: Domain, entries: Mapping[str, Json | None]) -> None:
    """Write entries, or with None remove them. Raise `ApiError` 409 if the domain has changed since it was read."""
    body = {"metadata": {"resourceVersion": domain.version}, "status": {FIELD: dict(entries)}}
    await client.patch(DOMAINS.path(domain.name, subresource="status"), body)


async def run(context: Context) -> None:
    """Remove finished entries, which a later scale-down would otherwise revive. Runs on the leader."""
    view = context.view
    with ExitStack() as stack:
        rooms = Rooms(view)
        trigger = stack.enter_context(Trigger(view.domains, view.nodes))
        rooms.follow(stack)
        while True:
            if domains := [domain for domain in view.domains.values() if mapping(domain.status, FIELD)]:
                census = Census(view.nodes.values(), rooms, time.time())
                for domain in domains:
                    with skipping(context, domain.ref, "scale-ups"):
                        await _prune(context.home, domain, census)
            await trigger.wait(max_s=_PRUNE_S, min_s=1)


async def _prune(client: Client, domain: Domain, census: Census) -> None:
    try:
        if finished := mapping(domain.status, FIELD).keys() - expected(domain, census).keys():
            await write(client, domain, dict.fromkeys(finished))
    except ApiError as problem:
        # In both cases the watch delivers a change, which wakes the loop again.
        if problem.code not in {HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND}:
            _LOG.warning("scale-ups-not-released", domain=domain.name, error=str(problem))

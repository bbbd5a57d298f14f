"""Compute the answer to the autoscaler, and its reservations, from the cluster's state. No I/O."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from netqos.cluster.expander import pod_sets, scale_ups
from netqos.cluster.expander.capacity_quotas import has_condition, is_capped
from netqos.cluster.expander.choice import Choice, DomainState, Drop, rank
from netqos.cluster.expander.pod_sets import PodSet
from netqos.cluster.expander.release import Released, Request
from netqos.cluster.expander.scale_ups import FIELD, Census
from netqos.cluster.expander.wire import Option
from netqos.cluster.model.documents import Json, mapping
from netqos.cluster.model.kinds import Capacity, Domain
from netqos.cluster.model.placement import Mode
from netqos.cluster.placement.room import Rooms
from netqos.cluster.state.view import View
from netqos.model.levels import PerDirection

MAX_LISTED_PODS = 10_000
"""The most pods that a domain's entries list, in 53 kB. An entry that would list more is known only by its key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The options to keep, and the entries of `status.scaleUps` to write first, by domain and key.

    None removes an entry. The chosen domains come first.
    """

    kept: Sequence[Option]
    drops: Sequence[Drop]
    entries: Mapping[str, Mapping[str, Json | None]]


def plan(
    options: Sequence[Option],
    view: View,
    domains: Iterable[Domain],
    quotas: Mapping[str, Json],
    *,
    now_s: float,
) -> Plan:
    """Decide on `domains`, which may be newer than the view's. `quotas` are the controller's CapacityQuotas."""
    rooms = Rooms(view)
    census = Census(view.nodes.values(), rooms, now_s)
    request = Request(options, view, census)
    releases = {domain.name: request.release(domain) for domain in domains if domain.spec is not None}
    states = [_state(released, view, rooms, census, quotas=quotas) for released in releases.values()]
    choices, drops = rank(options, states)
    if not choices:
        return Plan(kept=(), drops=drops, entries={})
    templates = [option.labels for option in options if option.labels is not None]
    offered = [state for state in states if any(map(state.selector.matches, templates))]
    best = choices[0]
    entries = {
        name: {**releases[name].changes, best.key: entry}
        for name, entry in _new_entries(best, offered, releases, census).items()
    }
    for name, released in releases.items():
        if released.changes:
            entries.setdefault(name, dict(released.changes))
    return Plan(kept=best.options, drops=drops, entries=entries)


def _state(
    released: Released, view: View, rooms: Rooms, census: Census, *, quotas: Mapping[str, Json]
) -> DomainState:
    domain = released.domain
    spec = domain.spec
    assert spec is not None
    used = rooms.domain_usage(domain.name)
    expected = scale_ups.expected(domain, census)
    capacity = Capacity() if view.placement.mode is Mode.OFF else spec.capacity
    return DomainState(
        name=domain.name,
        selector=spec.node_selector,
        room_bps=PerDirection(
            tx=(capacity.egress or math.inf) - used["egress"],
            rx=(capacity.ingress or math.inf) - used["ingress"],
        ),
        max_nodes=math.inf if spec.max_nodes is None else spec.max_nodes,
        nodes=used["nodes"],
        reserved={key: scale_up.nodes for key, scale_up in expected.items()},
        reserved_bps={key: scale_up.claims_bps for key, scale_up in expected.items()},
        released=frozenset(key for key, entry in released.changes.items() if entry is None),
        is_congested=has_condition(domain.status, "Congested"),
        is_capped=is_capped(domain, quotas),
    )


def _new_entries(
    choice: Choice, offered: Sequence[DomainState], releases: Mapping[str, Released], census: Census
) -> dict[str, Json]:
    """Return the choice's entry for each of its domains. It lists the pods of all options that may be taken."""
    if not choice.count:
        return {}
    pods = pod_sets.union(option.pods for option in choice.options)
    if len({option.pods_key for option in choice.options}) > 1:
        # A request for one option's pods says nothing about another option's nodes, so deleted pods must free none.
        pods = replace(pods, version=None)
    among = [domain.name for domain in offered]
    earlier: Counter[str] = Counter()
    for domain in offered:
        earlier |= Counter(domain.reserved)  # overlapping domains have entries for the same nodes
    among_target = census.size(among).nodes + earlier.total() + choice.count
    return {
        domain.name: scale_ups.new_entry(
            nodes=choice.count,
            target=domain.taken + choice.count,
            among=among,
            among_target=among_target,
            claims_bps=choice.claims_bps,
            pods=pods if _can_list(releases[domain.name].domain, pods) else PodSet(),
            now_s=census.now_s,
        )
        for domain in choice.domains
    }


def _can_list(domain: Domain, pods: PodSet) -> bool:
    listed = sum(len(pod_sets.parse_pods(entry).digests) for entry in mapping(domain.status, FIELD).values())
    return listed + len(pods.digests) <= MAX_LISTED_PODS

"""Compute the answer to the autoscaler, and its reservations, from the cluster's state. No I/O."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from netqos.cluster.expander import scale_ups
from netqos.cluster.expander.capacity_quotas import has_condition, is_capped
from netqos.cluster.expander.choice import Choice, DomainState, Drop, rank
from netqos.cluster.expander.scale_ups import Census
from netqos.cluster.expander.wire import Option
from netqos.cluster.model.documents import Json
from netqos.cluster.model.kinds import Capacity, Domain
from netqos.cluster.model.placement import Mode
from netqos.cluster.placement.room import Rooms
from netqos.cluster.state.view import View
from netqos.model.levels import PerDirection


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The options to keep, and the entries of `status.scaleUps` to write first, by domain and key."""

    kept: Sequence[Option]
    drops: Sequence[Drop]
    entries: Mapping[str, Mapping[str, Json]]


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
    states = [
        _state(domain, view, rooms, census, quotas=quotas) for domain in domains if domain.spec is not None
    ]
    choices, drops = rank(options, states)
    if not choices:
        return Plan(kept=(), drops=drops, entries={})
    templates = [option.labels for option in options if option.labels is not None]
    offered = [state for state in states if any(map(state.selector.matches, templates))]
    return Plan(kept=choices[0].options, drops=drops, entries=_entries(choices[0], offered, census))


def _state(
    domain: Domain, view: View, rooms: Rooms, census: Census, *, quotas: Mapping[str, Json]
) -> DomainState:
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
        is_congested=has_condition(domain.status, "Congested"),
        is_capped=is_capped(domain, quotas),
    )


def _entries(choice: Choice, offered: Sequence[DomainState], census: Census) -> dict[str, dict[str, Json]]:
    key = choice.key
    among = [domain.name for domain in offered]
    earlier: Counter[str] = Counter()
    for domain in offered:
        earlier |= Counter(domain.reserved)  # overlapping domains have entries for the same nodes
    among_target = census.size(among).nodes + earlier.total() - earlier[key] + choice.count
    return {
        domain.name: {
            key: scale_ups.new_entry(
                nodes=choice.count,
                target=domain.taken(key) + choice.count,
                among=among,
                among_target=among_target,
                claims=Counter(egress=choice.claims_bps.tx, ingress=choice.claims_bps.rx),
                now_s=census.now_s,
            )
        }
        for domain in choice.domains
        if domain.reserved.get(key, 0) < choice.count
    }

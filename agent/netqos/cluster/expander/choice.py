"""Rank the autoscaler's options by the room in their domains, and drop those that have none. No I/O."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from netqos.cluster.expander.wire import Option
from netqos.cluster.model.selectors import Selector
from netqos.model.levels import Direction, PerDirection


@dataclass(frozen=True, slots=True, kw_only=True)
class DomainState:
    """The room in a NetworkDomain. A limit that the domain does not set is infinite.

    `nodes` counts the existing nodes, and `reserved` those expected, by `Option.pods_key`. `is_capped` is set if a
    CapacityQuota makes the autoscaler itself stay within `max_nodes`.
    """

    name: str
    selector: Selector
    room_bps: PerDirection[float]
    max_nodes: float
    nodes: int
    reserved: Mapping[str, int]
    is_congested: bool = False
    is_capped: bool = False

    def taken(self, key: str) -> int:
        """Count the existing and expected nodes, except those that were reserved for the same pods."""
        return self.nodes + sum(count for other, count in self.reserved.items() if other != key)


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    """Options that lie in the same domains, and the reservation that covers whichever the autoscaler takes."""

    options: Sequence[Option]
    domains: Sequence[DomainState]
    key: str
    count: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Drop:
    """An option that a domain rules out."""

    group: str
    domain: str
    reason: str


def rank(options: Iterable[Option], domains: Sequence[DomainState]) -> tuple[list[Choice], list[Drop]]:
    """Return the possible choices, the best first, and the dropped options."""
    grouped: dict[tuple[str, ...], list[Option]] = {}
    drops: list[Drop] = []
    for option in options:
        own = [one for one in domains if option.labels is not None and one.selector.matches(option.labels)]
        if drop := _drop(option, own):
            drops.append(drop)
        else:
            grouped.setdefault(tuple(one.name for one in own), []).append(option)
    by_name = {one.name: one for one in domains}
    choices = [_choice(members, [by_name[name] for name in names]) for names, members in grouped.items()]
    return sorted(choices, key=_room, reverse=True), drops


def _drop(option: Option, domains: Sequence[DomainState]) -> Drop | None:
    fitting = option.claims_bps
    for domain in domains:
        taken = domain.taken(option.pods_key)
        fitting = frozenset(claim for claim in fitting if _fits(claim, domain))
        if domain.is_congested:
            reason = "the domain is congested"
        elif taken + (1 if domain.is_capped else option.count) > domain.max_nodes:
            reason = (
                f"{option.count} more beside {domain.nodes} existing and {taken - domain.nodes} reserved nodes "
                f"would pass maxNodes {domain.max_nodes}"
            )
        elif option.claims_bps and not fitting:
            reason = "the domain has no bandwidth left for any of the pending pods"
        else:
            continue
        return Drop(group=option.group, domain=domain.name, reason=reason)
    return None


def _fits(claim: PerDirection[int], domain: DomainState) -> bool:
    return all(claim[one] <= max(domain.room_bps[one], 0) for one in Direction)


def _choice(options: Sequence[Option], domains: Sequence[DomainState]) -> Choice:
    largest = max(options, key=lambda one: (one.count, one.pods_key))
    key = largest.pods_key
    count = min([largest.count, *(one.max_nodes - one.taken(key) for one in domains)])
    return Choice(options=options, domains=domains, key=key, count=int(count))


def _room(choice: Choice) -> tuple[float, ...]:
    """Order choices by bandwidth in the directions that the pods claim, then by free nodes, then by fewest nodes.

    A choice that holds the reservation comes first, so that a repeated request reserves in no second domain.
    """
    claims = [claim for option in choice.options for claim in option.claims_bps]
    claimed = [one for one in Direction if any(claim[one] for claim in claims)]
    domains, key = choice.domains, choice.key
    return (
        sum(key in one.reserved for one in domains),
        min((one.room_bps[direction] for one in domains for direction in claimed), default=math.inf),
        min((one.max_nodes - one.taken(key) for one in domains), default=math.inf),
        -sum(one.taken(key) for one in domains),
    )

"""Rank the autoscaler's options by the room in their domains, and drop those that have none. No I/O."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from netqos.cluster.expander.wire import Option
from netqos.model.levels import Direction, PerDirection
from netqos.settings.selectors import Selector


@dataclass(frozen=True, slots=True, kw_only=True)
class DomainState:
    """The room in a NetworkDomain. A limit that the domain does not set is infinite.

    `nodes` counts the existing nodes. `reserved` counts those expected, and `reserved_bps` the claims of the pods
    that wait for them, both by the reservation's key. `is_capped` is set if a CapacityQuota makes the autoscaler itself
    stay within `max_nodes`.
    """

    name: str
    selector: Selector
    room_bps: PerDirection[float]
    max_nodes: float
    nodes: int
    reserved: Mapping[str, int]
    reserved_bps: Mapping[str, PerDirection[int]] = field(default_factory=dict)
    is_congested: bool = False
    is_capped: bool = False

    @property
    def taken(self) -> int:
        """The number of existing and expected nodes."""
        return self.nodes + sum(self.reserved.values())

    def free_bps(self, direction: Direction) -> float:
        """Return the room that the reservations leave."""
        reserved = sum(claims[direction] for claims in self.reserved_bps.values())
        return max(0, self.room_bps[direction] - reserved)


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    """Options that lie in the same domains, and the reservation that covers whichever the autoscaler takes."""

    options: Sequence[Option]
    domains: Sequence[DomainState]
    count: int
    claims_bps: PerDirection[int]
    fits_whole: bool
    """Whether the domains have bandwidth for all pods of each option. Otherwise nodes may stay empty."""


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
        own = [
            domain
            for domain in domains
            if option.labels is not None and domain.selector.matches(option.labels)
        ]
        if drop := _drop(option, own):
            drops.append(drop)
        else:
            grouped.setdefault(tuple(domain.name for domain in own), []).append(option)
    by_name = {domain.name: domain for domain in domains}
    choices = [_choice(members, [by_name[name] for name in names]) for names, members in grouped.items()]
    return sorted(choices, key=_room, reverse=True), drops


def _drop(option: Option, domains: Sequence[DomainState]) -> Drop | None:
    pods = sum(option.claims_bps.values())
    count = min([option.count, *(domain.max_nodes - domain.taken for domain in domains if domain.is_capped)])
    for index, domain in enumerate(domains):
        taken = domain.taken
        fitting, _ = _fill(option, domains[: index + 1])
        if domain.is_congested:
            reason = "the domain is congested"
        elif taken + (1 if domain.is_capped else count) > domain.max_nodes:
            reason = (
                f"{option.count} more beside {domain.nodes} existing and {taken - domain.nodes} reserved nodes "
                f"would pass maxNodes {domain.max_nodes}"
            )
        elif pods and not fitting:
            reason = "the domain has no bandwidth left for any of the pending pods"
        else:
            continue
        return Drop(group=option.group, domain=domain.name, reason=reason)
    return None


def _fill(option: Option, domains: Sequence[DomainState]) -> tuple[int, PerDirection[int]]:
    """Return how many of an option's pods fit into all the domains, the smallest first, and their claims."""
    free_bps = {
        direction: min((domain.free_bps(direction) for domain in domains), default=math.inf)
        for direction in Direction
    }
    bounded = [direction for direction in Direction if free_bps[direction] < math.inf]
    used_bps = dict.fromkeys(Direction, 0)
    fitting = 0
    for claim in sorted(option.claims_bps, key=lambda claim: sum(claim[direction] for direction in bounded)):
        most = (
            int(free_bps[direction] - used_bps[direction]) // claim[direction]
            for direction in bounded
            if claim[direction]
        )
        pods = min([option.claims_bps[claim], *most])
        fitting += pods
        for direction in bounded:
            used_bps[direction] += pods * claim[direction]
    return fitting, PerDirection(tx=used_bps[Direction.TX], rx=used_bps[Direction.RX])


def _choice(options: Sequence[Option], domains: Sequence[DomainState]) -> Choice:
    whole = [option for option in options if _fill(option, domains)[0] == sum(option.claims_bps.values())]
    options = whole or options
    largest = max(option.count for option in options)
    count = min([largest, *(domain.max_nodes - domain.taken for domain in domains)])
    filled_bps = [_fill(option, domains)[1] for option in options]
    claims_bps = PerDirection(tx=max(bps.tx for bps in filled_bps), rx=max(bps.rx for bps in filled_bps))
    return Choice(
        options=options,
        domains=domains,
        count=int(count),
        claims_bps=claims_bps,
        fits_whole=bool(whole),
    )


def _room(choice: Choice) -> tuple[float, ...]:
    """Order choices by bandwidth in the directions that the pods claim, then by free nodes, then by fewest nodes.

    The choices that fit whole come before all others.
    """
    claims = [claim for option in choice.options for claim in option.claims_bps]
    claimed = [direction for direction in Direction if any(claim[direction] for claim in claims)]
    domains = choice.domains
    return (
        choice.fits_whole,
        min((domain.free_bps(direction) for domain in domains for direction in claimed), default=math.inf),
        min((domain.max_nodes - domain.taken for domain in domains), default=math.inf),
        -sum(domain.taken for domain in domains),
    )

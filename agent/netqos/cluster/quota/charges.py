"""Turn claims into charges, and compute the most that a set of pods can claim while it is being replaced."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache

from netqos.cluster.ledgers.ledger import Amounts
from netqos.cluster.model.claims import Claim, to_mbps
from netqos.cluster.model.kinds import Defaults
from netqos.model.levels import Direction, PerDirection

Charge = Counter[tuple[str, str]]
"""Bits per second by application group and resource. Every claim also counts under the group `ALL`."""

Pods = list[tuple[Charge, int]]
"""The charge of one pod, and the number of such pods."""

ALL = ""


def share(charge: Charge, group: str) -> Amounts:
    """Return the part of a charge that counts for one application group."""
    return Counter(
        {name: bps for (charged_group, name), bps in charge.items() if charged_group == group and bps > 0}
    )


def group_of(claim: Claim, defaults: Defaults | None) -> str:
    """Return the application group that a claim names, else the project's default, else `ALL`."""
    return claim.group or (defaults.group if defaults else None) or ALL


def charge_of(claim: Claim, defaults: Defaults | None) -> Charge:
    """Return the charge of one pod. Of the defaults only the group applies: a node never sees the others."""
    return _charge(claim, group_of(claim, defaults)).copy()


def charge_with_requests(
    claim: Claim, requested_mbps: PerDirection[int], defaults: Defaults | None
) -> Charge:
    """Return the charge of one pod at the larger of its request and its limit.

    A request that is only the limit rounded up does not count, or a pod would cost more than its template.
    """

    def larger(direction: Direction) -> int:
        limit_bps = claim.limit_bps[direction]
        mbps = requested_mbps[direction]
        return mbps * 1_000_000 if mbps > to_mbps(limit_bps) else limit_bps

    limits = PerDirection(tx=larger(Direction.TX), rx=larger(Direction.RX))
    charge = charge_of(claim, defaults)
    return (
        charge
        if limits == claim.limit_bps
        else charge | charge_of(replace(claim, limit_bps=limits), defaults)
    )


@lru_cache(maxsize=2048)
def _charge(claim: Claim, group: str) -> Charge:
    amounts: Amounts = Counter()
    for direction in Direction:
        word = direction.pod_word
        amounts[word] = claim.limit_bps[direction]
        amounts[f"{word}Min"] = claim.minimum_bps[direction]
        for level in claim.levels(direction):
            amounts[f"{level.name.lower()}.{word}"] = claim.limit_bps[direction]
        for level, bps in claim.minimums_by_level(direction).items():
            amounts[f"{level.name.lower()}.{word}Min"] = bps
    return Counter(
        {
            (charged_group, name): bps
            for charged_group in (ALL, group)
            for name, bps in amounts.items()
            if bps > 0
        }
    )


def total(pods: Pods) -> Charge:
    """Return the sum of the pods' charges."""
    charge: Charge = Counter()
    for pod_charge, count in pods:
        for resource, bps in pod_charge.items():
            charge[resource] += bps * count
    return +charge


def worst_case(*, planned: Pods, existing: Pods) -> Pods:
    """Return the pods with the highest sum that can run together while `planned` replaces `existing`.

    A workload runs at most as many pods as it plans, so each planned pod shares its place with one existing pod, and
    the place costs the larger of the two. Existing pods beyond that number only have to fit as they are. Each
    resource has its own worst case, so an entry of the result charges a single resource.
    """
    places = sum(count for _, count in planned)
    new = _by_resource(planned)
    old = _by_resource(existing)
    return [
        (Counter({resource: bps}), count)
        for resource in new.keys() | old.keys()
        for bps, count in max(old[resource], _larger_of_each(new[resource], old[resource], places), key=_sum)
    ]


def _by_resource(pods: Pods) -> defaultdict[tuple[str, str], list[tuple[int, int]]]:
    rates = defaultdict(list)
    for charge, count in pods:
        for resource, bps in charge.items():
            rates[resource].append((bps, count))
    return rates


def _larger_of_each(
    planned: list[tuple[int, int]], existing: list[tuple[int, int]], places: int
) -> list[tuple[int, int]]:
    """Pair two lists of rates with their counts in descending order, and keep the larger rate of each pair."""
    steps = sorted([(bps, count, 0) for bps, count in planned] + [(bps, 0, count) for bps, count in existing])
    result = []
    planned_count = 0
    existing_count = 0
    filled = 0
    for bps, more_planned, more_existing in reversed(steps):
        planned_count += more_planned
        existing_count += more_existing
        reached = min(places, max(planned_count, existing_count))
        if reached > filled:
            result.append((bps, reached - filled))
            filled = reached
    return result


def _sum(rates: Iterable[tuple[int, int]]) -> int:
    return sum(bps * count for bps, count in rates)

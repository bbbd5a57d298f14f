"""Take the pods that the autoscaler asks for again out of their earlier reservations. No I/O.

The autoscaler lists a pod only if no node that it still expects has room for it. So the pod's earlier reservation is
void, in whichever domain. The other pods of that reservation may still get their nodes: each one that waits keeps its
claim and one node, as far as the reservation had them.

Say four pods of 250M have reserved four nodes, and no node comes. One pod is deleted, and the autoscaler asks again for
two. The reservation shrinks to one node and 250M for the fourth pod, and the request is judged beside that.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from netqos.cluster.expander import pod_sets, scale_ups
from netqos.cluster.expander.pod_sets import PodSet
from netqos.cluster.expander.scale_ups import FIELD, Census, Expected
from netqos.cluster.expander.wire import Option
from netqos.cluster.ledgers.ledger import version_number
from netqos.cluster.model.documents import Json, count, mapping
from netqos.cluster.model.kinds import Domain
from netqos.cluster.state.view import View
from netqos.model.levels import Direction, PerDirection


@dataclass(frozen=True, slots=True, kw_only=True)
class Released:
    """A domain without the request's pods, and the changed entries that make it so. None removes an entry."""

    domain: Domain
    changes: Mapping[str, Json | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Remainder:
    """The pods that stay in a reservation, and what they still expect."""

    pods: PodSet
    nodes: int
    claims_bps: PerDirection[int]


class Request:
    """The pods of all options of one request."""

    def __init__(self, options: Sequence[Option], view: View, census: Census) -> None:
        self._view = view
        self._census = census
        self._keys = {option.pods_key for option in options}
        self._digests = pod_sets.union(option.pods for option in options).digests

    def release(self, domain: Domain) -> Released:
        """Shrink or remove each of a domain's reservations that has a pod of the request."""
        entries = mapping(domain.status, FIELD)
        expected = scale_ups.expected(domain, self._census)
        remainders = {
            key: remainder
            for key, rest in expected.items()
            if (remainder := self._remainder(key, entries[key], rest)) is not None
        }
        if not remainders:
            return Released(domain=domain, changes={})
        freed: Counter[int] = Counter()
        for key, remainder in remainders.items():
            freed[_target(entries[key])] += expected[key].nodes - remainder.nodes

        changes: dict[str, Json | None] = dict.fromkeys(remainders)
        for key, rest in expected.items():
            entry = entries[key]
            # A target includes the nodes of all earlier entries.
            fewer = sum(nodes for target, nodes in freed.items() if target <= _target(entry))
            if key not in remainders:
                if fewer:
                    changes[key] = self._lowered(entry, domain, fewer=fewer, absent=rest.nodes)
            elif (remainder := remainders[key]).pods.digests:
                lowered = self._lowered(entry, domain, fewer=fewer, absent=remainder.nodes)
                changes[_remainder_key(key, remainder.pods)] = _shrunk(lowered, rest, remainder)
        kept = {key: entry for key, entry in (entries | changes).items() if entry is not None}
        return Released(domain=replace(domain, status={**domain.status, FIELD: kept}), changes=changes)

    def _remainder(self, key: str, entry: Json, rest: Expected) -> _Remainder | None:
        """Return what stays of an entry, or None if it has no pod of the request."""
        listed = pod_sets.parse_pods(entry)
        # An entry without a list, as 0.8.0 writes them, is known only by the key of its whole set of pods.
        is_asked_again = not listed.digests.isdisjoint(self._digests) if listed.digests else key in self._keys
        if not is_asked_again:
            return None
        others = listed.digests - self._digests
        claims_bps = rest.claims_bps
        # A pod that the view lacks is gone only if the watch has come as far as its creation.
        if listed.version is not None and version_number(self._view.pods.version) >= listed.version:
            others = others.intersection(self._waiting_bps)
            claims_bps = PerDirection(
                tx=min(claims_bps.tx, self._claims_bps(others, Direction.TX)),
                rx=min(claims_bps.rx, self._claims_bps(others, Direction.RX)),
            )
        return _Remainder(
            pods=replace(listed, digests=others), nodes=min(rest.nodes, len(others)), claims_bps=claims_bps
        )

    def _claims_bps(self, digests: frozenset[bytes], direction: Direction) -> int:
        return sum(self._waiting_bps[digest][direction] for digest in digests)

    @cached_property
    def _waiting_bps(self) -> dict[bytes, PerDirection[int]]:
        """The claims of the pods that wait for a node, by digest."""
        claims_bps = {}
        for pod in self._view.unbound_pods():
            identity = pod_sets.identity(namespace=pod.namespace, name=pod.name, uid=pod.uid)
            claims_bps[pod_sets.digest(identity)] = pod.claim.limit_bps
        return claims_bps

    def _lowered(self, entry: Json, domain: Domain, *, fewer: int, absent: int) -> Json:
        """Lower an entry's targets by `fewer` nodes, but not so far that it expects less than `absent` nodes."""
        target = _target(entry)
        among_target = count(entry, "amongTarget") or target
        own = self._census.size([domain.name])
        joint = self._census.size(scale_ups.among(entry, domain.name))
        return entry | {
            "target": max(target - fewer, min(target, own.nodes + absent)),
            "amongTarget": max(among_target - fewer, min(among_target, joint.nodes + absent)),
        }


def _target(entry: Json) -> int:
    return count(entry, "target") or 0


def _remainder_key(key: str, pods: PodSet) -> str:
    """Derive a new key, because the request's own reservation may take the old one."""
    return hashlib.sha256(key.encode() + b"".join(sorted(pods.digests))).hexdigest()[: len(key)]


def _shrunk(entry: Json, rest: Expected, remainder: _Remainder) -> Json:
    """Reduce an entry to its remainder. The nodes that have joined stay in it."""
    freed = rest.nodes - remainder.nodes
    nodes = entry["nodes"] - freed
    unstarted = rest.unstarted - freed
    # Readers count the claims in proportion to the nodes that have not started.
    claims_bps = remainder.claims_bps.map(lambda bps: bps * nodes // unstarted)
    return (
        entry
        | pod_sets.format_pods(remainder.pods)
        | {"nodes": nodes, "claims": scale_ups.format_claims(claims_bps)}
    )

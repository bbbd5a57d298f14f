"""Assign each IP address to exactly one pod, and drop addresses that cannot identify a pod."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache

from netqos.model.health import Finding, warning
from netqos.model.ids import PodUid
from netqos.model.inputs import PodFacts
from netqos.model.texts import format_value

Address = tuple[int, int, str]
"""IP version, numeric value and canonical text. Sorts IPv4 first, then numerically."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AssignedAddresses:
    """A pod's addresses in canonical form, IPv4 first, and a finding for each address that was dropped."""

    addresses: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()


NO_ADDRESSES = AssignedAddresses()


def assign_addresses(pods: Iterable[PodFacts]) -> dict[PodUid, AssignedAddresses]:
    """Return each pod's addresses. The first pod wins a conflict, so pass the pods in a stable order.

    A host-network pod gets none, because it shares the node's address. For other pods, the source has already removed
    node addresses.
    """
    owners: dict[Address, PodFacts] = {}
    return {facts.uid: _claim(facts, owners) for facts in pods}


def _claim(facts: PodFacts, owners: dict[Address, PodFacts]) -> AssignedAddresses:
    if facts.host_network:
        return NO_ADDRESSES
    owned: list[Address] = []
    findings: list[Finding] = []
    for text in filter(None, facts.addresses):
        address = _parse(text)
        owner = facts if address is None else owners.setdefault(address, facts)
        if address is None:
            findings.append(_unusable(facts, text))
        elif owner is not facts:
            findings.append(_conflict(facts, text, owner))
        elif address not in owned:
            owned.append(address)
    return AssignedAddresses(addresses=tuple(text for _, _, text in sorted(owned)), findings=tuple(findings))


@lru_cache(maxsize=2048)
def _parse(text: str) -> Address | None:
    """Parse an address. Return None if it is invalid or cannot belong to a single pod."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return None
    is_shared = address.is_unspecified or address.is_loopback or address.is_multicast
    return None if is_shared or address.is_link_local else (address.version, int(address), str(address))


def _unusable(facts: PodFacts, text: str) -> Finding:
    return warning(
        "address-unusable",
        facts.subject,
        f"{format_value(text)} cannot identify a single pod; allowed: a unicast address such as 10.0.0.7, fd00::7",
        hint="correct the address; its traffic is unclassified and uses L1",
    )


def _conflict(facts: PodFacts, text: str, owner: PodFacts) -> Finding:
    return warning(
        "address-conflict",
        facts.subject,
        f"{text} already belongs to {owner.full_name}, so its traffic is classified as that pod's",
        hint="give each pod its own address, or match by cgroup",
    )

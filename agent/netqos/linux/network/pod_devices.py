"""Decide which veth or netkit devices belong to which pod, on any pod network. No I/O.

A pod with CAP_NET_ADMIN can change the addresses in its namespace, and gVisor removes them. So a host route counts
first, then an earlier result, and only then an address that exactly one of the remaining namespaces has.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from itertools import chain
from typing import Protocol, TypeVar

from netqos.linux.network.link_kinds import POD_KINDS
from netqos.linux.network.topology import Routes

_Pod = TypeVar("_Pod")
_Claims = set[tuple[_Pod, int]]
"""Pairs of a pod and an ifindex."""


class _Device(Protocol):
    @property
    def kind(self) -> str: ...
    @property
    def master(self) -> int: ...
    @property
    def peer_namespace(self) -> int | None: ...


def pod_pairs(devices: Mapping[int, _Device], uplinks: Collection[int]) -> dict[int, int]:
    """Return the peer namespace's id of each device that may be a pod's, by ifindex."""
    return {
        index: device.peer_namespace
        for index, device in devices.items()
        if device.kind in POD_KINDS and device.peer_namespace is not None and index not in uplinks
    }


def bind(
    pods: Mapping[_Pod, Collection[str]],
    pairs: Mapping[int, int],
    *,
    routed: Mapping[str, int],
    earlier: Mapping[_Pod, Collection[int]],
    behind: Mapping[int, Collection[str]],
) -> dict[_Pod, tuple[int, ...]]:
    """Return the devices that lead to one pod alone. Pods that share their device, or have none, are left out.

    Args:
        pods: Each pod's addresses.
        pairs: The result of `pod_pairs`.
        routed: The device of each host route.
        earlier: A previous result.
        behind: The addresses in the namespace behind each device.
    """
    routes = _routes(pods, pairs, routed)
    kept = {(pod, index) for pod in pods for index in earlier.get(pod, ()) if index in pairs}
    namespaces = _namespaces(pairs, routes, kept, _claims(pods, pairs, behind))
    in_namespace = _grouped((namespace, index) for index, namespace in pairs.items())
    alone = {pod: in_namespace[namespace] for pod, namespace in _unshared(namespaces.items())}
    return _grouped(_unshared(routes)) | alone


def bind_addresses(
    pairs: Mapping[int, int],
    *,
    routes: Routes,
    earlier: Mapping[str, int],
    behind: Mapping[int, Collection[str]],
    devices: Mapping[int, _Device],
) -> dict[str, int]:
    """Return the device of each address by the same rule, for a caller that knows no pods. Devices may be shared."""
    routed = dict(routes.hosts())
    addresses_as_pods = {address: (address,) for address in chain(routed, *behind.values())}
    # Unlike a pod, an address can move to another namespace.
    kept = {(address, index) for address, index in earlier.items() if address in behind.get(index, ())}
    namespaces = _namespaces(
        pairs, _routes(addresses_as_pods, pairs, routed), kept, _claims(addresses_as_pods, pairs, behind)
    )
    in_namespace = _grouped((namespace, index) for index, namespace in pairs.items())
    return {
        address: index
        for address, namespace in namespaces.items()
        for index in in_namespace[namespace]
        if len(in_namespace[namespace]) == 1 or routes.device(address) in {index, devices[index].master}
    }


def _routes(
    pods: Mapping[_Pod, Collection[str]], pairs: Mapping[int, int], routed: Mapping[str, int]
) -> _Claims[_Pod]:
    return {
        (pod, routed[address]) for pod, own in pods.items() for address in own if routed.get(address) in pairs
    }


def _claims(
    pods: Mapping[_Pod, Collection[str]], pairs: Mapping[int, int], behind: Mapping[int, Collection[str]]
) -> _Claims[_Pod]:
    owners = {address: pod for pod, addresses in pods.items() for address in addresses}
    return {
        (owners[address], index) for index in pairs for address in behind.get(index, ()) if address in owners
    }


def _namespaces(
    pairs: Mapping[int, int], routes: _Claims[_Pod], kept: _Claims[_Pod], claimed: _Claims[_Pod]
) -> dict[_Pod, int]:
    namespaces: dict[_Pod, int] = {}
    # A pod that adds another's address is placed by its own. The second round then places the other pod.
    for claims in (routes, kept, claimed, claimed):
        taken = set(namespaces.values())
        left = {
            (pod, pairs[index])
            for pod, index in claims
            if pod not in namespaces and pairs[index] not in taken
        }
        candidates = Counter(pod for pod, _namespace in left)
        namespaces |= {pod: namespace for pod, namespace in left if candidates[pod] == 1}
    return namespaces


def _unshared(claims: Collection[tuple[_Pod, int]]) -> list[tuple[_Pod, int]]:
    users = Counter(place for _pod, place in claims)
    return [(pod, place) for pod, place in claims if users[place] == 1]


def _grouped(devices: Iterable[tuple[_Pod, int]]) -> dict[_Pod, tuple[int, ...]]:
    groups: dict[_Pod, list[int]] = {}
    for key, index in devices:
        groups.setdefault(key, []).append(index)
    return {key: tuple(sorted(indexes)) for key, indexes in groups.items()}

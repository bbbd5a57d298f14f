"""Decide which veth or netkit devices belong to which pod, on any pod network. No I/O.

A pod with CAP_NET_ADMIN can change the addresses in its namespace, and gVisor removes them. So a host route counts
first, then an earlier result, and only then an address that exactly one of the remaining namespaces has.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Final, Protocol, TypeVar

POD_KINDS: Final = frozenset({"veth", "netkit"})
"""The link kinds that connect pods to the host."""

_Pod = TypeVar("_Pod")


class _Device(Protocol):
    @property
    def kind(self) -> str: ...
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
    owners = {address: pod for pod, addresses in pods.items() for address in addresses}
    routes = {(pod, routed[address]) for address, pod in owners.items() if routed.get(address) in pairs}
    kept = {(pod, index) for pod in pods for index in earlier.get(pod, ()) if index in pairs}
    claimed = {
        (owners[address], index) for index in pairs for address in owners.keys() & behind.get(index, ())
    }
    namespaces: dict[_Pod, int] = {}
    # A pod that adds another's address is placed by its own. The second round then places the other pod.
    for claims in (routes, kept, claimed, claimed):
        taken = set(namespaces.values())
        left = {(pod, pairs[index]) for pod, index in claims if pod not in namespaces}
        left = {(pod, namespace) for pod, namespace in left if namespace not in taken}
        candidates = Counter(pod for pod, _namespace in left)
        namespaces |= {pod: namespace for pod, namespace in left if candidates[pod] == 1}
    in_namespace = _grouped((namespace, index) for index, namespace in pairs.items())
    alone = {pod: in_namespace[namespace] for pod, namespace in _unshared(namespaces.items())}
    return _grouped(_unshared(routes)) | alone


def _unshared(claims: Collection[tuple[_Pod, int]]) -> list[tuple[_Pod, int]]:
    users = Counter(place for _pod, place in claims)
    return [(pod, place) for pod, place in claims if users[place] == 1]


def _grouped(devices: Iterable[tuple[_Pod, int]]) -> dict[_Pod, tuple[int, ...]]:
    groups: dict[_Pod, list[int]] = {}
    for key, index in devices:
        groups.setdefault(key, []).append(index)
    return {key: tuple(sorted(indexes)) for key, indexes in groups.items()}

"""Find the device through which each address is reached."""

from __future__ import annotations

import socket
from collections.abc import Collection

from netqos.linux.peer_addresses import PeerAddresses
from netqos.linux.reader import NetworkReader

POD_KINDS = frozenset({"veth", "netkit"})
"""The link kinds that connect pods to the host."""


async def addresses_by_device(reader: NetworkReader) -> dict[int, frozenset[str]]:
    """Map devices to addresses through host routes or, on a bridge, through the neighbour table and the FDB."""
    found: dict[int, set[str]] = {}
    for address, device in (await reader.host_routes()).items():
        found.setdefault(device, set()).add(address)
    ports = {entry.mac: entry.device for entry in await reader.neighbours(socket.AF_BRIDGE)}
    for family in (socket.AF_INET, socket.AF_INET6):
        for entry in await reader.neighbours(family):
            found.setdefault(ports.get(entry.mac, entry.device), set()).add(entry.address)
    return {device: frozenset(addresses) for device, addresses in found.items()}


async def pod_devices(
    reader: NetworkReader, peers: PeerAddresses, uplinks: Collection[int]
) -> dict[str, int]:
    """Map addresses to the host's end of their pod's link.

    The node's own tables come first, because a privileged pod can give itself any address. The pod's namespace is read
    only where they have nothing, as with a CNI that routes in eBPF.
    """
    namespaces = {
        index: link.peer_namespace
        for index, link in (await reader.links()).items()
        if link.kind in POD_KINDS and link.peer_namespace is not None and index not in uplinks
    }
    routed = {
        index: found for index, found in (await addresses_by_device(reader)).items() if index in namespaces
    }
    unrouted = await peers.read({index: one for index, one in namespaces.items() if index not in routed})
    return {address: index for index, found in (unrouted | routed).items() for address in found}

"""Build a route."""

from __future__ import annotations

import ipaddress

from netqos.linux.network.topology import Route


def route(network: str, device: int, metric: int = 0) -> Route:
    prefix = ipaddress.ip_network(network)
    return Route(prefix.version, prefix.prefixlen, int(prefix.network_address), metric, device)

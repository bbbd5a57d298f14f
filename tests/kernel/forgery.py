"""Send with another pod's address."""

from __future__ import annotations

import socket
import time

from netqos.rig.namespaces import Namespace
from testbed.namespaces.tc_node import WIRE_PORT, ShapedNode

COUNT = 200


def forge(source: str, address: str) -> None:
    """Send datagrams with a forged source."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as sender:
        sender.bind((source, 0))
        for _ in range(COUNT):
            sender.sendto(bytes(400), (address, WIRE_PORT))
            time.sleep(0.0003)


def take_over(place: Namespace, device: str, *addresses: str) -> None:
    """Give a namespace another pod's addresses."""
    for address in addresses:
        place.run(["ip", "addr", "add", address, "dev", device])


def disable_rp_filter(node: ShapedNode) -> None:
    """Turn off the kernel's reverse-path filter."""
    names = node.rig.node.run(["ls", "/proc/sys/net/ipv4/conf"]).stdout.split()
    node.rig.node.set_sysctls({f"net/ipv4/conf/{name}/rp_filter": 0 for name in names})

"""Find the tunnels that make new packets. No I/O.

VXLAN, Geneve, GRE and IPsec add headers to a pod's own packet, which keeps its class. WireGuard clears the packet's
metadata, and behind a tun device a process sends a packet of its own. On the uplink, either looks like the host's.

Routes are not consulted, because a CNI may select the tunnel by a mark or redirect to it from a program.
"""

from __future__ import annotations

from collections.abc import Iterable

from netqos.linux.network.link_kinds import NEW_PACKET_KINDS
from netqos.linux.network.links import IFF_UP, Link
from netqos.model.ids import IfName
from netqos.model.inputs import Tunnel, UplinkFacts


def makes_new_packets(link: Link) -> bool:
    """Check a device's kind. A tun device with a MAC address is a tap, which usually leads to a virtual machine."""
    return link.kind in NEW_PACKET_KINDS and not link.mac


def find(links: Iterable[Link], uplinks: Iterable[UplinkFacts]) -> tuple[Tunnel, ...]:
    """Return the tunnels that are administratively up, except those that are shaped as uplinks."""
    shaped = {uplink.index for uplink in uplinks}
    return tuple(
        Tunnel(name=IfName(link.name), index=link.index, mtu=link.mtu, kind=link.kind)
        for link in sorted(links, key=lambda link: link.index)
        if makes_new_packets(link) and link.flags & IFF_UP and link.index not in shaped
    )

"""Say where a packet comes from, by the device through which it entered the node. No I/O, and no list of CNIs."""

from __future__ import annotations

import enum

from netqos.host.network.device_kinds import is_external
from netqos.host.network.pod_traffic import DeviceReading
from netqos.host.network.stacking import carriers
from netqos.host.network.tunnels import makes_new_packets
from netqos.linux.network import link_kinds
from netqos.linux.network.link_kinds import KERNEL_TUNNELS, OVS, SWITCH_KINDS
from netqos.linux.network.links import Link


class Origin(enum.IntEnum):
    """`enum origin` of bpf/counting.bpf.c. The host's own packets are UNKNOWN."""

    UNKNOWN = 0
    UPLINK = 1
    OTHER_NIC = 2
    POD = 3
    IFB = 4


def origins(reading: DeviceReading) -> dict[int, Origin]:
    """Return the origin of each device's packets by ifindex, where it is known."""
    links = reading.links
    uplinks = [links[index] for index in reading.uplinks if index in links]
    shaped = reading.uplinks.union(*(carriers(uplink, links) for uplink in uplinks))
    pods = {index for own in reading.devices.values() for index in own}
    # What the node routes from a bridge with pods may be theirs, even if the bridge also has a NIC.
    pods |= {links[index].master for index in pods} - {0}
    networks = set(reading.routes.network_devices())
    has_veth_nics = any(uplink.kind == "veth" for uplink in uplinks)  # the node runs in a container

    def is_nic(link: Link) -> bool:
        if link.kind == "veth":
            leads_out = link.peer_namespace is not None and link.index in networks
            return link.index in reading.uplinks or (has_veth_nics and leads_out and is_external(link))
        return link.index in reading.uplinks or (
            link_kinds.leads_out(link.kind, link.lower) and is_external(link)
        )

    def origin(link: Link) -> Origin:
        if link.kind == "ifb":
            return Origin.IFB
        is_tunnel = link.kind in KERNEL_TUNNELS or makes_new_packets(link)
        if not (is_tunnel or link.kind in SWITCH_KINDS or is_nic(link)):
            return Origin.UNKNOWN
        path = [link, *(links[index] for index in carriers(link, links) if index in links)]
        # Only the bridge that has its NIC's address stands for it; another internal port leads to the pods.
        nics = {
            device.index for device in path if is_nic(device) and (link.kind != OVS or device.mac == link.mac)
        }
        if nics:
            return Origin.OTHER_NIC if nics.isdisjoint(shaped) else Origin.UPLINK
        return Origin.UPLINK if is_tunnel else Origin.UNKNOWN

    link_origins = {index: Origin.POD if index in pods else origin(link) for index, link in links.items()}
    return {index: value for index, value in link_origins.items() if value is not Origin.UNKNOWN}

"""The kinds of network devices (IFLA_INFO_KIND), and every set of them. An unlisted kind is in no set."""

from __future__ import annotations

import enum
from typing import Final

OVS: Final = "openvswitch"


class _Trait(enum.Flag):
    # Each kind has one role.
    HARDWARE = enum.auto()
    PAIR = enum.auto()
    SUBINTERFACE = enum.auto()
    BOND = enum.auto()
    SWITCH = enum.auto()
    TUNNEL = enum.auto()
    INTERNAL = enum.auto()

    OVERLAY = enum.auto()  # the backends can read its inner headers on the uplink
    NEW_PACKETS = enum.auto()  # its outer packets keep nothing of the pod's, and look like the host's
    KNOWN_FLOWS = enum.auto()  # tc's edge table does not mistake those packets for a workload's UDP flow
    USER_SPACE = enum.auto()  # a process has the other end, which may as well be a virtual machine
    SIBLINGS = enum.auto()  # it reaches the others on its parent without passing the host's stack
    LISTS_PORTS = enum.auto()  # it is the master of its ports; those of Open vSwitch all have ovs-system
    NOMINAL_SPEED = enum.auto()  # a veth reports 10000 Mbit/s, and a bridge the speed of its fastest port


_KINDS: Final = {
    "": _Trait.HARDWARE,  # also loopback
    "ipoib": _Trait.HARDWARE,
    "veth": _Trait.PAIR | _Trait.NOMINAL_SPEED,
    "netkit": _Trait.PAIR,
    "vlan": _Trait.SUBINTERFACE,
    "macsec": _Trait.SUBINTERFACE,
    "macvlan": _Trait.SUBINTERFACE | _Trait.SIBLINGS,
    "macvtap": _Trait.SUBINTERFACE | _Trait.SIBLINGS,
    "ipvlan": _Trait.SUBINTERFACE | _Trait.SIBLINGS,
    "ipvtap": _Trait.SUBINTERFACE | _Trait.SIBLINGS,
    "bond": _Trait.BOND | _Trait.LISTS_PORTS,
    "team": _Trait.BOND | _Trait.LISTS_PORTS,
    "bridge": _Trait.SWITCH | _Trait.LISTS_PORTS | _Trait.NOMINAL_SPEED,
    OVS: _Trait.SWITCH,
    "vxlan": _Trait.TUNNEL | _Trait.OVERLAY,
    "geneve": _Trait.TUNNEL | _Trait.OVERLAY,
    "ipip": _Trait.TUNNEL | _Trait.OVERLAY,
    **dict.fromkeys(("bareudp", "gtp", "xfrm", "vti", "vti6", "sit", "ip6tnl"), _Trait.TUNNEL),
    **dict.fromkeys(("gre", "gretap", "erspan", "ip6gre", "ip6gretap", "ip6erspan"), _Trait.TUNNEL),
    "wireguard": _Trait.TUNNEL | _Trait.NEW_PACKETS | _Trait.KNOWN_FLOWS,
    "amneziawg": _Trait.TUNNEL | _Trait.NEW_PACKETS,
    "ovpn": _Trait.TUNNEL | _Trait.NEW_PACKETS,
    "ovpn-dco": _Trait.TUNNEL | _Trait.NEW_PACKETS,
    "tun": _Trait.TUNNEL | _Trait.NEW_PACKETS | _Trait.KNOWN_FLOWS | _Trait.USER_SPACE,
    "ifb": _Trait.INTERNAL,
    "dummy": _Trait.INTERNAL,
}


def _with(traits: _Trait) -> frozenset[str]:
    return frozenset(kind for kind, own in _KINDS.items() if own & traits)


ALL_KINDS: Final = frozenset(_KINDS)
HARDWARE_KINDS: Final = _with(_Trait.HARDWARE)
POD_KINDS: Final = _with(_Trait.PAIR)
SUBINTERFACE_KINDS: Final = _with(_Trait.SUBINTERFACE)
BOND_KINDS: Final = _with(_Trait.BOND)
SWITCH_KINDS: Final = _with(_Trait.SWITCH)
TUNNELS: Final = _with(_Trait.TUNNEL)
KERNEL_TUNNELS: Final = TUNNELS - _with(_Trait.USER_SPACE)
INTERNAL_KINDS: Final = _with(_Trait.INTERNAL)
OVERLAY_KINDS: Final = _with(_Trait.OVERLAY)
NEW_PACKET_KINDS: Final = _with(_Trait.NEW_PACKETS)
KNOWN_FLOW_KINDS: Final = _with(_Trait.KNOWN_FLOWS)
SIBLING_KINDS: Final = _with(_Trait.SIBLINGS)
MASTER_KINDS: Final = _with(_Trait.LISTS_PORTS)
NOMINAL_SPEED: Final = _with(_Trait.NOMINAL_SPEED)

STACKED_KINDS: Final = SUBINTERFACE_KINDS | TUNNELS
"""Their packets also pass the qdisc of their `lower` device. For a veth, `lower` is the peer instead."""

FOLLOWED_TUNNELS: Final = KERNEL_TUNNELS & _with(_Trait.OVERLAY | _Trait.KNOWN_FLOWS)
"""The window programs follow the host's connections through these tunnels."""

WORKLOAD_PORT_KINDS: Final = _with(_Trait.PAIR | _Trait.USER_SPACE | _Trait.OVERLAY | _Trait.INTERNAL)
"""Bridge ports that connect to local or remote workloads, and so are not the bridge's NIC."""

_ON_NICS: Final = BOND_KINDS | (SUBINTERFACE_KINDS - SIBLING_KINDS)


def is_nic(kind: str, lower: int) -> bool:
    """Check for hardware, or a subinterface whose parent is in another namespace. The caller excludes loopback."""
    return kind in HARDWARE_KINDS or (kind in SUBINTERFACE_KINDS and not lower)


def leads_out(kind: str, lower: int) -> bool:
    """Check for a NIC, or a bond or VLAN, which sends all its packets through one."""
    return kind in _ON_NICS or is_nic(kind, lower)

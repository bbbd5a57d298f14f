"""Describe pod networks as data, and derive their addresses and NAT rules. No I/O.

A `Network` holds the properties that differ between clusters. `NETWORKS` names the common combinations.
"""

from __future__ import annotations

import enum
import ipaddress
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

FAMILIES: Final = (4, 6)

UPLINK: Final = "up0"
SECOND_UPLINK: Final = "up1"
OUTSIDE: Final = 1
"""Host number of the external peer, and of the Service that points to it."""
NODE: Final = 2
"""Host number of a node on its uplink's subnet."""
NEXT_HOP: Final = 3
"""Host number reserved for the next-hop switch, which has no address configured."""
GATEWAY: Final = 1
"""Host number of the node on a bridge."""
REMOTE_POD: Final = 10
"""Host number of the pod on an overlay's remote node."""
_NODE_PORTS = "30000-32767"
_NODE_PORT_MARK = "0x4000"
"""Connection mark of NodePort traffic, which is masqueraded so that replies return through the node."""


class Attachment(enum.Enum):
    """How a pod's interface is connected to the node.

    ROUTED: a veth pair and a route per pod (Calico). BRIDGE: veth pairs on a bridge that is the pods' gateway (CNI
    bridge, flannel). UPLINK_BRIDGE: veth pairs on a bridge that has the uplink as a port. MACVLAN and IPVLAN: a
    subinterface of the uplink, which bypasses the node's network stack.
    """

    ROUTED = "routed"
    BRIDGE = "bridge"
    UPLINK_BRIDGE = "uplink-bridge"
    MACVLAN = "macvlan"
    IPVLAN = "ipvlan"


ON_WIRE: Final = frozenset({Attachment.UPLINK_BRIDGE, Attachment.MACVLAN, Attachment.IPVLAN})
"""Attachments that put pods on the uplink's subnet, with its gateway."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subnet:
    """A dual-stack subnet. A host has the same number in both families."""

    v4: str
    v6: str

    def prefix(self, family: int) -> str:
        """Return the prefix, such as `10.88.0.0/16`."""
        return self.v4 if family == 4 else self.v6

    def length(self, family: int) -> int:
        """Return the prefix length."""
        return ipaddress.ip_network(self.prefix(family)).prefixlen

    def host(self, number: int, family: int) -> str:
        """Return a host's address. IPv6 spells the number in decimal: `::10`, or `::1:10` for 10010."""
        if family == 4:
            return str(ipaddress.ip_network(self.v4)[number])
        more, last = divmod(number, 10_000)
        return self.v6.split("/", maxsplit=1)[0] + (f"{more}:{last}" if more else str(last))

    def with_length(self, number: int, family: int) -> str:
        """Return a host's address in CIDR form, such as `10.88.0.10/16`."""
        return f"{self.host(number, family)}/{self.length(family)}"


# 198.18.0.0/15 is for benchmarks (RFC 2544).
WIRE: Final = Subnet(v4="198.18.0.0/24", v6="fd00:77::/64")
SECOND_WIRE: Final = Subnet(v4="198.19.0.0/24", v6="fd00:79::/64")
REMOTE_WIRE: Final = Subnet(v4="198.18.1.0/24", v6="fd00:78::/64")
PODS: Final = Subnet(v4="10.88.0.0/16", v6="fd00:88::/64")
REMOTE_PODS: Final = Subnet(v4="10.89.0.0/16", v6="fd00:89::/64")
SECOND_PODS: Final = Subnet(v4="10.90.0.0/16", v6="fd00:90::/64")
SERVICES: Final = Subnet(v4="10.96.0.0/16", v6="fd00:96::/64")


@dataclass(frozen=True, slots=True, kw_only=True)
class Network:
    """One node's pod network.

    masquerade       pod egress is source-NATed to the node's address
    overlay          a remote node's pods are reached through VXLAN, as with flannel
    services         ClusterIPs and NodePorts are DNATed, as by kube-proxy
    addresses        addresses per pod and family
    second           pods have a second interface on its own bridge
    uplinks          with 2, the second interfaces use the second uplink
    uplink_queues    TX queues of the first uplink's veth
    filtered_bridge  bridged frames pass the IP hooks (br_netfilter), if the kernel supports it
    resolves         use ARP and NDP; otherwise neighbours are permanent and only test traffic is sent
    hop              a switch behind the uplink can act as the bottleneck (`netqos.rig.devices`)
    stack            `bond` and `vlan` devices that form the uplink, lowest first
    """

    attachment: Attachment = Attachment.ROUTED
    families: tuple[int, ...] = FAMILIES
    masquerade: bool = False
    overlay: bool = False
    services: bool = False
    addresses: int = 1
    second: bool = False
    uplinks: int = 1
    filtered_bridge: bool = True
    resolves: bool = False
    hop: bool = False
    stack: tuple[str, ...] = ()
    uplink_queues: int = 1

    def __post_init__(self) -> None:
        """Reject unsupported combinations."""
        if self.is_on_wire and (self.overlay or self.services or self.second or self.addresses > 1):
            raise ValueError(f"{self.attachment.value} supports no overlay, services or extra addresses")
        if self.stack and self.hop:
            raise ValueError("a next hop cannot be combined with a bond or a VLAN")
        if self.uplinks > 1 and not self.second:
            raise ValueError("a second uplink requires a second pod interface")

    @property
    def bypasses(self) -> bool:
        """Whether pod traffic bypasses the node's IP stack."""
        return self.is_on_wire and not (self.attachment is Attachment.UPLINK_BRIDGE and self.filtered_bridge)

    @property
    def is_on_wire(self) -> bool:
        """Whether pods are on the uplink's subnet."""
        return self.attachment in ON_WIRE

    @property
    def mtu(self) -> int:
        """The pods' MTU. An overlay reduces it by 50 bytes, or 70 over IPv6."""
        return 1500 - (overlay_bytes(self.families[0]) if self.overlay else 0)

    @property
    def features(self) -> tuple[str, ...]:
        """The kernel features needed in addition to veth, as the test suite names them."""
        needs = {
            "bridge": self.second or self.attachment in {Attachment.BRIDGE, Attachment.UPLINK_BRIDGE},
            "br-netfilter": self.attachment is Attachment.UPLINK_BRIDGE and self.filtered_bridge,
            "vxlan": self.overlay,
            "macvlan": self.attachment is Attachment.MACVLAN,
            "ipvlan": self.attachment is Attachment.IPVLAN,
        }
        return (*(name for name, is_needed in needs.items() if is_needed), *self.stack)


def pod_subnet(network: Network) -> Subnet:
    """Return the subnet of the pods' primary interfaces."""
    return WIRE if network.is_on_wire else PODS


def first_addresses(network: Network, number: int) -> tuple[str, ...]:
    """Return the addresses of a pod's primary interface, starting with one of each family."""
    subnet = pod_subnet(network)
    host_numbers = range(number, number + 10_000 * network.addresses, 10_000)
    return tuple(
        subnet.host(host_number, family) for host_number in host_numbers for family in network.families
    )


def second_addresses(network: Network, number: int) -> tuple[str, ...]:
    """Return the addresses of a pod's second interface, if it has one."""
    families = network.families if network.second else ()
    return tuple(SECOND_PODS.host(number, family) for family in families)


def overlay_bytes(family: int) -> int:
    """Return VXLAN's overhead per frame: IP, UDP, VXLAN and inner Ethernet headers."""
    return (20 if family == 4 else 40) + 8 + 8 + 14


ROUTED: Final = Network()
MASQUERADED: Final = Network(masquerade=True)

NETWORKS: Final[Mapping[str, Network]] = {
    "routed": Network(resolves=True),
    "routed-masquerade": Network(resolves=True, masquerade=True),
    "bridge": Network(attachment=Attachment.BRIDGE, resolves=True, filtered_bridge=False),
    "bridge-masquerade": Network(attachment=Attachment.BRIDGE, resolves=True, masquerade=True),
    "vxlan": Network(attachment=Attachment.BRIDGE, resolves=True, overlay=True),
    "vxlan-masquerade": Network(attachment=Attachment.BRIDGE, resolves=True, overlay=True, masquerade=True),
    "vxlan-ipv6": Network(attachment=Attachment.BRIDGE, resolves=True, overlay=True, families=(6,)),
    "services": Network(attachment=Attachment.BRIDGE, resolves=True, services=True, masquerade=True),
    "ipv6": Network(resolves=True, families=(6,)),
    "addresses": Network(resolves=True, addresses=3),
    "second-interface": Network(resolves=True, second=True),
    "second-uplink": Network(resolves=True, second=True, uplinks=2),
    "uplink-bridge": Network(attachment=Attachment.UPLINK_BRIDGE, resolves=True),
    "uplink-bridge-unfiltered": Network(
        attachment=Attachment.UPLINK_BRIDGE, resolves=True, filtered_bridge=False
    ),
    "bond": Network(resolves=True, stack=("bond",)),
    "vlan-on-bond": Network(resolves=True, stack=("bond", "vlan")),
    "macvlan": Network(attachment=Attachment.MACVLAN, resolves=True),
    "ipvlan": Network(attachment=Attachment.IPVLAN, resolves=True),
}
"""The networks that the datapath tests cover."""


def ruleset(network: Network) -> str:
    """Return the node's NAT tables as nft text, or an empty string if there is no NAT."""
    return _masquerade(network) + (_services(network) if network.services else "")


def service_elements(network: Network, number: int) -> str:
    """Return the nft commands that add one pod's ClusterIP and NodePort."""
    lines = []
    for family in network.families:
        pod = PODS.host(number, family)
        service = SERVICES.host(number, family)
        for name, key in (("backends", service), ("nodeports", node_port(number))):
            lines.append(f"add element inet rig_services {name}{family} {{ {key} : {pod} }}\n")
    return "".join(lines)


def node_port(number: int) -> int:
    """Return a pod's NodePort."""
    return 30_000 + number


def _masquerade(network: Network) -> str:
    """Build the table that masquerades pod egress."""
    if not network.masquerade:
        return ""
    out = f"oifname {{ {UPLINK}, {SECOND_UPLINK} }} masquerade"
    rules = [f"{_ip(family)} saddr {PODS.prefix(family)} {out}" for family in network.families]
    if network.services:
        rules.append(f"ct mark {_NODE_PORT_MARK} masquerade")
    return _table("rig", "", {"nat": ("postrouting priority srcnat", rules)})


def _services(network: Network) -> str:
    """Build the table that DNATs ClusterIPs and NodePorts, as kube-proxy does."""
    maps = ""
    rules = []
    for family in network.families:
        ip = _ip(family)
        key = f"ipv{family}_addr"
        maps += f"    map backends{family} {{ type {key} : {key}; }}\n"
        maps += f"    map nodeports{family} {{ type inet_service : {key}; }}\n"
        outside = SERVICES.host(OUTSIDE, family)
        rules.append(f"{ip} daddr {outside} dnat {ip} to {WIRE.host(OUTSIDE, family)}")
        rules.append(f"dnat {ip} to {ip} daddr map @backends{family}")
        for protocol in ("tcp", "udp"):
            selector = f"{ip} daddr {WIRE.host(NODE, family)} {protocol} dport {_NODE_PORTS}"
            target = f"dnat {ip} to {protocol} dport map @nodeports{family}"
            rules.append(f"{selector} ct mark set {_NODE_PORT_MARK} {target}")
    chains = {"come_in": ("prerouting priority -100", rules), "go_out": ("output priority -100", rules)}
    return _table("rig_services", maps, chains)


def _table(name: str, maps: str, chains: dict[str, tuple[str, list[str]]]) -> str:
    text = "".join(
        f"    chain {chain} {{\n        type nat hook {hook};\n        "
        + "\n        ".join(rules)
        + "\n    }\n"
        for chain, (hook, rules) in chains.items()
    )
    return f"table inet {name} {{\n{maps}{text}}}\n"


def _ip(family: int) -> str:
    return "ip" if family == 4 else "ip6"

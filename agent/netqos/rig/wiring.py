"""Configure a rig's uplinks, bridges, routes and pod interfaces according to its `Network`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from netqos.rig import networks
from netqos.rig.devices import (
    NODE_MAC,
    WIRE_MAC,
    End,
    batch,
    build_hop,
    build_overlay,
    build_stack,
    create_veth,
    default_via,
    mac,
    permanent,
    up_with,
)
from netqos.rig.namespaces import Namespace
from netqos.rig.networks import (
    GATEWAY,
    NODE,
    OUTSIDE,
    SECOND_UPLINK,
    UPLINK,
    Attachment,
    Network,
    Subnet,
    first_addresses,
    pod_subnet,
    ruleset,
    service_elements,
)

BRIDGE = "cni0"
SECOND_BRIDGE = "br1"
UPLINK_BRIDGE = "br0"
_HOST_GATEWAY = ("169.254.1.1", "fe80::1")  # as in Calico, every pod uses the same gateway


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """The namespaces that exist before any pod. `remote` is the overlay's remote node; `hop` is the next-hop switch."""

    network: Network
    wire: Namespace
    node: Namespace
    remote: Namespace | None = None
    hop: Namespace | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PodSite:
    """A pod to connect, with its host number. `own_network` is set if it is not on the node's pod network."""

    site: Site
    pod: Namespace
    number: int
    own_network: Network | None = None

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses of the pod's primary interface."""
        return first_addresses(self.network, self.number)

    @property
    def network(self) -> Network:
        """The pod's network."""
        return self.own_network or self.site.network

    @property
    def near_mac(self) -> str:
        """The MAC address of the node's end of the veth pair."""
        return mac(0x10, self.number)

    @property
    def far_mac(self) -> str:
        """The MAC address of the pod's end of the veth pair."""
        return mac(0x20, self.number)


def build(site: Site) -> None:
    """Configure everything except the pods."""
    _build_uplink(site)
    if site.network.attachment is Attachment.BRIDGE:
        _build_bridge(site, BRIDGE, networks.PODS)
    if site.network.second:
        _build_second(site)
    if site.remote is not None:
        build_overlay(site.network, wire=site.wire, node=site.node, remote=site.remote)
    rules = ruleset(site.network)
    if rules:
        site.node.run(["nft", "-f", "-"], text=rules)


def attach(pod: PodSite) -> None:
    """Connect a pod to the node."""
    _ATTACH[pod.network.attachment](pod)
    if pod.network.second:
        _attach_second(pod)
    if pod.network.services:
        pod.site.node.run(["nft", "-f", "-"], text=service_elements(pod.network, pod.number))


def _build_uplink(site: Site) -> None:
    network = site.network
    wire = site.wire
    node = site.node
    near = End(node, UPLINK, NODE_MAC, queues=network.uplink_queues)
    far = End(wire, "wire0", WIRE_MAC)
    if site.hop is None:
        build_stack(network.stack, near, far)
    else:
        build_hop(site.hop, near, far)
    pod_subnets = [networks.PODS, *([networks.SECOND_PODS] if network.second else [])]
    batch(
        wire,
        [
            *_uplink_commands(site, "wire0", networks.WIRE, own=OUTSIDE),
            *(
                f"route add {subnet.prefix(family)} via {networks.WIRE.host(NODE, family)}"
                for subnet in pod_subnets
                for family in network.families
            ),
        ],
    )
    device = UPLINK
    if network.attachment is Attachment.UPLINK_BRIDGE:
        device = UPLINK_BRIDGE
        _make_bridge(site, device, NODE_MAC)
        batch(node, [f"link set {UPLINK} up", f"link set {UPLINK} master {device}"])
    gateways = [default_via(networks.WIRE.host(OUTSIDE, family)) for family in network.families]
    batch(node, [*_uplink_commands(site, device, networks.WIRE, own=NODE), *gateways])


def _uplink_commands(site: Site, device: str, subnet: Subnet, *, own: int) -> list[str]:
    """Return the commands for one end of an uplink. Neighbours are permanent, so it carries only test traffic."""
    families = site.network.families
    other, other_mac = (NODE, NODE_MAC) if own == OUTSIDE else (OUTSIDE, WIRE_MAC)
    return [
        *up_with(device, [subnet.with_length(own, family) for family in families]),
        *permanent(device, other_mac, [subnet.host(other, family) for family in families]),
    ]


def _build_bridge(site: Site, name: str, subnet: Subnet) -> None:
    _make_bridge(site, name, mac(0x30, len(name)))
    batch(site.node, up_with(name, [subnet.with_length(GATEWAY, family) for family in site.network.families]))


def _make_bridge(site: Site, name: str, address: str) -> None:
    kind = "type bridge stp_state 0 forward_delay 0 mcast_snooping 0"
    batch(site.node, [f"link add {name} address {address} mtu {site.network.mtu} {kind}"])
    with site.node.entered():
        _set_bridge_filter(is_on=site.network.filtered_bridge)


def _set_bridge_filter(*, is_on: bool) -> None:
    for family in ("ip", "ip6"):
        with contextlib.suppress(FileNotFoundError):  # br_netfilter is a module
            Path(f"/proc/sys/net/bridge/bridge-nf-call-{family}tables").write_text(
                f"{is_on:d}", encoding="ascii"
            )


def _build_second(site: Site) -> None:
    """Create the bridge for the pods' second interfaces and the external subnet that they reach."""
    subnet = networks.SECOND_WIRE
    families = site.network.families
    _build_bridge(site, SECOND_BRIDGE, networks.SECOND_PODS)
    if site.network.uplinks == 1:
        batch(site.wire, [f"addr add {subnet.host(OUTSIDE, family)} dev lo" for family in families])
        return
    create_veth(End(site.node, SECOND_UPLINK, NODE_MAC), End(site.wire, "wire1", WIRE_MAC))
    batch(site.node, _uplink_commands(site, SECOND_UPLINK, subnet, own=NODE))
    routes = [
        f"route replace {networks.SECOND_PODS.prefix(family)} via {subnet.host(NODE, family)}"
        for family in families
    ]
    batch(site.wire, [*_uplink_commands(site, "wire1", subnet, own=OUTSIDE), *routes])


def _attach_routed(pod: PodSite) -> None:
    create_veth(End(pod.site.node, pod.pod.link, pod.near_mac), End(pod.pod, "eth0", pod.far_mac))
    gateways = [_HOST_GATEWAY[family == 6] for family in pod.network.families]
    resolves = pod.network.resolves
    gateway_addresses = [gateway + "/64" for gateway in gateways if resolves and ":" in gateway]
    batch(
        pod.site.node,
        [
            *up_with(pod.pod.link, gateway_addresses),
            *([] if resolves else permanent(pod.pod.link, pod.far_mac, pod.addresses)),
            *(
                f"route add {address} dev {pod.pod.link}{'' if ':' in address else ' scope link'}"
                for address in pod.addresses
            ),
        ],
    )
    if resolves and 4 in pod.network.families:
        link = pod.pod.link
        pod.site.node.set_sysctls(
            {f"net/ipv4/conf/{link}/proxy_arp": 1, f"net/ipv4/neigh/{link}/proxy_delay": 0}
        )
    batch(
        pod.pod,
        [
            *up_with("eth0", pod.addresses),
            *([] if resolves else permanent("eth0", pod.near_mac, gateways)),
            *(f"route add {gateway} dev eth0 scope link" for gateway in gateways if ":" not in gateway),
            *(default_via(gateway, "eth0") for gateway in gateways),
        ],
    )


def _attach_bridged(pod: PodSite) -> None:
    is_on_wire = pod.network.attachment is Attachment.UPLINK_BRIDGE
    bridge, gateway = (UPLINK_BRIDGE, OUTSIDE) if is_on_wire else (BRIDGE, GATEWAY)
    link = pod.pod.link
    mtu = pod.network.mtu
    subnet = pod_subnet(pod.network)
    create_veth(End(pod.site.node, link, pod.near_mac), End(pod.pod, "eth0", pod.far_mac))
    batch(pod.site.node, [f"link set {link} mtu {mtu} up"])
    addresses = [f"{address}/{subnet.length(6 if ':' in address else 4)}" for address in pod.addresses]
    gateways = [default_via(subnet.host(gateway, family)) for family in pod.network.families]
    batch(pod.pod, [f"link set eth0 mtu {mtu}", *up_with("eth0", addresses), *gateways])
    # A first port without a carrier would take the bridge's away, and the kernel restores that up to a second late.
    batch(pod.site.node, [f"link set {link} master {bridge}"])


def _attach_subinterface(pod: PodSite) -> None:
    """Give the pod a macvlan or ipvlan subinterface of the uplink."""
    kind = {Attachment.MACVLAN: "macvlan mode bridge", Attachment.IPVLAN: "ipvlan mode l2"}
    command = f"link add link {UPLINK} name eth0 netns {pod.pod.name} type {kind[pod.network.attachment]}"
    batch(pod.site.node, [command])
    subnet = networks.WIRE
    families = pod.network.families
    gateways = [default_via(subnet.host(OUTSIDE, family)) for family in families]
    batch(
        pod.pod,
        [*up_with("eth0", [subnet.with_length(pod.number, family) for family in families]), *gateways],
    )


def _attach_second(pod: PodSite) -> None:
    link = f"{pod.pod.link}b"
    number = pod.number
    families = pod.network.families
    create_veth(End(pod.site.node, link, mac(0x11, number)), End(pod.pod, "net1", mac(0x21, number)))
    batch(pod.site.node, [f"link set {link} master {SECOND_BRIDGE}", f"link set {link} up"])
    subnet = networks.SECOND_PODS
    external = networks.SECOND_WIRE
    routes = [
        f"route add {external.prefix(family)} via {subnet.host(GATEWAY, family)}" for family in families
    ]
    batch(pod.pod, [*up_with("net1", [subnet.with_length(number, family) for family in families]), *routes])


_ATTACH: Mapping[Attachment, Callable[[PodSite], None]] = {
    Attachment.ROUTED: _attach_routed,
    Attachment.BRIDGE: _attach_bridged,
    Attachment.UPLINK_BRIDGE: _attach_bridged,
    Attachment.MACVLAN: _attach_subinterface,
    Attachment.IPVLAN: _attach_subinterface,
}

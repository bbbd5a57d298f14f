"""Create a rig's network devices with `ip -batch`: veth pairs, the next hop, the overlay, bonds and VLANs.

The next hop is a switch that can be made the path's bottleneck:

    up0 (node) -- near [hop] far -- wire0

A tbf qdisc on `far` shapes the node's egress, and one on `near` its ingress. tbf counts bytes as HTB does (Ethernet
header, every GSO segment), so the rates are comparable.

A lower device is named after its upper device plus one letter: `up0a` carries the VLAN `up0`, and if `up0a` is a
bond, its members are `up0aa` and `up0ab`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from netqos.model.levels import Direction
from netqos.rig import networks
from netqos.rig.namespaces import Namespace, NamespaceHandle
from netqos.rig.networks import NODE, OUTSIDE, REMOTE_POD, UPLINK, Network, Subnet
from netqos.rig.processes import run_tool

WIRE_MAC = "02:00:00:00:00:01"
NODE_MAC = "02:00:00:00:00:02"

NEAR = "near"
FAR = "far"
BURST_BYTES = 70_000
"""Large enough for a whole GSO packet, so that tbf does not segment it."""
TUNNEL = "flannel.1"
_REMOTE_MAC = "02:00:00:00:00:03"
_REMOTE_GATEWAY_MAC = "02:00:00:00:00:04"
_LOWER_SUFFIXES = {"bond": "ab", "vlan": "a"}
_STACK_COMMANDS = {
    "bond": (
        "link add {device} address {mac} type bond mode balance-xor xmit_hash_policy layer3+4 miimon 50",
        "link set {device}a master {device}",
        "link set {device}b master {device}",
    ),
    "vlan": ("link set {device}a up", "link add link {device}a name {device} address {mac} type vlan id 20"),
}


class End(NamedTuple):
    """One end of a veth pair. Only the end that is created first can have several TX `queues`."""

    namespace: Namespace
    device: str
    mac: str
    queues: int = 1


def create_veth(end: End, other: End) -> None:
    """Create a veth pair between two namespaces, with both ends down."""
    argv = ["ip", "-n", end.namespace.name, "link", "add", end.device, "address", end.mac]
    if end.queues > 1:
        argv += ["numtxqueues", str(end.queues)]
    argv += [
        "type",
        "veth",
        "peer",
        "name",
        other.device,
        "address",
        other.mac,
        "netns",
        other.namespace.name,
    ]
    run_tool(argv)


def batch(namespace: Namespace, lines: Sequence[str]) -> None:
    """Run `ip` commands in one process. The first failure stops it, and the error names that line."""
    run_tool(["ip", "-n", namespace.name, "-batch", "-"], text="\n".join(lines) + "\n")


def bridge_batch(namespace: Namespace, lines: Sequence[str]) -> None:
    """Run `bridge` commands in one process."""
    run_tool(["bridge", "-n", namespace.name, "-batch", "-"], text="\n".join(lines) + "\n")


def up_with(device: str, addresses: Iterable[str]) -> list[str]:
    """Return `ip` commands that bring a device up and add CIDR addresses, without duplicate address detection."""
    lines = [f"link set {device} up"]
    return lines + [
        f"addr add {address} dev {device}{' nodad' if ':' in address else ''}" for address in addresses
    ]


def permanent(device: str, mac: str, addresses: Iterable[str]) -> list[str]:
    """Return `ip` commands that add permanent neighbour entries."""
    return [f"neigh replace {address} lladdr {mac} dev {device} nud permanent" for address in addresses]


def default_via(gateway: str, device: str = "") -> str:
    """Return the `ip` command that adds a default route for the gateway's address family."""
    where = f" dev {device}" if device else ""
    return f"route add {'::/0' if ':' in gateway else 'default'} via {gateway}{where}"


def mac(kind: int, number: int) -> str:
    """Return a locally administered MAC address. `kind` distinguishes the ends of a pod's veth pairs."""
    return f"02:00:00:{kind:02x}:{number >> 8:02x}:{number & 255:02x}"


def build_hop(hop: Namespace, near: End, far: End) -> None:
    """Connect two ends through an unshaped switch."""
    # The bridge comes first, so that no port has its peer's ifindex. The kernel can otherwise announce the port's
    # carrier a second late, and the bridge drops its frames until then (linkwatch_urgent_event in link_watch.c).
    batch(hop, ["link add sw type bridge stp_state 0 forward_delay 0 mcast_snooping 0", "link set sw up"])
    create_veth(near, End(hop, NEAR, "02:00:00:00:00:05"))
    create_veth(End(hop, FAR, "02:00:00:00:00:06"), far)
    batch(hop, [f"link set {port} up master sw" for port in (NEAR, FAR)])


def set_bottleneck(hop: Namespace, direction: Direction, rate_bps: int, *, latency_ms: int = 20) -> None:
    """Shape one of the node's directions at the hop to `rate_bps`, with a queue of `latency_ms`."""
    set_tbf(hop, _port(direction), rate_bps, options=f"latency {latency_ms}ms")


def set_tbf(
    namespace: NamespaceHandle,
    device: str,
    rate_bps: int,
    *,
    burst_bytes: int = BURST_BYTES,
    options: str = "latency 20ms",
    handle: str = "none",
) -> None:
    """Give a device a line rate. `options` are those of tc-tbf(8), and must include `latency` or `limit`."""
    tbf = f"tbf rate {rate_bps}bit burst {burst_bytes} {options}"
    namespace.run(f"tc qdisc replace dev {device} root handle {handle} {tbf}".split())


def clear_bottleneck(hop: Namespace, direction: Direction) -> None:
    """Remove the hop's shaping in one direction."""
    hop.run(["tc", "qdisc", "del", "dev", _port(direction), "root"], check=False)


def dropped(hop: Namespace, direction: Direction) -> int:
    """Return the number of packets that the hop's qdisc has dropped."""
    argv = hop.run(["tc", "-s", "qdisc", "show", "dev", _port(direction)]).stdout.replace(",", "").split()
    return int(argv[argv.index("(dropped") + 1])


def _port(direction: Direction) -> str:
    return FAR if direction is Direction.TX else NEAR


@dataclass(frozen=True, slots=True, kw_only=True)
class _TunnelEnd:
    """One node of the overlay. `gateways` holds, by family, the next hops that the other node routes through."""

    namespace: Namespace
    underlay: str
    mac: str
    pods: Subnet
    gateways: Mapping[int, str]


def connect_remote(network: Network, *, wire: Namespace, remote: Namespace) -> None:
    """Connect a host whose router is the wire."""
    families = network.families
    subnet = networks.REMOTE_WIRE
    create_veth(End(remote, UPLINK, _REMOTE_MAC), End(wire, "wire2", _REMOTE_GATEWAY_MAC))
    batch(wire, up_with("wire2", [subnet.with_length(OUTSIDE, family) for family in families]))
    gateways = [default_via(subnet.host(OUTSIDE, family)) for family in families]
    batch(remote, [*up_with(UPLINK, [subnet.with_length(NODE, family) for family in families]), *gateways])


def build_overlay(network: Network, *, wire: Namespace, node: Namespace, remote: Namespace) -> None:
    """Connect the remote node and a flannel-style VXLAN tunnel. The remote pod's addresses are on its loopback."""
    families = network.families
    subnet = networks.REMOTE_WIRE
    connect_remote(network, wire=wire, remote=remote)
    near = _TunnelEnd(
        namespace=node,
        underlay=networks.WIRE.host(NODE, families[0]),
        mac="02:00:00:00:01:02",
        pods=networks.PODS,
        gateways={4: "10.88.0.0", 6: "fe80::88"},
    )
    far = _TunnelEnd(
        namespace=remote,
        underlay=subnet.host(NODE, families[0]),
        mac="02:00:00:00:01:03",
        pods=networks.REMOTE_PODS,
        gateways={4: "10.89.0.0", 6: "fe80::89"},
    )
    _build_end(network, near, far)
    _build_end(network, far, near)
    batch(remote, [f"addr add {networks.REMOTE_PODS.host(REMOTE_POD, family)} dev lo" for family in families])


def _build_end(network: Network, local: _TunnelEnd, other: _TunnelEnd) -> None:
    kind = f"type vxlan id 1 dev {UPLINK} local {local.underlay} dstport 8472 nolearning"
    remote_routes = [(other.pods.prefix(family), other.gateways[family]) for family in network.families]
    batch(
        local.namespace,
        [
            f"link add {TUNNEL} address {local.mac} mtu {network.mtu} {kind}",
            *up_with(TUNNEL, [local.gateways[family] for family in network.families]),
            *permanent(TUNNEL, other.mac, [gateway for _prefix, gateway in remote_routes]),
            *(f"route add {prefix} via {gateway} dev {TUNNEL} onlink" for prefix, gateway in remote_routes),
        ],
    )
    bridge_batch(local.namespace, [f"fdb append {other.mac} dev {TUNNEL} dst {other.underlay}"])


def build_stack(kinds: Sequence[str], near: End, far: End) -> None:
    """Connect two ends through stacked devices, left down. `kinds` lists the lowest first; empty means plain veth."""
    if not kinds:
        create_veth(near, far)
        return
    *below, kind = kinds
    for letter in _LOWER_SUFFIXES[kind]:
        build_stack(
            below, near._replace(device=near.device + letter), far._replace(device=far.device + letter)
        )
    for end in (near, far):
        batch(end.namespace, [line.format(device=end.device, mac=end.mac) for line in _STACK_COMMANDS[kind]])

"""A second node behind the wire, and the VXLAN tunnel between the two (flannel's way).

Veth pairs, addresses and neighbours between namespaces, as lines for `ip -batch`.

What is between the uplink and the wire: a switch whose queues can be the true bottleneck of the path.

    up0 (node) -- near [hop] far -- wire0

What leaves the node is held by a queue at `far`, what comes to it by one at `near`; each counts as HTB does (Ethernet
header, every segment of a GSO packet), so that rates compare.

A link that stands on others, alike at both of its ends: a bond of two cables, a VLAN, a VLAN on a bond.

What a device stands on has its name and one more letter: `up0a` carries the VLAN `up0`, and `up0aa` and `up0ab` are the
members where that is a bond.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from netqos.model.levels import Direction
from netqos.rig import networks
from netqos.rig.namespaces import Namespace
from netqos.rig.networks import NODE, OUTSIDE, REMOTE_POD, UPLINK, Network, Subnet
from netqos.rig.processes import run_tool

WIRE_MAC, NODE_MAC = "02:00:00:00:00:01", "02:00:00:00:00:02"


class End(NamedTuple):
    """One end of a veth pair."""

    namespace: Namespace
    device: str
    mac: str


def cable(one: End, other: End) -> None:
    """A veth pair between two namespaces, both ends still down."""
    words = ["ip", "-n", one.namespace.name, "link", "add", one.device, "address", one.mac, "type", "veth"]
    words += ["peer", "name", other.device, "address", other.mac, "netns", other.namespace.name]
    run_tool(words)


def batch(namespace: Namespace, lines: Sequence[str]) -> None:
    """Run lines of `ip` in one process; the first that fails stops it, with its number in the message."""
    run_tool(["ip", "-n", namespace.name, "-batch", "-"], text="\n".join(lines) + "\n")


def bridge_batch(namespace: Namespace, lines: Sequence[str]) -> None:
    """Run lines of `bridge` in one process."""
    run_tool(["bridge", "-n", namespace.name, "-batch", "-"], text="\n".join(lines) + "\n")


def up_with(device: str, addresses: Iterable[str]) -> list[str]:
    """A device that is up and has addresses, given with their prefix lengths; without duplicate detection."""
    lines = [f"link set {device} up"]
    return lines + [f"addr add {one} dev {device}{' nodad' if ':' in one else ''}" for one in addresses]


def permanent(device: str, mac: str, addresses: Iterable[str]) -> list[str]:
    """Neighbours that nobody has to ask for."""
    return [f"neigh replace {one} lladdr {mac} dev {device} nud permanent" for one in addresses]


def default_via(gateway: str, device: str = "") -> str:
    """A default route of the gateway's family."""
    where = f" dev {device}" if device else ""
    return f"route add {'::/0' if ':' in gateway else 'default'} via {gateway}{where}"


def mac(kind: int, number: int) -> str:
    """A MAC of our own; `kind` tells the ends of a pod's cables apart."""
    return f"02:00:00:{kind:02x}:{number >> 8:02x}:{number & 255:02x}"


NEAR, FAR = "near", "far"
BURST_BYTES = 70_000
"""A whole GSO packet, so that tbf takes none apart."""


def build_hop(hop: Namespace, near: End, far: End) -> None:
    """Connect two ends through the switch, which lets everything pass."""
    cable(near, End(hop, NEAR, "02:00:00:00:00:05"))
    cable(End(hop, FAR, "02:00:00:00:00:06"), far)
    lines = ["link add sw type bridge stp_state 0 forward_delay 0 mcast_snooping 0", "link set sw up"]
    lines += [f"link set {port} up master sw" for port in (NEAR, FAR)]
    batch(hop, lines)


def narrow(hop: Namespace, direction: Direction, rate_bps: int, *, latency_ms: int = 20) -> None:
    """Let this much pass in the node's direction from now on, with a queue of so many milliseconds."""
    rate = f"rate {rate_bps}bit burst {BURST_BYTES} latency {latency_ms}ms"
    hop.run(["tc", "qdisc", "replace", "dev", _port(direction), "root", "tbf", *rate.split()])


def widen(hop: Namespace, direction: Direction) -> None:
    """Let everything pass again."""
    hop.run(["tc", "qdisc", "del", "dev", _port(direction), "root"], check=False)


def dropped(hop: Namespace, direction: Direction) -> int:
    """Packets that the queue has dropped since it was made."""
    words = hop.run(["tc", "-s", "qdisc", "show", "dev", _port(direction)]).stdout.replace(",", "").split()
    return int(words[words.index("(dropped") + 1])


def _port(direction: Direction) -> str:
    return FAR if direction is Direction.TX else NEAR


TUNNEL = "flannel.1"
_REMOTE_MAC, _REMOTE_GATEWAY_MAC = "02:00:00:00:00:03", "02:00:00:00:00:04"


@dataclass(frozen=True, slots=True, kw_only=True)
class _TunnelEnd:
    """One node of the overlay; `gateways` is what the other node's routes name, by family."""

    namespace: Namespace
    underlay: str
    mac: str
    pods: Subnet
    gateways: Mapping[int, str]


def build_overlay(network: Network, *, wire: Namespace, node: Namespace, remote: Namespace) -> None:
    """Connect the second node and the tunnel; its pods' addresses are on the second node itself."""
    families, subnet = network.families, networks.REMOTE_WIRE
    cable(End(remote, UPLINK, _REMOTE_MAC), End(wire, "wire2", _REMOTE_GATEWAY_MAC))
    batch(wire, up_with("wire2", [subnet.with_length(OUTSIDE, family) for family in families]))
    gateways = [default_via(subnet.host(OUTSIDE, family)) for family in families]
    batch(remote, [*up_with(UPLINK, [subnet.with_length(NODE, family) for family in families]), *gateways])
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


def _build_end(network: Network, own: _TunnelEnd, other: _TunnelEnd) -> None:
    kind = f"type vxlan id 1 dev {UPLINK} local {own.underlay} dstport 8472 nolearning"
    beyond = [(other.pods.prefix(family), other.gateways[family]) for family in network.families]
    batch(
        own.namespace,
        [
            f"link add {TUNNEL} address {own.mac} mtu {network.mtu} {kind}",
            *up_with(TUNNEL, [own.gateways[family] for family in network.families]),
            *permanent(TUNNEL, other.mac, [gateway for _prefix, gateway in beyond]),
            *(f"route add {prefix} via {gateway} dev {TUNNEL} onlink" for prefix, gateway in beyond),
        ],
    )
    bridge_batch(own.namespace, [f"fdb append {other.mac} dev {TUNNEL} dst {other.underlay}"])


_LETTERS = {"bond": "ab", "vlan": "a"}
_LINES = {
    "bond": (
        "link add {device} address {mac} type bond mode balance-xor xmit_hash_policy layer3+4 miimon 50",
        "link set {device}a master {device}",
        "link set {device}b master {device}",
    ),
    "vlan": ("link set {device}a up", "link add link {device}a name {device} address {mac} type vlan id 20"),
}


def build_stack(kinds: Sequence[str], near: End, far: End) -> None:
    """Connect two ends, which are still down then; `kinds` from the lowest on, none for a plain cable."""
    if not kinds:
        cable(near, far)
        return
    *below, kind = kinds
    for letter in _LETTERS[kind]:
        build_stack(
            below, near._replace(device=near.device + letter), far._replace(device=far.device + letter)
        )
    for end in (near, far):
        batch(end.namespace, [line.format(device=end.device, mac=end.mac) for line in _LINES[kind]])

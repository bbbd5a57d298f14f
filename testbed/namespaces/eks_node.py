"""Rigs wired as the Amazon VPC CNI wires a node, and checks of one pod's limits on them."""

from __future__ import annotations

import socket

from netqos.model.levels import Level
from netqos.rig.daemon import workload
from netqos.rig.devices import NODE_MAC, WIRE_MAC, End, batch, create_veth, permanent, up_with
from netqos.rig.meter import Meter, Source, udp_framing
from netqos.rig.networks import NODE, OUTSIDE, SECOND_WIRE
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, UdpFlood
from testbed.rates import about, assert_rates, at_least

M = 1_000_000
EGRESS_BPS = 4 * M
INGRESS_BPS = 6 * M
FLOOD_BPS = 30 * M
PORT = 5300


def config(rig, uplinks):
    limits = {"egress": f"{EGRESS_BPS // M}M", "ingress": f"{INGRESS_BPS // M}M"}
    return {
        "node": {"bandwidth": {"tx": "200M", "rx": "200M"}, "uplinks": uplinks},
        "policy": {"enable": True},
        "workloads": [workload(rig, name, Level.L1, limits=limits) for name in rig.pods],
    }


def add_second_nic(rig):
    create_veth(End(rig.node, "up1", NODE_MAC), End(rig.wire, "wire1", WIRE_MAC))
    ends = ((rig.node, "up1", NODE, OUTSIDE, WIRE_MAC), (rig.wire, "wire1", OUTSIDE, NODE, NODE_MAC))
    for namespace, device, own, other, other_mac in ends:
        addresses = [SECOND_WIRE.with_length(own, family) for family in (4, 6)]
        neighbours = [SECOND_WIRE.host(other, family) for family in (4, 6)]
        batch(namespace, [*up_with(device, addresses), *permanent(device, other_mac, neighbours)])


def route_over_second_nic(rig, pod):
    address = rig.pod(pod).address
    batch(rig.wire, [f"route add {address} via {SECOND_WIRE.host(NODE, 4)}"])
    batch(
        rig.node,
        [
            f"route add default via {SECOND_WIRE.host(OUTSIDE, 4)} dev up1 table 2",
            f"rule add pref 512 to {address} lookup main",
            f"rule add pref 1536 from {address} lookup 2",
        ],
    )


def enforced(explained):
    """Return the (what, direction) pairs that `explain` shows as enforced."""
    return {
        (enforcement["what"], enforcement["direction"])
        for enforcement in explained["enforcement"]
        if enforcement["enforced"]
    }


def backend_codes(status):
    return {finding["code"] for backend in status["backends"].values() for finding in backend["findings"]}


def explain_until(daemon, pod, accept):
    return daemon.client.wait_until(f"/v1/explain/workload:{pod}", accept)


def _assert_flood(sender, receiver, target, seen_source, *, bounds):
    """Flood `target` with IPv4 UDP, and assert the rate that arrives from `seen_source`."""
    with receiver.entered():
        sink = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    flood = UdpFlood(sender, (target, PORT), Datagrams(rate_bps=FLOOD_BPS, segments=1))
    sources = {"flood": Source(address=seen_source, framing=udp_framing(UDP_PAYLOAD))}
    with sink, Meter(receiver, sources) as meter:
        sink.bind(("", PORT))
        flood.start()
        try:
            assert_rates(meter, {"flood": bounds})
        finally:
            flood.stop()


def assert_limited(path, limit_bps):
    """`path` holds the sender, the receiver, the target address and the source address that the receiver sees."""
    _assert_flood(*path, bounds=about(limit_bps))


def assert_not_limited(path, limit_bps):
    _assert_flood(*path, bounds=at_least(1.5 * limit_bps))

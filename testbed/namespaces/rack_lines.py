"""The lines of a data centre: fast, with a short round trip, and with a small queue or none. They need netem.

The bucket holds one GSO packet. That of `hop_line` holds 1 ms more, which would hide bursts of several round trips.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from netqos.model.quantities import format_bandwidth
from netqos.rig import devices
from netqos.rig.node import Rig
from testbed.namespaces.hop_line import set_path_mtu

_G = 1_000_000_000
_PACKET_BYTES = 72 << 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Line:
    """A line whose FIFO holds `buffer_bytes` in each direction, or whose policer has a bucket of that size.

    With `has_fq_codel`, egress has that qdisc instead, which stands for the node's own NIC.
    The peers together send `peers_factor` times as fast as the line, so their bursts meet in its queue.
    """

    kind: str
    rate_bps: int
    round_trip_us: int
    buffer_bytes: int
    has_fq_codel: bool = False
    is_policed: bool = False
    peers_factor: float = 4
    mtu: int = 1500

    def __str__(self) -> str:
        return f"{self.kind} {format_bandwidth(self.rate_bps)}"


RACK = Line(kind="rack", rate_bps=10 * _G, round_trip_us=100, buffer_bytes=2_000_000, has_fq_codel=True)
RACK_1G = replace(RACK, rate_bps=_G, round_trip_us=200, buffer_bytes=700_000)
RACK_25G = replace(RACK, rate_bps=25 * _G, buffer_bytes=4_000_000)
CLOUD = Line(kind="cloud", rate_bps=10 * _G, round_trip_us=300, buffer_bytes=6_000_000)
ZONE = Line(kind="zone", rate_bps=5 * _G, round_trip_us=1200, buffer_bytes=3_000_000, mtu=9001)
POLICED = Line(kind="policed", rate_bps=_G, round_trip_us=300, buffer_bytes=1_000_000, is_policed=True)


def add_rack_line(rig: Rig, line: Line) -> None:
    """Turn the rig's hop into the line. It drops whole GSO packets, and lasts as long as the rig."""
    assert rig.hop is not None
    if line.mtu != rig.network.mtu:
        set_path_mtu(rig, line.mtu)
    for port in (devices.NEAR, devices.FAR):
        if line.is_policed:
            police = f"police rate {line.rate_bps}bit burst {line.buffer_bytes} mtu {_PACKET_BYTES} drop"
            rig.hop.run(f"tc qdisc add dev {port} clsact".split())
            rig.hop.run(f"tc filter add dev {port} egress matchall action {police}".split())
        else:
            queue = f"limit {line.buffer_bytes}"
            devices.set_tbf(
                rig.hop, port, line.rate_bps, burst_bytes=_PACKET_BYTES, options=queue, handle="1:"
            )
    if line.has_fq_codel:
        rig.hop.run(f"tc qdisc add dev {devices.FAR} parent 1:1 fq_codel".split())
    rig.wire.run(f"tc qdisc add dev wire0 root {_netem(line)}".split())


def set_distances(rig: Rig, line: Line, delays_ms: Mapping[str, int]) -> None:
    """Lengthen the round trips of some pods. A later call must name the same pods, and loses no packet."""
    commands = [
        f"qdisc replace dev wire0 root handle 1: prio bands {len(delays_ms) + 1} priomap{' 0' * 16}",
        f"qdisc replace dev wire0 parent 1:1 handle 11: {_netem(line)}",
    ]
    for band, (name, delay_ms) in enumerate(delays_ms.items(), start=2):
        match = f"protocol ip prio {band} u32 match ip dst {rig.pod(name).address}/32"
        commands.append(f"qdisc replace dev wire0 parent 1:{band} handle 1{band}: {_netem(line, delay_ms)}")
        commands.append(f"filter add dev wire0 parent 1: {match} flowid 1:{band}")
    rig.wire.run(["tc", "-batch", "-"], text="\n".join(commands) + "\n")


def set_path(rig: Rig, *ports: int, to_server: str = "", from_server: str = "") -> None:
    """Give the connections to some of the peer's ports a path of their own, with these options of netem.

    A delay belongs on the way to the server, so that the server's bursts reach the line as they were sent.
    Loss and jitter belong on the way from it. Each lasts as long as the rig.
    """
    commands = ["qdisc add dev wire0 clsact"]
    for hook, end, options in (("ingress", "dport", to_server), ("egress", "sport", from_server)):
        if options:
            rig.wire.run(["ip", "link", "add", hook, "up", "txqueuelen", "30000", "type", "ifb"])
            # With a rate, netem keeps the order of the packets.
            commands.append(f"qdisc add dev {hook} root netem {options} rate 1000gbit limit 100000")
            for port in ports:
                match = f"protocol ip u32 match ip {end} {port} 0xffff"
                commands.append(
                    f"filter add dev wire0 {hook} {match} action mirred egress redirect dev {hook}"
                )
    rig.wire.run(["tc", "-batch", "-"], text="\n".join(commands) + "\n")


def _netem(line: Line, delay_ms: int = 0) -> str:
    delay_us = line.round_trip_us + 1000 * delay_ms
    return f"netem delay {delay_us}us rate {round(line.peers_factor * line.rate_bps)}bit limit 100000"

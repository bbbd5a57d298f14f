"""Baselines without the agent: a static HTB tree, CAKE, and a single FIFO.

The static tree has the shape and leaf parameters of netqos's datapath (one leaf per workload, byte-limited queues),
but its ceilings never change.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence

from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel
from netqos.rig.devices import set_tbf
from netqos.rig.node import Rig

_MTU = 1514
_GSO = 65536
_CLASS = {Level.L0: 0x10, Level.L1: 0x11, Level.L2: 0x12}
_HOST = 0x20
_UNKNOWN = 0x21
_CONTROL = 0x22
_LOCAL = 0x23
_FIRST_POD = 0x1000
_IFB = "static-ifb"
_DEVICE_PLACEHOLDER = "DEVICE"
_UNLIMITED_BPS = 100_000_000_000


def install_static(
    rig: Rig,
    levels: Mapping[str, Level],
    *,
    total_bps: int,
    bands: PerLevel[Band],
    direction: Direction = Direction.TX,
) -> None:
    """Build the HTB tree and nft table for one direction on the node."""
    device = direct_device(rig, direction)
    is_egress = direction is Direction.TX
    default = f"{_UNKNOWN:x}" if is_egress else f"{_LOCAL:x}"
    lines = _levels(default, total_bps, bands)
    m0 = bands.l0.guarantee_bps
    if is_egress:
        lines += _leaf(Level.L0, _HOST, bands.l0, rate=max(m0 // 50, 2_000_000), quantum=60_000)
        lines += _leaf(Level.L0, _CONTROL, bands.l0, rate=1_000_000)
    else:
        lines.append(_class("1:", _LOCAL, _UNLIMITED_BPS, _UNLIMITED_BPS, burst=inner_burst(_UNLIMITED_BPS)))
    lines += _leaf(Level.L1, _UNKNOWN, bands.l1, rate=_leaf_rate(Level.L1, bands.l1))
    for number, (_, level) in enumerate(levels.items()):
        lines += _leaf(level, _FIRST_POD + number, bands[level], rate=_leaf_rate(level, bands[level]))
    _batch(rig, device, lines)
    classify(rig, {name: static_class(number) for number, name in enumerate(levels)}, direction=direction)


def install_on_uplink(
    rig: Rig,
    leaves: Mapping[str, tuple[Level, int | None]],
    *,
    total_bps: int,
    bands: PerLevel[Band],
    direction: Direction,
) -> None:
    """Build the HTB tree for all of the uplink's packets in one direction, classified by u32.

    `leaves` holds the level and the limit of each IPv4 address. All other traffic shares one leaf in L1.
    """
    is_egress = direction is Direction.TX
    device = rig.uplink if is_egress else _add_ifb(rig, [rig.uplink], hook="ingress")
    lines = _levels(f"{_UNKNOWN:x}", total_bps, bands)
    lines += _leaf(Level.L1, _UNKNOWN, bands.l1, rate=_leaf_rate(Level.L1, bands.l1))
    for number, (address, (level, limit_bps)) in enumerate(leaves.items()):
        band = bands[level]
        if limit_bps is not None:
            band = Band(guarantee_bps=min(band.guarantee_bps, limit_bps), ceiling_bps=limit_bps)
        lines += _leaf(level, _FIRST_POD + number, band, rate=_leaf_rate(level, band))
        match = f"match ip {'src' if is_egress else 'dst'} {address}/32"
        lines.append(
            f"filter add dev {device} parent 1: protocol ip prio 1 u32 {match} flowid {static_class(number)}"
        )
    _batch(rig, device, lines)


def _levels(default: str, total_bps: int, bands: PerLevel[Band]) -> list[str]:
    lines = [
        f"qdisc add dev {_DEVICE_PLACEHOLDER} root handle 1: htb default {default}",
        _class("1:", 1, total_bps, total_bps, burst=inner_burst(total_bps)),
    ]
    for level in Level:
        band = bands[level]
        rate = max(band.guarantee_bps, 8000)
        ceiling = band.ceiling_bps
        lines.append(_class("1:1", _CLASS[level], rate, ceiling, burst=inner_burst(ceiling)))
    return lines


def install_plain(rig: Rig, *, total_bps: int, direction: Direction = Direction.TX) -> None:
    """Build the same bottleneck with one shared FIFO, as on a node without QoS."""
    device = direct_device(rig, direction)
    lines = [
        f"qdisc add dev {device} root handle 1: htb default 1",
        _class("1:", 1, total_bps, total_bps, burst=inner_burst(total_bps)),
        f"qdisc add dev {device} parent 1:1 handle 2: pfifo limit 1000",
    ]
    _batch(rig, device, lines)


def install_cake(rig: Rig, *, total_bps: int, options: str = "", bulk_pods: Sequence[str] = ()) -> None:
    """Shape both directions of the uplink with CAKE. It shares each tin equally among the pods.

    Filters put `bulk_pods` into the Bulk tin, which yields to the others.
    """
    cake = (
        f"root handle 1: cake bandwidth {total_bps}bit {'diffserv3' if bulk_pods else 'besteffort'} {options}"
    )
    ifb = _add_ifb(rig, [rig.uplink], hook="ingress")
    commands = [
        f"qdisc add dev {rig.uplink} {cake} dual-srchost",
        f"qdisc add dev {ifb} {cake} dual-dsthost ingress",
    ]
    for name in bulk_pods:
        for device, side in ((rig.uplink, "src"), (ifb, "dst")):
            match = f"protocol ip prio 1 u32 match ip {side} {rig.pod(name).address}/32"
            commands.append(f"filter add dev {device} parent 1: {match} action skbedit priority 1:1")
    batch(rig, commands)


def install_stock(rig: Rig, *, line_bps: int) -> None:
    """Model a node without netqos: its NIC is the bottleneck for egress, and has fq_codel."""
    set_tbf(rig.node, rig.uplink, line_bps, burst_bytes=line_bps // 8000, handle="1:")
    batch(rig, [f"qdisc add dev {rig.uplink} parent 1:1 fq_codel"])


def install_tbf(rig: Rig, device: str, *, rate_bps: int) -> None:
    """Limit what a device of the node sends, with the bandwidth plugin's latency and a burst of one GSO packet."""
    batch(rig, [f"qdisc add dev {device} root tbf rate {rate_bps}bit burst 70000 latency 25ms"])


def direct_device(rig: Rig, direction: Direction) -> str:
    """Return the device that shapes a direction: the uplink, or a new IFB to which all pod devices redirect."""
    if direction is Direction.TX:
        return rig.uplink
    links = {link["ifname"] for link in json.loads(rig.node.run(["ip", "-json", "link"]).stdout)}
    veths = [pod.link for pod in rig.pods.values() if pod.link in links]  # a macvlan pod has none
    return _add_ifb(rig, veths, hook="egress")


def _add_ifb(rig: Rig, sources: Sequence[str], *, hook: str) -> str:
    rig.node.run(["ip", "link", "add", _IFB, "type", "ifb"])
    rig.node.run(["ip", "link", "set", _IFB, "txqueuelen", "1000", "up"])
    redirect = f"u32 match u32 0 0 action mirred egress redirect dev {_IFB}"
    lines = []
    for device in sources:
        lines += [
            f"qdisc add dev {device} clsact",
            f"filter add dev {device} {hook} protocol all prio 1 {redirect}",
        ]
    batch(rig, lines)
    return _IFB


def batch(rig: Rig, lines: Sequence[str]) -> None:
    """Run tc commands on the node in one process."""
    rig.node.run(["tc", "-batch", "-"], text="\n".join(lines) + "\n")


def _batch(rig: Rig, device: str, lines: Sequence[str]) -> None:
    batch(rig, [line.replace(_DEVICE_PLACEHOLDER, device) for line in lines])


def static_class(number: int) -> str:
    """Return the classid of the pod at index `number` of `levels`."""
    return f"1:{_FIRST_POD + number:x}"


def inner_burst(bps: int) -> int:
    """Return 1 ms of the rate in bytes, at least two packets. A smaller burst loses rate to late timers."""
    return max(2 * _MTU, min(bps // 8 // 1000, 1 << 20))


def _leaf_rate(level: Level, band: Band) -> int:
    if level is Level.L0:
        return min(max(band.guarantee_bps // 1024, 64_000), 5_000_000)
    return max(8_000, band.guarantee_bps // 8192)


def _leaf(level: Level, minor: int, band: Band, *, rate: int, quantum: int = 15_000) -> list[str]:
    burst = 16_384 if level is Level.L0 else 2 * _MTU
    command = _class(f"1:{_CLASS[level]:x}", minor, rate, band.ceiling_bps, burst=burst)
    return [
        f"{command} prio {level.value} quantum {quantum}",
        f"qdisc add dev {_DEVICE_PLACEHOLDER} parent 1:{minor:x} handle {minor:x}: bfifo limit {queue_bytes(band)}",
    ]


def queue_bytes(band: Band) -> int:
    """Return 20 ms of a level's guarantee in bytes; from 50 Mbit/s, at least two GSO packets."""
    share = max(band.guarantee_bps, 1_000_000)
    min_bytes = 2 * _GSO if share >= 50_000_000 else 16_384
    return max(share // 50 // 8, min_bytes)


def _class(parent: str, minor: int, rate: int, ceiling: int, *, burst: int) -> str:
    cburst = max(2 * _MTU, min(ceiling // 8 // 200, _GSO))
    return (
        f"class add dev {_DEVICE_PLACEHOLDER} parent {parent} classid 1:{minor:x} htb "
        f"rate {rate}bit ceil {ceiling}bit burst {burst} cburst {cburst}"
    )


def classify(rig: Rig, classes: Mapping[str, str], *, direction: Direction) -> None:
    """Map each pod's packets in one direction to its class."""
    rig.node.run(["nft", "-f", "-"], text=_ruleset(rig, classes, direction))


def _ruleset(rig: Rig, classes: Mapping[str, str], direction: Direction) -> str:
    def elements(family: int) -> str:
        addresses = [
            (pod.address if family == 4 else pod.address6, leaf)
            for pod, leaf in ((rig.pod(name), leaf) for name, leaf in classes.items())
        ]
        return ", ".join(f"{address} : {leaf}" for address, leaf in addresses)

    is_egress = direction is Direction.TX
    side, others = ("saddr", "!=") if is_egress else ("daddr", "==")
    host = f"fib saddr type local meta priority set 1:{_HOST:x}" if is_egress else ""
    return f"""
table inet static_{direction.value} {{
    map pods4 {{ type ipv4_addr : classid; elements = {{ {elements(4)} }}; }}
    map pods6 {{ type ipv6_addr : classid; elements = {{ {elements(6)} }}; }}
    chain post {{
        type filter hook postrouting priority mangle; policy accept;
        oifname {others} "{rig.uplink}" accept
        meta priority set ip {side} map @pods4 accept
        meta priority set ip6 {side} map @pods6 accept
        {host}
    }}
}}
"""

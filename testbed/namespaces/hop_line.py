"""Give a rig's hop the rate, queue and delay of a real line.

A packet that stays attached to its socket makes the hop's queue slow the sender directly, as no remote queue can. So
packets to the node are detached before that queue: by netem, by a tap device, or by mirroring them.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import struct
import time
from collections import deque

from netqos.rig import devices
from netqos.rig.namespaces import Namespace
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.features import find

FAST_NIC_QUEUES = 4

_QUEUE_MS = 20
_FAST_NIC_BPS = 9_000_000_000
_TAP = "delay"
_TUNSETIFF, _TUNSETOFFLOAD = 0x400454CA, 0x400454D0  # include/uapi/linux/if_tun.h
_TAP_FLAGS = 0x0002 | 0x1000 | 0x4000  # IFF_TAP, IFF_NO_PI, IFF_VNET_HDR
_OFFLOADS = 0x01 | 0x02 | 0x04  # checksums and TSO, so that GSO packets stay whole
_MAX_PACKET_BYTES = 70_000


def network_for(rate_bps: int) -> Network:
    """Return a network with a hop for a line. A fast line has a NIC with several queues."""
    return Network(hop=True, uplink_queues=FAST_NIC_QUEUES if rate_bps >= _FAST_NIC_BPS else 1)


def add_line(rig: Rig, rate_bps: int, *, delay_ms: int = 0, queue_ms: int = _QUEUE_MS) -> None:
    """Limit both directions to `rate_bps`, and delay the packets to the node. It lasts as long as the rig."""
    hop = rig.hop
    assert hop is not None
    limit_hop(hop, rate_bps, queue_ms=queue_ms)
    if not delay_ms:
        _divert(hop, devices.FAR, f"mirror dev {devices.NEAR} drop")
    elif find("netem").is_present:
        rig.wire.run(f"tc qdisc add dev wire0 root netem delay {delay_ms}ms limit 100000".split())
    else:
        _start_relay(hop, delay_ms / 1000)
        _divert(hop, devices.FAR, f"redirect dev {_TAP}")
        _divert(hop, _TAP, f"redirect dev {devices.NEAR}")


def add_distant_server(rig: Rig, *, delay_ms: int) -> Namespace:
    """Add a host behind the wire, whose round trip is longer by `delay_ms`.

    The packets to that host are delayed, so that its bursts reach the line as they were sent.
    """
    server = rig.add_distant_peer()
    if find("netem").is_present:
        rig.wire.run(f"tc qdisc add dev wire2 root netem delay {delay_ms}ms limit 100000".split())
    else:
        _start_relay(rig.wire, delay_ms / 1000)
        _divert(rig.wire, "wire2", f"redirect dev {_TAP}", hook="egress", match="indev wire0")
        _divert(rig.wire, _TAP, "redirect dev wire2")
    return server


def limit_hop(hop: Namespace, rate_bps: int, *, queue_ms: int = _QUEUE_MS) -> None:
    """Limit both directions. The bucket holds 1 ms more than `set_bottleneck`'s, so that a late timer costs no rate."""
    burst_bytes = devices.BURST_BYTES + rate_bps // 8000
    for port in (devices.NEAR, devices.FAR):
        devices.set_tbf(hop, port, rate_bps, burst_bytes=burst_bytes, options=f"latency {queue_ms}ms")


def set_path_mtu(rig: Rig, mtu: int) -> None:
    """Set the MTU of every device between the pods and the far side of the line."""
    assert rig.hop is not None
    for namespace in (rig.wire, rig.hop, rig.node, *rig.pods.values()):
        links = json.loads(namespace.run(["ip", "-json", "link", "show", "type", "veth"]).stdout)
        devices.batch(namespace, [f"link set {link['ifname']} mtu {mtu}" for link in links])


def _divert(hop: Namespace, device: str, mirred: str, *, hook: str = "ingress", match: str = "") -> None:
    hop.run(f"tc qdisc add dev {device} clsact".split())
    rule = f"protocol all u32 match u32 0 0 {match} action mirred egress {mirred}"
    hop.run(f"tc filter add dev {device} {hook} {rule}".split())


def _start_relay(hop: Namespace, delay_s: float) -> None:
    """Stand in for netem with a tap device that returns every packet after the delay."""
    with hop.entered():
        tap = os.open("/dev/net/tun", os.O_RDWR)
    try:
        fcntl.ioctl(tap, _TUNSETIFF, struct.pack("16sH22x", _TAP.encode(), _TAP_FLAGS))
        fcntl.ioctl(tap, _TUNSETOFFLOAD, _OFFLOADS)
        hop.run(["ip", "link", "set", _TAP, "txqueuelen", "10000", "up"])
        hop.fork(_relay, tap, delay_s)
    finally:
        os.close(tap)


def _relay(tap: int, delay_s: float) -> None:
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(2))  # above netqosd
    waiting: deque[tuple[float, bytes]] = deque()
    while True:
        timeout_s = max(0.0, waiting[0][0] - time.monotonic()) if waiting else None
        if select.select([tap], [], [], timeout_s)[0]:
            waiting.append((time.monotonic() + delay_s, os.read(tap, _MAX_PACKET_BYTES)))
        while waiting and waiting[0][0] <= time.monotonic():
            os.write(tap, waiting.popleft()[1])

"""Compile the test programs, and run single frames through them with BPF_PROG_TEST_RUN."""

import ctypes
import ipaddress
import struct
import subprocess
from pathlib import Path
from typing import NamedTuple

from netqos.linux import bpf
from netqos.model.desired import Band
from netqos.model.levels import Level, PerDirection, PerLevel
from netqos_ebpf.kernel.values import Slot
from testbed.environment import ROOT

K = 10**3
M = 10**6
G = 10**9
MS = 10**6
SECOND = 10**9
PASS = -1
DROP = 2
TCP = 6
UDP = 17
ACK = 0x10
SYN = 0x02
LOOPBACK = 1
"""The device of every test run, which serves as both the uplink and a pod's veth."""

_TEST_RUN = 10
_CONTROL_BUFFER = 48  # in struct __sk_buff
_CONTEXT_BYTES = 184
_MARK = 8
_INGRESS_IFINDEX = 36
_TSTAMP = 152
_GSO_SIZE = 176


def compiled(source, folder):
    """Compile a source file, given by its path or by its name in this folder."""
    source = Path(__file__).parent / source
    target = folder / source.with_suffix(".o").name
    subprocess.run([ROOT / "bpf" / "build", source, target], check=True)
    return target


def slot(level=Level.L1, limit_bps=None, *, minimum_bps=None, **more):
    """Build a slot with the same settings in both directions."""
    level, limit, minimum = (
        PerDirection(tx=setting, rx=setting) for setting in (level, limit_bps, minimum_bps)
    )
    return Slot(owner="pod", level=level, limit_bps=limit, minimum_bps=minimum, **more)


def bands(total_bps, percents=(50, 30, 20)):
    return PerLevel(
        *(Band(guarantee_bps=total_bps * percent // 100, ceiling_bps=total_bps) for percent in percents)
    )


def checksum(data):
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total >> 16) + (total & 0xFFFF)
    return total ^ 0xFFFF


def frame(source="10.0.0.1", target="10.9.9.9", *, protocol=UDP, ports=(1, 2), payload=100, flags=ACK, **ip):
    """Build an Ethernet frame. `ip` may hold `tos`, `options` (IPv6: a destination options header) and `offset`."""
    header = (
        struct.pack("!HH8xBB6x", *ports, 5 << 4, flags) if protocol == TCP else struct.pack("!HH4x", *ports)
    )
    body = header + bytes(payload)
    tos = ip.get("tos", 0)
    options = ip.get("options", b"")
    addresses = ipaddress.ip_address(source).packed + ipaddress.ip_address(target).packed
    if len(addresses) == 8:
        size = 20 + len(options)
        fields = (0x40 | size // 4, tos, size + len(body), 0, ip.get("offset", 0), 64, protocol)
        start = struct.pack("!BBHHHBB", *fields)
        rest = addresses + options
        return ethernet(0x0800, start + struct.pack("!H", checksum(start + rest)) + rest + body)
    if "offset" in ip:
        protocol, body = 44, struct.pack("!BxH4x", protocol, ip["offset"] << 3) + body
    if options:
        protocol, body = 60, bytes([protocol, 1]) + options.ljust(14, b"\0") + body
    return ethernet(
        0x86DD, struct.pack("!IHBB", 6 << 28 | tos << 20, len(body), protocol, 64) + addresses + body
    )


def ethernet(kind, body):
    return bytes(12) + struct.pack("!H", kind) + body


class Result(NamedTuple):
    """The verdict, timestamp and frame after the last repetition, and the mean time of one."""

    verdict: int
    tstamp: int
    data: bytes
    duration_ns: int


def run(datapath, program, data, *, repeat=1, wire_bytes=0, tstamp=0, **context):
    """Run a frame through a program. Linux 6.18 and older refuse one that does not fit a page.

    `context` may hold `segments`, `gso_size`, `mark`, `ingress_ifindex` and the words of `control_buffer`.
    """
    skb = ctypes.create_string_buffer(_CONTEXT_BYTES + 8)
    struct.pack_into("=I", skb, _MARK, context.get("mark", 0))
    struct.pack_into("=I", skb, _INGRESS_IFINDEX, context.get("ingress_ifindex", 0))
    struct.pack_into("=QII", skb, _TSTAMP, tstamp, wire_bytes, context.get("segments", 0))
    struct.pack_into("=I", skb, _GSO_SIZE, context.get("gso_size", 0))
    words = context.get("control_buffer", ())
    struct.pack_into(f"={len(words)}I", skb, _CONTROL_BUFFER, *words)
    buffer = ctypes.create_string_buffer(data, len(data))
    request = bytearray(
        struct.pack(
            "=IIIIQQIIIIQQ",
            *(datapath.descriptors[program].fd, 0, len(data), len(data), *[ctypes.addressof(buffer)] * 2),
            *(repeat, 0, _CONTEXT_BYTES, len(skb), *[ctypes.addressof(skb)] * 2),
        )
    )
    bpf.call(_TEST_RUN, request)
    verdict, duration_ns = struct.unpack_from("=i28xI", request, 4)
    return Result(verdict, struct.unpack_from("=Q", skb, _TSTAMP)[0], buffer.raw, duration_ns)

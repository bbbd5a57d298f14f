"""Wrap frames in the headers of each overlay."""

import struct

from testbed.bpf.programs import checksum, ethernet, frame

NODE = "198.18.0.2"


def in_udp(header, inner):
    return frame(NODE, payload=len(header + inner))[: -len(header + inner)] + header + inner


def in_ip(inner):
    protocol = 4 if inner[12:14] == b"\x08\x00" else 41
    start = struct.pack("!BBHHHBB", 0x45, 0, len(inner) + 6, 0, 0, 64, protocol)
    addresses = bytes([198, 18, 0, 2, 198, 18, 0, 1])
    return ethernet(0x0800, start + struct.pack("!H", checksum(start + addresses)) + addresses + inner[14:])


OVERLAYS = {
    "vxlan": lambda inner: in_udp(b"\x08" + bytes(7), inner),
    "geneve": lambda inner: in_udp(b"\x02\x00\x65\x58" + bytes(4 + 8), inner),
    "ipip": in_ip,
}

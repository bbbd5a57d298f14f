"""Read the DSCP and ECN bits with which a datagram arrives on a rig's wire, in its outermost IP header."""

from __future__ import annotations

import socket
from typing import NamedTuple

from netqos.rig.namespaces import Namespace
from netqos.rig.node import HostPod, Rig

PORT = 5000

_ALL_PROTOCOLS = 3  # ETH_P_ALL
_ETHERTYPES = {0x0800: 4, 0x86DD: 6}
_PAYLOAD = b"marked" * 150
"""Longer than anything else that the node sends meanwhile, such as the handshake of a tunnel."""

_TIMEOUT_S = 20


class Bits(NamedTuple):
    """The two parts of IPv4's type of service, or of IPv6's traffic class."""

    dscp: int
    ecn: int = 0


UNMARKED = Bits(0)


def arriving_bits(
    rig: Rig,
    sender: Namespace | HostPod,
    receiver: Namespace,
    address: str,
    *,
    port: int = PORT,
    sent: Bits = UNMARKED,
) -> Bits:
    """Send a datagram from a socket with the bits `sent`, and return those on the wire.

    Raises `TimeoutError` unless the receiver gets the datagram, which it does not with a wrong checksum.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with rig.wire.entered():
        capture = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_ALL_PROTOCOLS))
    with receiver.entered():
        listener = socket.socket(family, socket.SOCK_DGRAM)
    with capture, listener:
        capture.settimeout(_TIMEOUT_S)
        listener.settimeout(_TIMEOUT_S)
        listener.bind(("", port))
        if isinstance(sender, HostPod):  # only a process can join its cgroup
            sender.call(_send, family, (address, port), sent)
        else:
            with sender.entered():
                _send(family, (address, port), sent)
        assert listener.recv(2 * len(_PAYLOAD)) == _PAYLOAD
        return _first_bits(capture)


def _send(family: socket.AddressFamily, destination: tuple[str, int], bits: Bits) -> None:
    is_ipv4 = family is socket.AF_INET
    option = (socket.IPPROTO_IP, socket.IP_TOS) if is_ipv4 else (socket.IPPROTO_IPV6, socket.IPV6_TCLASS)
    with socket.socket(family, socket.SOCK_DGRAM) as sender:
        sender.setsockopt(*option, bits.dscp << 2 | bits.ecn)
        sender.sendto(_PAYLOAD, destination)


def _first_bits(capture: socket.socket) -> Bits:
    while True:
        packet, (device, ethertype, kind, *_) = capture.recvfrom(2 * len(_PAYLOAD))
        is_from_node = device == "wire0" and kind == socket.PACKET_HOST
        if is_from_node and ethertype in _ETHERTYPES and len(packet) > len(_PAYLOAD):
            first = int.from_bytes(packet[:2], "big")
            byte = (first if _ETHERTYPES[ethertype] == 4 else first >> 4) & 0xFF
            return Bits(byte >> 2, byte & 3)

"""Run single TCP segments through the programs of bpf/windows.bpf.c, as those of a pod behind the loopback device."""

import ipaddress
import struct

from netqos.host.windows.programs import WindowPrograms
from netqos.model.windows import GroupRates
from testbed.bpf.programs import ACK, SYN, TCP, checksum, ethernet, run

FIN = 0x01
RST = 0x04
UPLINK_INDEX = 7
POD_INDEX = 8
HANDOVER_MARK = 0x4E51A7D3  # bpf/handover.h
SEGMENT_BYTES = 1460
SEGMENT_SIZE = struct.pack("!BBH", 2, 4, SEGMENT_BYTES)
SACK = bytes([4, 2])


def syn_options(scale=7):
    return SEGMENT_SIZE + SACK + (b"" if scale is None else bytes([1, 3, 3, scale]))


USUAL_OPTIONS = syn_options()


class RunnablePrograms(WindowPrograms):
    @property
    def descriptors(self):
        return self._objects


class Connection:
    """Both ends of one connection. `received` is the next sequence number that the pod expects."""

    def __init__(
        self, programs, *, port=40000, peer_port=443, family=4, first_sequence=1000, entry_device=UPLINK_INDEX
    ):
        self.received = first_sequence
        self._programs = programs
        self._ports = (port, peer_port)
        self._entry_device = entry_device
        addresses = ("10.88.0.10", "198.18.0.1") if family == 4 else ("fd00:88::10", "fd00:77::1")
        self._addresses = [ipaddress.ip_address(address).packed for address in addresses]

    def connect(self, own=USUAL_OPTIONS, peers=USUAL_OPTIONS):
        self.send(SYN, options=own)
        self.receive(0, SYN | ACK, options=peers)
        return self

    def accept(self, own=USUAL_OPTIONS):
        self.receive(0, SYN, options=USUAL_OPTIONS)
        self.send(SYN | ACK, options=own)
        self.receive(0)
        return self

    def receive(self, payload_bytes=SEGMENT_BYTES, flags=ACK, *, options=b"", wire_bytes=0, wait_ns=None):
        """With `wait_ns`, the ebpf backend has handed the packet over with that wait."""
        header = (*self._ports[::-1], self.received % 2**32, 1)
        data = _frame(self._addresses[::-1], header, flags, 1000, options, payload_bytes)
        result = run(
            self._programs,
            "netqos_window_rx",
            data,
            wire_bytes=wire_bytes,
            ingress_ifindex=self._entry_device,
            control_buffer=() if wait_ns is None else (HANDOVER_MARK, wire_bytes, wait_ns),
        )
        assert result.data == data
        self.received += payload_bytes + bool(flags & SYN)

    def receive_probe(self):
        """Receive a window probe or a keep-alive, which repeats the last sequence number."""
        self.received -= 1
        self.receive(0)
        self.received += 1

    def send(self, flags=ACK, *, window=60000, options=b"", payload_bytes=0):
        """Return the window field that the peer sees, after checking the checksum and all other bytes."""
        header = (*self._ports, 0 if flags & SYN else 1, self.received % 2**32)
        sent = _frame(self._addresses, header, flags, window, options, payload_bytes)
        data = run(self._programs, "netqos_window_tx", sent).data
        tcp_offset = 34 if len(self._addresses[0]) == 4 else 54
        (field,) = struct.unpack_from("!H", data, tcp_offset + 14)
        assert data == _frame(self._addresses, header, flags, field, options, payload_bytes)
        return field

    def keep_alive(self):
        """Return the frame that bpf/windows/gateways.h sends beside a plain ACK."""
        return _frame(self._addresses, (*self._ports, 0, self.received % 2**32), ACK, 0xFFFF, b"")


def _frame(addresses, header, flags, window, options, payload_bytes=0):  # noqa: PLR0917 - a packet's fields
    options += bytes(-len(options) % 4)
    both = b"".join(addresses)
    start = struct.pack("!HHIIBBH", *header, (20 + len(options)) << 2, flags, window)
    rest = bytes(2) + options + bytes(payload_bytes)
    length = len(start) + 2 + len(rest)
    tcp = start + struct.pack("!H", checksum(both + struct.pack("!HH", TCP, length) + start + rest)) + rest
    if len(both) == 8:
        return ethernet(0x0800, struct.pack("!BxH4xBB2x", 0x45, 20 + length, 64, TCP) + both + tcp)
    return ethernet(0x86DD, struct.pack("!IHBB", 6 << 28, length, TCP, 64) + both + tcp)


def alone(group, level_bps):
    """Return the rates of a group that has the link to itself."""
    return {group: GroupRates(level_bps, level_bps)}

"""The counting programs attribute a packet to its origin, whichever IP headers it has."""

import struct
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from netqos.host.evidence.counting import CountingPrograms, Counts
from netqos.host.pod_programs import U32
from netqos.linux.ebpf import libbpf
from netqos.linux.ebpf.syscall import Map
from testbed.bpf.programs import TCP, frame, run

pytestmark = pytest.mark.kernel("bpf")

LOOPBACK = 1
UPLINK_ORIGIN = 1
NEXT_HEADER_OFFSET = 20
IPV6 = ("fd00::1", "fd00::2")


def with_hop_by_hop_header():
    data = bytearray(frame(*IPV6, protocol=TCP, options=b"\0"))
    data[NEXT_HEADER_OFFSET] = 0
    return bytes(data)


@pytest.mark.parametrize(
    ("data", "is_attributed"),
    [(frame(), True), (frame(offset=8), False), (frame(*IPV6), True), (with_hop_by_hop_header(), True)],
    ids=["ipv4", "a later fragment", "ipv6", "BIG TCP"],
)
def test_a_packet_with_ports_has_the_origin_of_its_device(data, is_attributed):
    descriptors = libbpf.load(CountingPrograms.OBJECT_FILE.read_bytes(), {}, needs_perfmon=False)
    with ExitStack() as stack:
        for descriptor in descriptors.values():
            stack.callback(descriptor.close)
        counts = Map(descriptors["nq_counts"])
        counts.set(U32.pack(LOOPBACK), b"")
        Map(descriptors["nq_origins"]).set(U32.pack(7), U32.pack(UPLINK_ORIGIN))
        run(SimpleNamespace(descriptors=descriptors), "netqos_count_rx", data, ingress_ifindex=7)
        rows = [Counts(*row) for row in struct.iter_unpack("=8Q", counts.get(U32.pack(LOOPBACK)))]
    assert sum(row.uplink_packets for row in rows) == is_attributed
    assert sum(row.unknown_packets for row in rows) == (not is_attributed)

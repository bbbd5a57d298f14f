"""A merged packet counts as its segments, also if the kernel gives only their size, as with virtio_net."""

import fcntl
import struct
from pathlib import Path

import pytest

from netqos.model.levels import Direction, PerDirection
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.values import FIRST_SLOT, Mode, Policy, Program, Tunnel, Uplink
from testbed.bpf.node import attach_all, counted, ifindex
from testbed.bpf.programs import LOOPBACK, MS, SECOND, TCP, UDP, G, frame, run, slot
from testbed.waiting import wait_until
from tests.kernel.ebpf_path.overlays import OVERLAYS
from tests.kernel.ebpf_path.packets import send

TX, RX = Direction
SEGMENT_BYTES = 300
MERGED = frame(protocol=TCP, payload=10 * SEGMENT_BYTES)


@pytest.fixture(params=[0, 10], ids=["no count", "the kernel's count"])
def merged(request):
    """The context of a test run with ten segments."""
    return {"gso_size": SEGMENT_BYTES, "segments": request.param}


@pytest.mark.parametrize("direction", Direction)
def test_each_segment_counts_towards_the_packet_rate(path, direction, merged):
    path.set_policy(0, direction, Policy(mode=Mode.EDT, horizon_ns=SECOND))
    path.set_slot(FIRST_SLOT, slot(packet_rate=PerDirection(tx=1000, rx=1000)))
    send(path, direction=direction, repeat=900)
    first, second = (send(path, data=MERGED, direction=direction, **merged).tstamp for _ in range(2))
    assert second - first == 10 * MS


def test_the_count_leaves_out_all_headers_and_includes_a_short_last_segment(path):
    for payload, segments in ((0, 1), (300, 1), (301, 2), (3000, 10)):
        frames = [
            frame(*addresses, protocol=protocol, payload=payload)
            for addresses in (("10.0.0.1", "10.0.0.2"), ("fd00::1", "fd00::2"))
            for protocol in (TCP, UDP)
        ]
        for data in (*frames, *(wrap(inner) for wrap in OVERLAYS.values() for inner in frames)):
            before = counted(path, FIRST_SLOT)
            send(path, data=data, gso_size=SEGMENT_BYTES)
            assert counted(path, FIRST_SLOT) - before == segments


def test_segments_between_pods_are_counted(path, merged):
    path.uplinks.delete(LOOPBACK)
    path.set_policy(0, RX, Policy(mode=Mode.EDT))
    path.set_slot(FIRST_SLOT, slot(limit_bps=G, limits_local=True))
    run(path, "netqos_to_pod", MERGED, ingress_ifindex=99, **merged)
    assert counted(path, FIRST_SLOT, RX) == 10


def test_the_level_is_charged_wireguards_headers_for_each_segment(path, merged):
    path.uplinks.set(LOOPBACK, Uplink(tunnel=Tunnel.WIREGUARD))
    send(path, data=MERGED, wire_bytes=3540, **merged)
    assert path.level_counters(0, TX).l1.bytes == 3540 + 10 * 60


@pytest.mark.kernel("tun")
def test_a_packet_with_a_virtio_header_counts_as_its_segments(rig, root):
    """Only a kernel before 6.19 leaves the count out here: `./dev vm --kernel 6.12`."""
    packet = frame("192.0.2.2", rig.pod("web").address, protocol=TCP, payload=10 * SEGMENT_BYTES)
    # struct virtio_net_hdr: NEEDS_CSUM, GSO_TCPV4, the headers' length, the segment size, and the checksum's place
    virtio_header = struct.pack("=BBHHHH", 1, 1, 54, SEGMENT_BYTES, 34, 16)
    with Datapath.open(root) as datapath:
        datapath.set_slot(FIRST_SLOT, slot())
        attach_all(rig, datapath)
        with rig.node.entered(), Path("/dev/net/tun").open("r+b", buffering=0) as tap:
            # TUNSETIFF: IFF_TAP | IFF_NO_PI | IFF_VNET_HDR
            fcntl.ioctl(tap, 0x400454CA, struct.pack("16sH22x", b"tap0", 0x5002))
            commands = "addr add 192.0.2.1/24 dev tap0\nlink set tap0 address 02:00:00:00:00:00 up\n"
            rig.node.run(["ip", "-batch", "-"], text=commands)
            datapath.uplinks.set(ifindex(rig.node, "tap0"), Uplink())
            datapath.hooks.attach(ifindex(rig.node, "tap0"), Program.FROM_WIRE)
            tap.write(virtio_header + b"\x02" + packet[1:])
            wait_until(lambda: counted(datapath, FIRST_SLOT, RX))
        counters = datapath.counters()[FIRST_SLOT, RX]
    assert (counters.packets, counters.bytes) == (10, 10 * (54 + SEGMENT_BYTES))

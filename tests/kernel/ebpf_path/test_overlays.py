"""An overlay's packet that reaches the uplink without a tag is charged by its inner source address."""

import struct

import pytest

from netqos.model.levels import Direction
from netqos_ebpf.kernel.values import FIRST_SLOT, HOST_SLOT, Mode, Policy, SlotRule
from testbed.bpf.programs import TCP, M, checksum, ethernet, frame, run, slot

TX, RX = Direction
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


@pytest.mark.parametrize("wrap", OVERLAYS.values(), ids=list(OVERLAYS))
@pytest.mark.parametrize("addresses", [("10.0.0.1", "10.0.0.2"), ("fd00::1", "fd00::2")])
def test_data_is_charged_unchanged_and_acks_are_held(path, wrap, addresses):
    path.addresses.set(addresses[0], FIRST_SLOT)
    path.set_rules(FIRST_SLOT, TX, [SlotRule(matches=(), dscp=10)])
    data = wrap(frame(*addresses))
    assert run(path, "netqos_to_wire", data).data == data
    assert {key: counters.bytes for key, counters in path.counters().items()} == {(FIRST_SLOT, TX): len(data)}

    path.set_policy(0, RX, Policy(mode=Mode.HOLD))
    path.set_slot(FIRST_SLOT, slot(limit_bps=M))
    run(path, "wire_to_pod", frame(payload=1208), repeat=90)
    assert run(path, "netqos_to_wire", wrap(frame(*addresses, protocol=TCP, payload=0))).tstamp


@pytest.mark.parametrize(
    "data",
    [
        OVERLAYS["vxlan"](frame("10.0.0.9")),
        OVERLAYS["vxlan"](frame()[:20]),
        in_udp(bytes(8), frame()),
    ],
    ids=["other-source", "truncated", "no-overlay"],
)
def test_other_datagrams_of_a_local_socket_stay_the_hosts(path, data):
    path.addresses.set("10.0.0.1", FIRST_SLOT)
    run(path, "netqos_to_wire", data)
    assert list(path.counters()) == [(HOST_SLOT, TX)]

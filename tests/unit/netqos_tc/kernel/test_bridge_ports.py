"""Finding the bridge port of an address from neighbour and forwarding database entries."""

from __future__ import annotations

import socket

import pytest

from netqos.linux.netlink import Message
from netqos.linux.topology import Device
from netqos_tc.kernel import uapi
from netqos_tc.kernel.bridge_ports import Neighbour, has_blocked_port, ports_by_address, read_neighbour
from netqos_tc.model.topology import Hook
from tests.unit.rawnetlink import attribute

MAC, OTHER = b"\x02\0\0\0\0\x01", b"\x02\0\0\0\0\x02"
DEVICES = {
    2: Device(name="up0"),
    5: Device(name="cni0", kind="bridge"),
    6: Device(name="br6", kind="bridge"),
    11: Device(name="veth11", kind="veth", master=5),
    12: Device(name="veth12", kind="veth", master=5),
    13: Device(name="veth13", kind="veth", master=6),
}
STALE, REACHABLE = 4, 2


def message(family: int, device: int, state: int, mac: bytes, *, address: str = "") -> Message:
    body = uapi.NDMSG.pack(family, device, state, 0, 0)
    if address:
        body += attribute(uapi.NDA_DST, socket.inet_pton(family, address))
    return Message(
        type=28, flags=0, sequence=1, body=body + (attribute(uapi.NDA_LLADDR, mac) if mac else b"")
    )


@pytest.mark.parametrize(
    ("observed", "reported"),
    [
        (message(socket.AF_INET, 5, STALE, MAC, address="10.1.0.7"), Neighbour(5, MAC, "10.1.0.7")),
        (message(socket.AF_INET6, 5, REACHABLE, MAC, address="fd00::7"), Neighbour(5, MAC, "fd00::7")),
        (message(socket.AF_INET, 5, uapi.NUD_FAILED, b"", address="10.1.0.7"), None),
        (message(socket.AF_BRIDGE, 11, REACHABLE, MAC), Neighbour(11, MAC, "")),
        (message(socket.AF_BRIDGE, 11, uapi.NUD_PERMANENT, MAC), None),
    ],
)
def test_neighbour_entries_are_decoded(observed: Message, reported: Neighbour | None) -> None:
    assert read_neighbour(observed) == reported


def test_an_address_maps_to_the_port_of_its_bridge_that_has_its_mac() -> None:
    addresses = (
        Neighbour(5, MAC, "10.1.0.7"),
        Neighbour(5, OTHER, "10.1.0.8"),
        Neighbour(2, MAC, "192.0.2.9"),
    )
    ports = (Neighbour(11, MAC, ""), Neighbour(13, MAC, ""), Neighbour(13, OTHER, ""))
    assert ports_by_address((*ports, *addresses), DEVICES) == {"10.1.0.7": 11}


def test_a_mac_on_two_ports_maps_to_neither() -> None:
    found = (Neighbour(5, MAC, "10.1.0.7"), Neighbour(11, MAC, ""), Neighbour(12, MAC, ""))
    assert ports_by_address(found, DEVICES) == {}


@pytest.mark.parametrize(
    ("hooks", "reported"),
    [
        ({}, False),
        ({11: Hook(has_clsact=True)}, False),
        ({2: Hook(has_ingress=True)}, False),
        ({11: Hook(has_ingress=True)}, True),
    ],
)
def test_ports_are_needed_only_if_one_cannot_be_redirected(hooks: dict[int, Hook], reported: bool) -> None:
    assert has_blocked_port(DEVICES, hooks) is reported

"""A node with NICs that are no uplinks."""

from netqos.backend.other_links import OtherLinks, find
from netqos.linux.network.topology import Device, Routes
from netqos.testing import states
from netqos_tc.model.observed import TcObserved
from tests.unit.linux.network.route_entries import route

UPLINK, SPARE, ROUTED = 2, 3, 4
NIC, BRIDGE, NEITHER = OtherLinks(nics=(ROUTED,)), OtherLinks(bridges=(ROUTED,)), OtherLinks()


def links(fields, network):
    devices = {
        index: Device(name=f"d{index}", **own) for index, own in {UPLINK: {}, SPARE: {}, **fields}.items()
    }
    observed = TcObserved(devices=devices, routes=Routes.of([route(network, ROUTED)]))
    return find(states.node(uplinks=(states.uplink(index=UPLINK),)), observed)

"""An egress packet rate counts the packets on every path to an uplink, and no others."""

from netqos.linux.network.topology import Device
from netqos_tc.classifier.packet_rates import find_exits
from tests.unit.engine.given import composed

DEVICES = {
    2: Device(name="up0"),
    3: Device(name="up0.100", kind="vlan", lower=2, master=4),
    4: Device(name="bridge", kind="bridge"),
    5: Device(name="macvlan", kind="macvlan", lower=2),
    6: Device(name="overlay", kind="vxlan", lower=2),
    7: Device(name="unbound", kind="ipip"),
    8: Device(name="private"),
    9: Device(name="private.5", kind="vlan", lower=8),
    10: Device(name="private-overlay", kind="vxlan", lower=8),
    11: Device(name="pod", kind="veth", lower=2, peer_namespace=1),
}


def test_the_exits_are_the_devices_above_an_uplink():
    pods, host = (
        {DEVICES[index].name for index in exits} for exits in find_exits(composed().desired, DEVICES)
    )
    assert host == {"up0", "up0.100", "bridge", "macvlan"}
    assert pods == host | {"overlay", "unbound"}

from dataclasses import replace

import pytest

from netqos.host.network.device_kinds import pod_network
from netqos.host.network.stacking import OVS, shaping_points
from netqos.host.network.uplinks import unshaped_nics
from tests.unit.host.network.devices import link


def port(name, index, kind="", **more):
    return replace(link(name, index, kind, slave=OVS, master=99), mac=f"02:00:00:00:00:{index:02x}", **more)


ETH0, ETH1, POD = port("eth0", 2), port("eth1", 3), port("5c1e0a", 4, "veth", peer_namespace=0)
TUNNEL = port("genev_sys_6081", 5, "geneve")


@pytest.mark.parametrize(
    ("mac", "nics", "expected"),
    [(ETH1.mac, [ETH0, ETH1], "eth1"), ("own", [ETH0], "eth0"), ("own", [ETH0, ETH1], "br-ex")],
)
def test_a_bridge_is_shaped_at_its_nic_if_that_is_known(mac, nics, expected):
    bridge = replace(link("br-ex", 10, OVS), mac=mac)
    (point,) = shaping_points([bridge], [], {device.index: device for device in (bridge, POD, TUNNEL, *nics)})
    assert point.link.name == expected


def test_a_further_nic_is_reported():
    assert [finding.subject for finding in unshaped_nics([ETH0, ETH1, POD], {ETH0.index})] == ["eth1"]


def test_only_a_pod_or_a_cnis_gateway_makes_it_the_pod_network():
    devices = (
        link("br-ex", 10, OVS),
        link("ovn-k8s-mp0", 11, OVS),
        ETH0,
        TUNNEL,
        POD,
        port("vnet0", 6, "tun"),
    )
    assert [device.name for device in devices if pod_network(device)] == ["ovn-k8s-mp0", POD.name]

"""Paravirtual and multi-queue NICs, and the VF that Azure pairs with one."""

import pytest

from netqos.host.network.device_kinds import expand, is_multiqueue, is_paravirtual
from netqos.linux.network.links import IFF_UP, Link


def link(index, name, **more):
    return Link(index=index, name=name, mtu=1500, flags=IFF_UP, **more)


@pytest.mark.parametrize(("pattern", "vf"), [("eth*", "eth1"), ("e*", "enP1s1"), ("en*", "enP1s1")])
def test_a_pattern_takes_the_synthetic_device(pattern, vf):
    synthetic = link(2, "eth0")
    assert expand(pattern, [synthetic, link(3, vf, master=2)]) == [synthetic]


def test_a_device_is_paravirtual_if_all_its_nics_are():
    links = [
        link(2, "eth0"),
        link(3, "vf", master=2),
        link(4, "eth0.7", kind="vlan", lower=2),
        link(5, "bond0", kind="bond"),
        link(6, "eth1", master=5),
        link(7, "eth2", master=5),
    ]
    drivers = {"eth0": "hv_netvsc", "vf": "mlx5_core", "eth1": "vmxnet3", "eth2": "ixgbe"}
    known = {device.index: device for device in links}
    paravirtual_names = [device.name for device in links if is_paravirtual(device, known, drivers.get)]
    assert paravirtual_names == ["eth0", "eth0.7", "eth1"]


@pytest.mark.parametrize(
    ("tx_queues", "expected"),
    [
        ({"bond0": 16, "bond0.7": 16, "eth0": 1, "eth1": None}, []),
        ({"eth1": 8}, ["bond0", "bond0.7", "eth1"]),
        ({"veth0": 4}, ["veth0"]),
    ],
)
def test_bonds_and_vlans_count_by_their_nics_queues_and_a_bridge_not_by_its_pods(tx_queues, expected):
    links = [
        link(2, "bond0", kind="bond"),
        link(3, "bond0.7", kind="vlan", lower=2),
        link(4, "eth0", master=2, slave_kind="bond"),
        link(5, "eth1", master=2, slave_kind="bond"),
        link(6, "br0", kind="bridge"),
        link(7, "veth0", kind="veth", master=6, slave_kind="bridge"),
    ]
    known = {device.index: device for device in links}
    assert [device.name for device in links if is_multiqueue(device, known, tx_queues.get)] == expected

"""A driver's statistics, read from a veth because no ENA was available."""

import socket

import pytest

from netqos.linux.network.ethtool import read_statistics
from netqos.rig.node import Rig

pytestmark = pytest.mark.kernel()


def test_statistics_are_read_by_name():
    with Rig(pods=()) as rig:
        rig.node.run(["ip", "link", "add", "near", "type", "veth", "peer", "name", "far"])
        with rig.node.entered():
            statistics = read_statistics("near")
            assert statistics["peer_ifindex"] == socket.if_nametoindex("far")
            assert statistics["rx_queue_0_xdp_packets"] == 0
            assert read_statistics("lo") == read_statistics("missing") == {}

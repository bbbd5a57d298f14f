"""Which unlisted addresses belong to a pod, by the namespaces in which veth pairs end."""

from __future__ import annotations

import ipaddress
from dataclasses import replace

import pytest

from netqos.backend.secondary_interfaces import with_addresses
from netqos.linux.network.topology import Device, Route, Routes
from netqos.model.desired import NOTHING, DesiredPod, DesiredUplink
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Level, PerDirection
from netqos_tc.model.observed import TcObserved

V6, V4, OTHER = "fd00:88::10", "169.254.172.2", "10.88.0.11"
UPLINK = DesiredUplink(name="up0", index=2, mtu=1500, total_bps=NO_LIMITS)


def pod(address):
    rules = PerDirection(tx=(), rx=())
    return DesiredPod(
        uid=address, name=address, level=Level.L1, limits_bps=NO_LIMITS, rules=rules, addresses=(address,)
    )


def route(text, device):
    network = ipaddress.ip_network(text)
    return Route(network.version, network.prefixlen, int(network.network_address), 0, device)


@pytest.mark.parametrize(
    ("namespaces", "routes", "listed", "expected"),
    [
        pytest.param({5: 0, 6: 0}, {V6: 5, V4: 6}, [V6], [(V6, V4)], id="ipv4-egress"),
        pytest.param({5: 1, 6: 1}, {OTHER: 5, V6: 6}, [OTHER], [(OTHER, V6)], id="ipv6-egress"),
        pytest.param({5: 0, 6: 1}, {V6: 5, V4: 6}, [V6], [(V6,)], id="another-namespace"),
        pytest.param({5: None, 6: None}, {V6: 5, V4: 6}, [V6], [(V6,)], id="the-nodes-namespace"),
        pytest.param({5: 0, 6: 0}, {V6: 5, V4: 5}, [V6], [(V6,)], id="the-listed-device"),
        pytest.param({5: 0, 6: 0}, {V6: 5, "10.1.0.0/24": 6}, [V6], [(V6,)], id="a-network"),
        pytest.param({5: 0, 2: 0}, {V6: 5, V4: 2}, [V6], [(V6,)], id="an-uplink"),
        pytest.param({5: 0, 6: 0}, {V6: 5, OTHER: 5, V4: 6}, [V6, OTHER], [(V6,), (OTHER,)], id="two-owners"),
    ],
)
def test_a_pod_gets_the_host_routes_of_its_other_veth_pairs(namespaces, routes, listed, expected):
    observed = TcObserved(
        devices={
            index: Device(name=f"d{index}", kind="veth", peer_namespace=namespace)
            for index, namespace in namespaces.items()
        },
        routes=Routes.of(route(*network_and_device) for network_and_device in routes.items()),
    )
    desired, findings = with_addresses(
        replace(NOTHING, uplinks=(UPLINK,), pods=tuple(map(pod, listed))), observed
    )
    assert [desired_pod.addresses for desired_pod in desired.pods] == expected
    assert bool(findings) == (len(expected[0]) > 1)

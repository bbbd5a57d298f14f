"""Detecting from the routes which workloads bypass the host's IP stack."""

from __future__ import annotations

import ipaddress

import pytest

from netqos.linux.network.topology import Device, Route, Routes
from netqos.model.desired import DesiredPod
from netqos.model.health import Finding, warning
from netqos.testing import states
from netqos_tc.model.observed import TcObserved
from netqos_tc.plan import bypass

UP0, POD_VETH, SHIM, TUNNEL, BR0, CNI0 = 2, 10, 11, 12, 13, 14
DEVICES = {
    UP0: Device(name="up0", master=BR0),
    BR0: Device(name="br0", kind="bridge", filtered=frozenset({6})),
    CNI0: Device(name="cni0", kind="bridge"),
    POD_VETH: Device(name="pod10", kind="veth"),
    SHIM: Device(name="shim0", kind="macvlan"),
    TUNNEL: Device(name="flannel.1", kind="vxlan"),
}


def route(prefix: str, device: int) -> Route:
    network = ipaddress.ip_network(prefix)
    return Route(network.version, network.prefixlen, int(network.network_address), 0, device)


ROUTES = (
    route("10.88.0.10/32", POD_VETH),
    route("fd00:88::10/128", POD_VETH),
    route("198.18.0.0/24", UP0),
    route("198.18.0.64/26", SHIM),
    route("10.89.0.0/16", TUNNEL),
    route("198.18.1.0/24", BR0),
    route("fd00:18::/64", BR0),
    route("10.90.0.0/16", CNI0),
)


def reported(pod: DesiredPod, *more: Route) -> list[tuple[str, str]]:
    observed = TcObserved(routes=Routes.of((*ROUTES, *more)), devices=DEVICES)
    findings = bypass.findings(states.node((pod,)), observed)
    assert all(finding.subject == f"pod {pod.name}" for finding in findings)
    return [(finding.code, finding.message.rpartition("): ")[2]) for finding in findings]


@pytest.mark.parametrize(
    "addresses",
    [
        (),
        ("10.88.0.10", "fd00:88::10"),
        ("10.89.0.10",),  # by a tunnel: not behind an uplink
        ("192.0.2.1",),  # by no route
        ("10.90.0.10",),  # on a bridge without the uplink
        ("fd00:18::10",),  # on a bridge with it, but br_netfilter is on
        ("nonsense",),
    ],
)
def test_addresses_that_pass_the_stack_are_not_reported(addresses: tuple[str, ...]) -> None:
    assert reported(states.pod("ns/web", addresses=addresses)) == []


@pytest.mark.parametrize(
    ("address", "device"), [("198.18.0.10", "up0"), ("198.18.0.65", "shim0")], ids=["uplink", "sibling"]
)
def test_an_address_reached_by_an_uplink_or_macvlan_is_a_bypass(address: str, device: str) -> None:
    assert reported(states.pod("ns/web", addresses=(address,))) == [
        ("not-enforced-bypass", f"this node reaches {address} by {device}")
    ]


def test_a_bridged_uplink_without_br_netfilter_is_a_bypass() -> None:
    assert reported(states.pod("ns/web", addresses=("198.18.1.10", "fd00:18::10"))) == [
        ("address-bypasses", "br0 bridges 198.18.1.10 with up0 and br_netfilter is off for IPv4")
    ]


def test_an_address_reached_by_the_default_route_is_a_bypass() -> None:
    pod = states.pod("ns/web", addresses=("192.0.2.1", "fd00:1::1"))
    default4, default6 = route("0.0.0.0/0", UP0), route("::/0", UP0)
    assert reported(pod, default4, default6) == [
        ("not-enforced-bypass", "this node reaches 192.0.2.1 by up0, this node reaches fd00:1::1 by up0")
    ]


def test_one_bypassing_address_does_not_affect_the_others() -> None:
    pod = states.pod("ns/web", addresses=("10.88.0.10", "198.18.0.10"))
    assert reported(pod) == [("address-bypasses", "this node reaches 198.18.0.10 by up0")]


def test_a_host_network_pod_is_not_a_bypass() -> None:
    pod = states.pod("ns/web", addresses=("198.18.0.10",), host_network=True)
    assert reported(pod) == []


def test_a_total_bypass_suppresses_other_findings_for_the_pod() -> None:
    def finding(code: str, subject: str) -> Finding:
        return warning(code, subject, "")

    bypassed = (finding(bypass.CODE, "pod a"), finding(bypass.PARTIAL_CODE, "pod b"))
    others = [finding("not-enforced-ingress", f"pod {name}") for name in "abc"]
    assert [finding.subject for finding in bypass.without_redundant(others, bypassed)] == ["pod b", "pod c"]


@pytest.mark.parametrize(
    ("port", "filtered", "limit", "codes"),
    [
        (Device(name="eth1", master=CNI0), (), "rx_bps", ["address-bypasses"]),
        (Device(name="eth1", master=CNI0), (6,), "rx_bps", ["address-bypasses"]),
        (Device(name="eth1", master=CNI0), (4,), "rx_bps", []),
        (Device(name="eth1", master=CNI0), (), "tx_bps", []),
        (Device(name="eth1", master=BR0), (), "rx_bps", []),
        (Device(name="pod11", kind="veth", master=CNI0), (), "rx_bps", []),
    ],
    ids=["off", "only for IPv6", "on", "egress limit", "another bridge", "no NIC"],
)
def test_an_ingress_limit_needs_br_netfilter_beside_a_bridged_nic(port, filtered, limit, codes):
    bridge = Device(name="cni0", kind="bridge", filtered=frozenset(filtered))
    observed = TcObserved(routes=Routes.of(ROUTES), devices={**DEVICES, CNI0: bridge, 20: port})
    pod = states.pod("ns/web", addresses=("10.90.0.10",), **{limit: 5_000_000})
    assert [finding.code for finding in bypass.findings(states.node((pod,)), observed)] == codes

"""The packet paths that are reported for a pod's leaf class."""

from __future__ import annotations

import itertools
from collections.abc import Hashable

from netqos.linux.network.topology import Device, Route, Routes
from netqos_tc.counters import Drops
from netqos_tc.kernel.tc.htb import HtbClass
from netqos_tc.model import handles
from netqos_tc.model.keys import ElementKey, ElementMap, RedirectKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import ClassSpec, ElementSpec, RedirectSpec
from netqos_tc.packet_paths import PacketPaths

WEB = "10.1.0.7"
MINOR = 0x1001


def leaf(ifindex: int, level_minor: int) -> HtbClass:
    parent = handles.class_id(level_minor, ifindex)
    spec = ClassSpec(parent=parent, rate=1, ceil=9, buffer=1, cbuffer=1, prio=0, quantum=1500)
    return HtbClass(ifindex=ifindex, minor=MINOR, spec=spec)


def packet_paths(
    devices: dict[int, Device], *redirected: int, ports: dict[str, int] | None = None
) -> PacketPaths:
    elements: dict[Hashable, object] = {
        ElementKey(ElementMap.TX4, WEB): ElementSpec(minor=MINOR, owner="web"),
        ElementKey(ElementMap.RX4, WEB): ElementSpec(minor=MINOR, owner="web"),
    }
    redirects: dict[Hashable, object] = {
        RedirectKey(ifindex): RedirectSpec(target=handles.IFB_INDEX, owns_hook=True) for ifindex in redirected
    }
    ten = int.from_bytes(bytes([10, 1, 0, 7]))
    observed = TcObserved(
        ours={**elements, **redirects},
        devices=devices,
        ports=ports or {},
        routes=Routes.of([Route(version=4, length=32, network=ten, metric=0, device=5)]),
    )
    return PacketPaths(observed, (2,))


def test_the_path_of_a_pod_with_a_routed_veth() -> None:
    known = packet_paths({2: Device(name="up0"), 5: Device(name="cali5", kind="veth")}, 5)
    assert known.describe(leaf(2, 0x10), "up0", "web").steps == (
        "workload",
        "cali5",
        "nft tx4",
        "class 4e51:1001 in L0 of up0",
    )
    assert known.describe(leaf(handles.IFB_INDEX, 0x12), "netqos-ifb", "web").steps == (
        "up0",
        "nft rx4",
        "redirect at cali5",
        "class 4e52:1001 in L2 of netqos-ifb",
        "workload",
    )
    assert known.describe(leaf(handles.IFB_INDEX, 0x12), "netqos-ifb", "web").claims == (f"rx4 {WEB}",)


def test_the_path_of_a_rule_class_names_the_rule() -> None:
    known = packet_paths({2: Device(name="up0"), 5: Device(name="cali5", kind="veth")}, 5)
    assert known.describe(leaf(2, 0x1005), "up0", "web", 3).steps[2:] == (
        "nft tx4, rule 3",
        "class 4e51:1001 in 4e51:1005 of up0",
    )


def test_a_missing_redirect_or_element_is_shown() -> None:
    known = packet_paths({2: Device(name="up0"), 5: Device(name="cali5", kind="veth")})
    assert (
        known.describe(leaf(handles.IFB_INDEX, 0x12), "netqos-ifb", "web").steps[2] == "no redirect at cali5"
    )
    empty = PacketPaths(TcObserved(), (2,))
    assert empty.describe(leaf(2, 0x11), "up0", "web").steps[1:3] == (
        "the node's own stack",
        "no nft element",
    )
    assert empty.describe(leaf(2, 0x11), "up0", "web").claims == ()


def test_a_bridge_shows_how_many_ports_are_redirected() -> None:
    ports = {number: Device(name=f"veth{number}", kind="veth", master=5) for number in (11, 12, 13)}
    known = packet_paths({2: Device(name="up0"), 5: Device(name="cni0", kind="bridge"), **ports}, 11, 12)
    assert (
        known.describe(leaf(handles.IFB_INDEX, 0x10), "netqos-ifb", "web").steps[2]
        == "redirects at 2 of 3 ports of cni0"
    )


def test_a_bridge_shows_the_pods_port_if_it_is_known() -> None:
    ports = {number: Device(name=f"veth{number}", kind="veth", master=5) for number in (11, 12, 13)}
    devices = {2: Device(name="up0"), 5: Device(name="cni0", kind="bridge"), **ports}
    steps = {
        port: packet_paths(devices, 11, 12, ports={WEB: port})
        .describe(leaf(handles.IFB_INDEX, 0x10), "netqos-ifb", "web")
        .steps[2]
        for port in (12, 13, 99)
    }
    assert steps == {
        12: "redirect at veth12",
        13: "no redirect at veth13",
        99: "redirects at 2 of 3 ports of cni0",
    }


def totals(readings):
    drops = [Drops(), *(Drops(*counts) for counts in readings)]
    return list(itertools.accumulate(now.since(before) for before, now in itertools.pairwise(drops)))


def test_drops_are_counted_once_while_a_tbf_comes_and_goes():
    readings = [(7289, 0), (7289, 0), (7299, 25), (7299, 0), (7300, 0), (2, 0)]
    assert totals(readings) == [7289, 7289, 7314, 7314, 7315, 7317]


def test_the_drops_of_a_limiter_are_added_and_outlive_it():
    assert totals([(5, 0, 0), (6, 0, 100), (6, 0, 0), (6, 0, 3)]) == [5, 106, 106, 109]

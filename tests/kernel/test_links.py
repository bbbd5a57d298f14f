"""Uplink discovery in real network namespaces."""

from __future__ import annotations

import array
import asyncio
import fcntl
import gc
import os
import resource
import select
import socket
import struct
import sys
import tracemalloc
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from pyroute2 import IPRoute
from pyroute2.netlink import rtnl

from netqos.host.network.links import RECHECK_S, LinkTracker, link_speeds_mbit
from netqos.linux.reader import NetworkReader
from netqos.model.ids import IfName
from netqos.model.levels import PerDirection
from netqos.rig.processes import run_tool
from netqos.runtime.inputs.host_facts import HostFacts
from netqos.settings.values import ConfiguredUplink, Settings
from netqos.sources.base import Wake
from netqos.testing.clock import FakeClock
from testbed.waiting import wait_until
from tests.kernel import tracked_links
from tests.kernel.tracked_links import PAIR, Node, codes, named, names

make_node = tracked_links.make_node

pytestmark = pytest.mark.kernel("veth")


@pytest.mark.parametrize(
    ("routes", "expected"),
    [
        ("route add default via 198.18.0.1", ["up0"]),
        ("route add default dev up1", ["up1"]),
        ("route add ::/0 via fd00:78::1", ["up1"]),
        ("route add default via 198.18.0.1 metric 600\nroute add default via 198.18.1.1 metric 100", ["up1"]),
        ("route add default via 198.18.0.1\nroute add ::/0 via fd00:78::1", ["up0", "up1"]),
        ("route add default nexthop via 198.18.1.1 nexthop via 198.18.0.1 weight 3", ["up1", "up0"]),
        ("route add ::/0 nexthop via fd00:78::1 nexthop via fd00:77::1", ["up1", "up0"]),
        ("route add default via 198.18.0.1 table 100\nroute add 10.0.0.0/8 via 198.18.0.1", []),
        ("route add unreachable default\nroute add unreachable ::/0 metric 9", []),
        ("route add default via 198.18.0.1 tos 0x10", []),
        ("route add 0.0.0.0/1 via 198.18.0.1\nroute add default via 198.18.1.1", ["up1"]),
    ],
)
def test_the_uplinks_are_the_devices_of_the_default_routes(
    make_node: Callable[[str], Node], routes: str, expected: list[str]
) -> None:
    assert names(make_node(PAIR + routes).read()) == expected


@pytest.mark.parametrize("compat", [1, 0])
def test_a_default_route_through_nexthop_objects(make_node: Callable[[str], Node], compat: int) -> None:
    node = make_node(
        PAIR
        + "nexthop add id 7 via 198.18.1.1 dev up1\nnexthop add id 8 via 198.18.0.1 dev up0\n"
        + "nexthop add id 9 group 7/8\nroute add default nhid 9"
    )
    node.namespace.set_sysctls({"net/ipv4/nexthop_compat_mode": compat})
    assert names(node.read()) == ["up1", "up0"]
    node.ip("nexthop replace id 9 group 8")
    assert names(node.read()) == ["up0"]


def test_an_uplink_reports_its_index_mtu_and_carrier(make_node: Callable[[str], Node]) -> None:
    node = make_node(PAIR)
    # The kernel announces a change of carrier up to a second late.
    wait_until(lambda: node.read(named("up0")).uplinks[0].is_up)
    (up0,) = node.read(named("up0")).uplinks
    assert (up0.present, up0.mtu, up0.is_up, up0.speed_bps) == (True, 1400, True, None)
    assert up0.index > 0
    node.ip("link set far0 down")
    wait_until(lambda: not node.read(named("up0")).uplinks[0].is_up)


def test_only_drivers_that_report_a_speed_are_listed(make_node):
    speeds = make_node(PAIR).namespace.call(link_speeds_mbit)
    assert speeds == dict.fromkeys(("up0", "far0", "up1", "far1"), 10_000)


def _speed_of_a_tap_set_to(mbit):
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, 0x400454CA, struct.pack("16sH22x", b"tap0", 0x1002))  # TUNSETIFF, IFF_TAP | IFF_NO_PI
    run_tool(["ip", "link", "set", "tap0", "up"])
    command = array.array("B", struct.pack("=I8xHB13xH14x", 2, mbit & 0xFFFF, 1, mbit >> 16))  # ETHTOOL_SSET
    with socket.socket() as control, closing(LinkTracker()) as links:
        fcntl.ioctl(control, 0x8946, struct.pack("16sP16x", b"tap0", command.buffer_info()[0]))  # SIOCETHTOOL
        (uplink,) = links.read(named("tap0"), now_s=0.0).uplinks
    os.close(tap)
    return uplink.speed_bps


@pytest.mark.kernel("tun")
@pytest.mark.parametrize(
    ("mbit", "expected"),
    [
        (25_000, 25 * 10**9),
        (100_000, 100 * 10**9),
        (400_000, 400 * 10**9),
        (0xFFFF, None),
        (0xFFFFFFFF, None),
    ],
)
def test_speeds_above_16_bits_are_read_whole(make_node, mbit, expected):
    assert make_node(PAIR).namespace.call(_speed_of_a_tap_set_to, mbit) == expected


def test_changes_appear_in_the_next_read(make_node: Callable[[str], Node]) -> None:
    node = make_node(PAIR)
    assert node.read().uplinks == ()
    node.ip("route add default via 198.18.0.1")
    assert names(node.read()) == ["up0"]
    node.ip("route replace default via 198.18.1.1")
    assert names(node.read()) == ["up1"]
    node.ip("link set up1 mtu 1300")
    assert node.read().uplinks[0].mtu == 1300
    node.ip("link set up1 down\nlink set up1 name wan1\nlink set wan1 up\nroute add default via 198.18.1.1")
    assert names(node.read()) == ["wan1"]
    node.ip("link del wan1")
    assert node.read().uplinks == ()


def test_a_configured_device_may_appear_late_and_be_recreated(
    make_node: Callable[[str], Node],
) -> None:
    node = make_node(PAIR)
    own: PerDirection[int | None] = PerDirection(tx=3_000_000_000, rx=None)
    expected = (ConfiguredUplink(name=IfName("wan0"), bandwidth=own), *named("up1"))
    report = node.read(expected)
    assert [(uplink.name, uplink.present) for uplink in report.uplinks] == [("up1", True), ("wan0", False)]
    node.ip("link add wan0 type veth peer name farw\nlink set wan0 up\nlink set farw up")
    report = node.read(expected)
    first = next(uplink for uplink in report.uplinks if uplink.name == "wan0")
    assert (first.present, first.configured) == (True, own)
    node.ip("link del wan0\nlink add wan0 type veth peer name farw")
    second = next(uplink for uplink in node.read(expected).uplinks if uplink.name == "wan0")
    assert second.index != first.index
    assert not second.is_up


def test_a_device_is_found_by_its_altname(make_node: Callable[[str], Node]) -> None:
    node = make_node(PAIR)
    node.ip("link property add dev up0 altname enterprise-uplink-number-zero")
    assert names(node.read(named("enterprise-uplink-number-zero"))) == ["up0"]
    assert names(node.read(named("up0", "enterprise-uplink-number-zero"))) == ["up0"]


@pytest.mark.kernel("bridge")
def test_a_bridge_and_its_port_are_not_both_shaped(make_node: Callable[[str], Node]) -> None:
    node = make_node(PAIR + "link add br0 type bridge\nlink set up0 master br0\nlink set br0 up")
    assert ("uplink-is-bridge", "br0") in codes(node.read(named("br0")))
    report = node.read(named("up0", "br0"))
    assert names(report) == ["up0"]
    assert ("uplinks-stacked", "br0") in codes(report)


@pytest.mark.kernel("bridge", "macvlan")
def test_the_external_port_of_a_bridge_is_shaped_and_tracked(
    make_node: Callable[[str], Node],
) -> None:
    """Pod ports (veth) are ignored. With a second external port, the bridge itself is shaped."""
    node = make_node(
        PAIR
        + "link add link up0 out0 type macvlan mode passthru\nlink add br0 type bridge\nlink set br0 up\n"
        "link add pod0 type veth peer name eth9\nlink set pod0 master br0\n"
        "link set out0 up\naddr add 198.18.2.2/24 dev br0\nroute add default via 198.18.2.1"
    )
    assert names(node.read()) == ["br0"]
    node.ip("link set out0 master br0")
    assert names(node.read()) == ["out0"]
    assert ("uplink-serves-another", "out0") in codes(node.read())
    node.ip("link add link up1 out1 type macvlan mode passthru\nlink set out1 master br0")
    assert names(node.read()) == ["br0"]
    node.ip("link del out0")
    assert names(node.read()) == ["out1"]


@pytest.mark.kernel("macvlan")
def test_two_subinterfaces_of_one_nic_are_shaped_at_the_nic(make_node: Callable[[str], Node]) -> None:
    node = make_node(
        PAIR
        + "link add link up0 a0 type macvlan mode bridge\nlink add link up0 b0 type macvlan mode bridge\n"
        "link set a0 up\nlink set b0 up\naddr add 198.18.2.2/24 dev a0\naddr add fd00:79::2/64 dev b0 nodad\n"
        "route add default via 198.18.2.1"
    )
    assert names(node.read()) == ["a0"]
    node.ip("route add ::/0 via fd00:79::1")
    assert names(node.read()) == ["up0"]
    assert names(node.read(named("a0", "b0"))) == ["a0", "b0"]


@pytest.mark.kernel("vxlan")
def test_a_tunnel_is_shaped_at_its_underlay_device(make_node: Callable[[str], Node]) -> None:
    node = make_node(
        PAIR + "link add vx0 type vxlan id 7 remote 198.18.1.1 dstport 4789 dev up1\nlink set vx0 up\n"
        "addr add 198.18.2.2/24 dev vx0\nroute add default via 198.18.2.1"
    )
    assert names(node.read()) == ["up1"]
    assert ("uplink-serves-another", "up1") in codes(node.read())
    node.ip(
        "link del vx0\nlink add vx0 type vxlan id 7 remote 198.18.1.1 dstport 4789\nlink set vx0 up\n"
        "addr add 198.18.2.2/24 dev vx0\nroute add default via 198.18.2.1"
    )
    assert names(node.read()) == ["vx0"]
    node.ip("route add default via 198.18.0.1 metric 900")
    assert names(node.read()) == ["up0"]


def test_the_other_end_of_a_veth_is_another_uplink(make_node: Callable[[str], Node]) -> None:
    report = make_node(PAIR).read(named("up0", "far0"))
    assert names(report) == ["up0", "far0"]
    assert codes(report) == set()


@pytest.mark.kernel("macvlan")
def test_a_subinterface_and_its_nic_are_not_both_shaped(make_node: Callable[[str], Node]) -> None:
    node = make_node(PAIR + "link add link up0 part0 type macvlan mode bridge\nlink set part0 up")
    assert ("uplink-shares-nic", "part0") in codes(node.read(named("part0")))
    assert ("uplinks-stacked", "up0") in codes(node.read(named("part0", "up0")))


@pytest.mark.kernel("bond")
def test_a_bond_is_one_uplink_and_its_members_are_reported(make_node: Callable[[str], Node]) -> None:
    node = make_node(
        PAIR + "link add bond0 type bond\nlink set up0 down\nlink set up0 master bond0\n"
        "link set bond0 up\naddr add 198.18.2.2/24 dev bond0\nroute add default via 198.18.2.1"
    )
    report = node.read()
    assert names(report) == ["bond0"]
    assert "(up0)" in next(finding.message for finding in report.findings if finding.code == "uplink-is-bond")
    node.ip("link set up1 down\nlink set up1 master bond0")
    assert "(up0, up1)" in next(
        finding.message for finding in node.read().findings if finding.code == "uplink-is-bond"
    )
    assert names(node.read(named("bond0", "up1"))) == ["bond0"]


@pytest.mark.kernel("tun")
def test_a_tunnel_uplink_is_reported_and_its_nominal_speed_ignored(make_node: Callable[[str], Node]) -> None:
    node = make_node("tuntap add tun0 mode tun\nlink set tun0 up\nroute add default dev tun0")
    report = node.read()
    assert names(report) == ["tun0"]
    assert ("uplink-is-tunnel", "tun0") in codes(report)
    assert report.uplinks[0].speed_bps is None


def test_local_addresses_are_tracked(make_node: Callable[[str], Node]) -> None:
    node = make_node(PAIR)
    node.read()
    assert {"127.0.0.1", "::1", "198.18.0.2", "198.18.1.2", "fd00:77::2"} <= node.links.local_addresses()
    node.ip("addr add 198.18.0.77/32 dev up0\naddr del 198.18.1.2/24 dev up1")
    node.read()
    assert {"198.18.0.77"} <= node.links.local_addresses()
    assert "198.18.1.2" not in node.links.local_addresses()


def test_sysfs_of_another_namespace_is_reported(make_node: Callable[[str], Node]) -> None:
    report = make_node(PAIR + "route add default via 198.18.0.1").read()
    assert "sysfs-of-another-namespace" in {finding.code for finding in report.findings}


def _codes_here() -> set[str]:
    links = LinkTracker()
    try:
        return {finding.code for finding in links.read(named("up0"), now_s=0.0).findings}
    finally:
        links.close()


def test_sysfs_of_the_same_namespace_is_accepted(make_node: Callable[[str], Node]) -> None:
    program = "from tests.kernel.test_links import _codes_here; print(_codes_here())"
    inside = make_node(PAIR).namespace.command([sys.executable, "-c", program], own_sysfs=True)
    assert run_tool(inside).stdout == "set()\n"


def _as_pyroute2_sees_it() -> tuple[set[tuple[int, int, int]], set[str]]:
    """Return (family, metric, device) of the main table's default routes, and the addresses."""
    with IPRoute() as netlink:
        routes = [route for route in netlink.get_default_routes() if route.get_attr("RTA_TABLE") == 254]
        pairs = {
            (route["family"], route.get_attr("RTA_PRIORITY") or 0, hop)
            for route in routes
            for hop in [
                route.get_attr("RTA_OIF"),
                *(hop["oif"] for hop in route.get_attr("RTA_MULTIPATH") or ()),
            ]
            if hop is not None
        }
        addresses = [
            message.get_attr("IFA_LOCAL") or message.get_attr("IFA_ADDRESS") for message in netlink.get_addr()
        ]
        return pairs, set(addresses)


async def test_decoding_agrees_with_pyroute2(make_node: Callable[[str], Node]) -> None:
    node = make_node(
        PAIR + "route add default via 198.18.0.1 metric 7\nroute add default metric 9 nexthop via 198.18.1.1 "
        "nexthop via 198.18.0.1\nroute add ::/0 via fd00:78::1 metric 5\nroute add ::/0 dev up0 metric 77"
    )
    node.settle()
    routes, addresses = await asyncio.to_thread(node.namespace.call, _as_pyroute2_sees_it)
    assert len(routes) == 5
    with node.namespace.entered():
        reader = NetworkReader()
    decoded = {
        (route.family, route.metric, device)
        for route in await reader.default_routes()
        for device in route.devices
    }
    assert decoded == routes
    assert await reader.addresses() == addresses
    reader.close()


def test_a_burst_of_events_that_overruns_the_socket_loses_nothing(make_node: Callable[[str], Node]) -> None:
    node = make_node(PAIR + "route add default via 198.18.0.1")
    assert names(node.read()) == ["up0"]
    node.ip("".join(f"link set up1 mtu {1300 + number % 2}\n" for number in range(1000)))
    node.ip("route replace default via 198.18.1.1")
    node.ip("".join(f"link set far1 mtu {1300 + number % 2}\n" for number in range(2000)))
    assert names(node.read()) == ["up1"]


def test_the_socket_filter_drops_long_routes_and_link_local_addresses(
    make_node: Callable[[str], Node],
) -> None:
    node = make_node(PAIR + "route add default via 198.18.0.1")
    node.settle()
    node.read()
    list(node.links._events.drain())
    node.ip("route add 198.18.7.0/24 dev up0\nroute add fd00:7::/64 dev up0\nroute del 198.18.7.0/24 dev up0")
    node.ip("addr add fe80::7/64 dev up1 nodad\naddr del fe80::7/64 dev up1")
    assert list(node.links._events.drain()) == []
    node.ip("addr add fd00:7::7/64 dev up1 nodad\nroute add default via 198.18.1.1 metric 7")
    received: set[int] = set()
    while (
        len(received) < 2 and select.select([node.links], [], [], 5)[0]
    ):  # an IPv6 address is notified a little later
        received |= {kind for kind, _ in node.links._events.drain()}
    assert received == {rtnl.RTM_NEWADDR, rtnl.RTM_NEWROUTE}


def test_an_overrun_causes_a_full_read(
    make_node: Callable[[str], Node],
) -> None:
    """Irrelevant events fill the socket buffer, so the relevant one is lost."""
    node = make_node(PAIR + "route add default via 198.18.0.1")
    assert names(node.read()) == ["up0"]
    node.links._events._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
    node.ip("".join(f"link set far1 mtu {1300 + number % 2}\n" for number in range(50)))
    node.ip("route replace default via 198.18.1.1")
    assert node.links.has_news()
    assert names(node.read()) == ["up1"]


async def test_reads_back_off_during_an_event_storm(
    make_node: Callable[[str], Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = make_node(PAIR + "route add default via 198.18.0.1")
    clock, wake, reads_s = FakeClock(monotonic_s=0), Wake(), []

    async def read(_self: HostFacts, _inputs: object) -> None:
        reads_s.append(clock.monotonic())
        if len(reads_s) == 5:
            raise asyncio.CancelledError
        wake.set()

    async def sleep(seconds: float) -> None:
        clock.advance(seconds)

    monkeypatch.setattr("netqos.runtime.inputs.host_facts.asyncio", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(HostFacts, "read", read)
    with node.namespace.entered():
        facts = HostFacts("node", Settings(), clock)
    with pytest.raises(asyncio.CancelledError):
        await facts.run(None, wake)
    assert reads_s == pytest.approx([0, 0.05, 0.15, 0.35, 0.55])


def test_the_periodic_full_read_finds_a_missed_change(make_node: Callable[[str], Node]) -> None:
    node = make_node(PAIR + "route add default via 198.18.0.1")
    node.settle()
    first = node.read()
    list(node.links._events.drain())
    node.ip("route replace default via 198.18.1.1")
    list(node.links._events.drain())
    assert node.read() == first
    node.now_s += RECHECK_S
    assert names(node.read()) == ["up1"]


def _open_files():
    return len(list(Path("/proc/self/fd").iterdir()))


@pytest.mark.serial
@pytest.mark.real_clock
async def test_ten_thousand_polls_leak_nothing(make_node):
    node = make_node(PAIR + "route add default via 198.18.0.1")

    async def poll(times):
        for number in range(times):
            node.now_s += RECHECK_S * (number % 50 == 0)  # one in 50 is a full read
            await node.links.poll(None, now_s=node.now_s)
        gc.collect()
        return tracemalloc.get_traced_memory()[0], _open_files()

    tracemalloc.start()
    bytes_before, files_before = await poll(2500)  # fills the bounded caches of asyncio and pyroute2
    before_s = resource.getrusage(resource.RUSAGE_SELF).ru_utime
    bytes_after, files_after = await poll(10_000)
    took_s = resource.getrusage(resource.RUSAGE_SELF).ru_utime - before_s
    tracemalloc.stop()
    assert files_after == files_before
    assert bytes_after - bytes_before < 50_000
    assert took_s < 10.0

"""Which queries `LinkTracker` sends, and when. tests/kernel/test_links.py covers real namespaces."""

from __future__ import annotations

import errno
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

from netqos.host.network.links import RECHECK_S, LinkTracker
from netqos.linux.network.links import Link
from netqos.linux.network.routes import DefaultRoute, main_lookup
from netqos.model.ids import IfName
from netqos.settings.values import ConfiguredUplink

UP = 0x10001


def link(name: str, index: int, *, kind: str = "", slave: str = "", master: int = 0, lower: int = 0) -> Link:
    return Link(
        index=index, name=name, mtu=1500, flags=UP, kind=kind, slave_kind=slave, master=master, lower=lower
    )


class Kernel:
    """A `NetworkReader` that records its queries."""

    def __init__(self, *links: Link) -> None:
        self.devices = {link.index: link for link in links}
        self.routes: tuple[DefaultRoute, ...] = ()
        self.queries: list[str] = []
        self.fault: OSError | None = None
        self.after_link_dump = lambda: None

    async def link(self, name):
        self._note("link")
        return next((link for link in self.devices.values() if link.name == name), None)

    async def links(self):
        self._note("link")
        devices = dict(self.devices)
        self.after_link_dump()
        return devices

    async def rules(self):
        return (main_lookup(2),)

    async def filters(self, _device, _hook):
        return []

    async def default_routes(self):
        self._note("routes")
        return self.routes

    async def addresses(self):
        self._note("addresses")
        return frozenset({"198.18.0.2"})

    def close(self) -> None:
        pass

    def _note(self, query: str) -> None:
        self.queries.append(query)
        if self.fault is not None:
            raise self.fault

    def take_queries(self) -> set[str]:
        queries, self.queries = set(self.queries), []
        return queries


class Events:
    """A subscription that yields the test's events."""

    def __init__(self) -> None:
        self.waiting: list[tuple[int, bytes]] = []

    def drain(self) -> Iterator[tuple[int, bytes]]:
        waiting, self.waiting = self.waiting, []
        yield from waiting

    def close(self) -> None:
        pass


class Node:
    def __init__(self, kernel: Kernel, sys_root: Path) -> None:
        self.links = LinkTracker(sys_root=sys_root)
        self.links._reader.close()
        self.links._events.close()
        self.kernel, self.events = kernel, Events()
        self.links._reader = kernel  # type: ignore[assignment]
        self.links._events = self.events  # type: ignore[assignment]
        self.now_s = 0.0

    def names(self, *configured: str) -> list[str]:
        self.now_s += 1.0
        wanted = tuple(ConfiguredUplink(name=IfName(name)) for name in configured) or None
        return [uplink.name for uplink in self.links.read(wanted, now_s=self.now_s).uplinks]

    def queries_after(self, kind: int, payload: bytes) -> set[str]:
        """Return the queries that one event causes."""
        self.kernel.take_queries()
        self.events.waiting.append((kind, payload))
        self.names()
        return self.kernel.take_queries()


BOND = link("bond0", 10, kind="bond")
MEMBERS = (link("eth0", 2, slave="bond", master=10), link("eth1", 3, slave="bond", master=10))
VLAN = link("bond0.20", 20, kind="vlan", lower=10)
OTHER = link("eth9", 9)


def node(tmp_path: Path, *links: Link) -> Node:
    return Node(Kernel(*links), tmp_path)


def test_lower_devices_and_bond_members_are_resolved(tmp_path: Path) -> None:
    fake = node(tmp_path, BOND, *MEMBERS, VLAN, OTHER)
    assert fake.names("bond0.20", "eth1", "eth9") == ["bond0.20", "eth9"]
    assert fake.names("eth1", "bond0") == ["eth1"]
    assert fake.names("bond0", "eth9", "bond0") == ["bond0", "eth9"]


def test_the_driver_is_read_from_sysfs(tmp_path: Path) -> None:
    device = tmp_path / "class/net/eth9/device"
    device.mkdir(parents=True)
    (device / "driver").symlink_to("../../bus/pci/drivers/vmxnet3")
    configured = tuple(ConfiguredUplink(name=IfName(name)) for name in ("eth9", "bond0"))
    report = node(tmp_path, BOND, *MEMBERS, OTHER).links.read(configured, now_s=1)
    assert [uplink.is_paravirtual for uplink in report.uplinks] == [True, False]


@pytest.mark.parametrize(("driver", "expected"), [("gve", True), ("gvnic", True), ("ice", False)])
def test_only_gcps_nic_may_receive_more_than_its_speed(tmp_path: Path, driver: str, expected: bool) -> None:
    device = tmp_path / "class/net/eth9/device"
    device.mkdir(parents=True)
    (device / "driver").symlink_to(f"../../bus/pci/drivers/{driver}")
    (uplink,) = node(tmp_path, OTHER).links.read((ConfiguredUplink(name=IfName("eth9")),), now_s=1).uplinks
    assert uplink.may_receive_more is expected


def test_a_vlan_has_the_members_of_its_bond_that_report_a_speed(tmp_path: Path, monkeypatch) -> None:
    speeds_mbit = {"bond0": 10_000, "eth0": 10_000, "eth1": 65_535, "eth9": 1000}
    monkeypatch.setattr("netqos.host.network.links.link_speeds_mbit", lambda: speeds_mbit)
    configured = (ConfiguredUplink(name=IfName("bond0.20")),)
    (uplink,) = node(tmp_path, BOND, *MEMBERS, VLAN, OTHER).links.read(configured, now_s=1).uplinks
    assert [(member.name, member.speed_bps) for member in uplink.bond_members] == [("eth0", 10**10)]


def message(kind: str, index: int = 0, *, master: int = 0, info: str = "veth") -> bytes:
    if kind == "route":
        return struct.pack("=BBBBBBBBI", 2, 0, 0, 0, 254, 0, 0, 1, 0)
    more = struct.pack("=HHI", 8, 10, master) if master else b""
    if info:
        more += struct.pack("=HHHH4s", 12, 18, 8, 1, info.encode())
    return struct.pack("=BxHiII", 0, 1, index, 0, 0) + more


NEWLINK, DELLINK, NEWADDR, NEWROUTE, DELROUTE, NEWNEXTHOP, OVERRUN = 16, 17, 20, 24, 25, 104, 4
NEWRULE = 32
EVERYTHING = {"link", "routes", "addresses"}


@pytest.mark.parametrize(
    ("kind", "payload", "queries"),
    [
        (NEWLINK, message("link", 10), {"link", "routes"}),
        (DELLINK, message("link", 3), {"link", "routes"}),
        (NEWLINK, message("link", 77, master=10), {"link", "routes"}),
        (NEWLINK, message("link", 77), set()),
        (NEWLINK, message("link", 77, info=""), {"link", "routes"}),
        (NEWLINK, message("link", 77, master=78, info=""), set()),
        (DELLINK, message("link", 77, master=78), set()),
        (NEWROUTE, message("route"), {"link", "routes"}),
        (DELROUTE, message("route"), {"link", "routes"}),
        (NEWRULE, b"", {"link", "routes"}),
        (NEWNEXTHOP, b"", {"link", "routes"}),
        (NEWADDR, b"", {"addresses"}),
        (NEWADDR, struct.pack("=BBBBI", 2, 24, 0, 253, 3), {"addresses"}),
        (NEWADDR, struct.pack("=BBBBI", 10, 64, 0, 0, 3), {"addresses"}),
        (OVERRUN, b"", EVERYTHING),
    ],
)
def test_only_relevant_events_cause_queries(
    tmp_path: Path, kind: int, payload: bytes, queries: set[str]
) -> None:
    fake = node(tmp_path, BOND, *MEMBERS, OTHER)
    fake.kernel.routes = (DefaultRoute(family=2, metric=0, devices=(10,)),)
    assert fake.names() == ["bond0"]
    assert fake.queries_after(kind, payload) == queries
    fake.events.waiting.append((kind, payload))
    assert fake.links.has_news() == bool(queries)


def test_only_a_links_last_event_counts(tmp_path: Path) -> None:
    fake = node(tmp_path, BOND, *MEMBERS, OTHER)
    fake.names("bond0")
    joins, leaves = ((NEWLINK, message("link", 77, master=master)) for master in (10, 0))
    other = (NEWLINK, message("link", 78))
    fake.events.waiting += [joins, other, leaves]
    assert not fake.links.has_news()
    fake.events.waiting += [leaves, joins, other]
    assert fake.links.has_news()


def test_any_link_event_counts_while_an_uplink_is_missing(tmp_path: Path) -> None:
    fake = node(tmp_path, OTHER)
    assert fake.names("eth5", "eth9") == ["eth9", "eth5"]
    fake.kernel.devices[5] = link("eth5", 5)
    assert fake.names("eth5", "eth9") == ["eth9", "eth5"]  # no event yet
    fake.events.waiting.append((NEWLINK, message("link", 5)))
    assert fake.names("eth5", "eth9") == ["eth5", "eth9"]


def test_a_route_change_is_read_with_configured_uplinks_too(tmp_path: Path) -> None:
    fake = node(tmp_path, OTHER)
    fake.names("eth9")
    fake.kernel.take_queries()
    fake.events.waiting.append((NEWROUTE, message("route")))
    assert fake.names("eth9") == ["eth9"]
    assert fake.kernel.take_queries() == {"link", "routes"}


def test_a_full_read_happens_periodically_and_for_new_settings(tmp_path: Path) -> None:
    fake = node(tmp_path, OTHER)
    fake.names("eth9")
    fake.kernel.take_queries()
    fake.now_s += RECHECK_S - 2
    fake.names("eth9")
    assert fake.kernel.take_queries() == set()
    fake.now_s += 2
    fake.names("eth9")
    assert fake.kernel.take_queries() == {"link", "routes", "addresses"}
    fake.names("eth9", "eth8")
    assert fake.kernel.take_queries() == {"link", "routes", "addresses"}


def test_events_do_not_postpone_the_full_read(tmp_path: Path) -> None:
    fake = node(tmp_path, OTHER)
    fake.names("eth9")
    for _ in range(4):
        fake.now_s += RECHECK_S / 4
        fake.events.waiting.append((NEWADDR, b""))
        fake.kernel.take_queries()
        fake.names("eth9")
    assert fake.kernel.take_queries() == {"link", "routes", "addresses"}


def test_a_failed_query_keeps_the_previous_report(tmp_path: Path) -> None:
    fake = node(tmp_path, OTHER)
    fake.names("eth9")
    good = fake.links.read((ConfiguredUplink(name=IfName("eth9")),), now_s=fake.now_s)
    fake.kernel.fault = OSError(errno.EMFILE, "Too many open files")
    fake.now_s += RECHECK_S
    report = fake.links.read((ConfiguredUplink(name=IfName("eth9")),), now_s=fake.now_s)
    assert (report.uplinks, report.addresses) == (good.uplinks, good.addresses)
    assert report.findings[:-1] == good.findings
    assert report.findings[-1].code == "links-unreadable"
    assert "Too many open files" in report.findings[-1].message
    fake.kernel.fault = None
    assert fake.links.read((ConfiguredUplink(name=IfName("eth9")),), now_s=fake.now_s) == good


def test_an_event_that_arrives_during_a_read_is_not_lost(tmp_path):
    fake = node(tmp_path, BOND, *MEMBERS, OTHER)
    fake.kernel.routes = (DefaultRoute(family=2, metric=0, devices=(10,)),)
    fake.names()

    def change_the_next_uplink():
        fake.events.waiting.append((NEWLINK, message("link", 9)))
        fake.links.has_news()

    fake.kernel.routes = (DefaultRoute(family=2, metric=0, devices=(9,)),)
    fake.kernel.after_link_dump = change_the_next_uplink
    fake.queries_after(NEWROUTE, message("route"))
    assert fake.links.has_news()

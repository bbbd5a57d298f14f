"""Which real connections the window programs on the uplinks follow, and for which receiver. No backend runs."""

import asyncio
import contextlib
import fcntl
import os
import select
import socket
import struct
import threading
import time

import pytest

from netqos.host.windows import programs as window_programs
from netqos.host.windows import uplinks
from netqos.host.windows.programs import Membership
from netqos.host.windows.uplinks import NodeWindowPrograms
from netqos.linux.ebpf import tcx
from netqos.linux.ebpf.syscall import Map
from netqos.model.host_ingress import PULL_PORTS, THIN_BURST_BYTES, THIN_BYTES_PER_S
from netqos.model.host_receivers import ANY_CGROUP, PortKind
from netqos.model.windows import Group, Treatment
from netqos.rig.networks import NETWORKS, NODE, OUTSIDE, SECOND_WIRE, SERVICES, WIRE, Network
from netqos.rig.node import Rig
from testbed.bpf.node import ifindex
from testbed.bpf.programs import M
from testbed.bpf.windows import alone
from testbed.checks.keep_alives import count_keep_alives
from testbed.namespaces.cgroup_sockets import InCgroup
from testbed.namespaces.checked_download import checked_download
from testbed.waiting import pause, wait_until

LOW_BYTES = 40_000
"""At a total of 1 Mbit/s a window has about two segments, and a socket offers at least 64 kB."""
QUOTA = 20
ETHERNET = 14


def owners_of(cgroup_id, *, pulls, others):
    return {
        (cgroup_id, PortKind.PULL): pulls,
        (cgroup_id, PortKind.OTHER): others,
        (cgroup_id, PortKind.CONTROL): None,
    }


HOST = owners_of(ANY_CGROUP, pulls="pulls", others="rest")


class Node(NodeWindowPrograms):
    """The programs on a rig's node, with a lease for all receivers."""

    def __init__(self, rig, runner):
        super().__init__(time.monotonic)
        self.rig, self.run = rig, runner.run
        self.headers = {ifindex(rig.node, name): ETHERNET for name in rig.uplinks}
        self.keys = {}

    def follow(self, owners=HOST):
        keys = self.set_host(owners, self.headers)
        self.keys = {uid: key for key, uid in keys.items()}
        self.set_groups(dict.fromkeys(keys, Membership(Group.HOST)))
        self.run(self.watch(keys.keys(), {}))
        self.lower(total_bps=M, rates=alone(Group.HOST, 0))

    def received(self, uid, treatment=Treatment.BOUNDED):
        return self.read(self.keys[uid]).treated_bytes[treatment]

    def count(self, name):
        return len(list(Map(self._objects[name]).items()))

    def download(self, address=None, *, source=None, **options):
        rig = self.rig
        return checked_download(source or rig.node, rig.wire, address or rig.wire.address, **options)

    def is_bounded(self, address=None, **options):
        with self.download(address, **options) as download:
            return download.window_after() < LOW_BYTES

    def tc(self, *words):
        return self.rig.node.run(["tc", *words]).stdout


@pytest.fixture
def network():
    return Network()


@pytest.fixture
def rig(network, require_kernel):
    require_kernel(*network.features)
    with Rig(("web",), host_pods=("job",), network=network) as built:
        yield built


@pytest.fixture
def hook():
    return "tcx"


@pytest.fixture
def can_adopt():
    """Adoption would hide a handshake that was not followed."""
    return False


@pytest.fixture
def node(rig, hook, can_adopt, monkeypatch):
    monkeypatch.setattr(window_programs, "LEASE_S", 600)
    monkeypatch.setattr(window_programs, "MAX_POD_CONNECTIONS", QUOTA)
    if hook == "clsact":
        monkeypatch.setattr(tcx, "is_supported", lambda: False)
    if not can_adopt:
        monkeypatch.setattr(Node, "ADOPTING_OBJECT_FILE", Node.OBJECT_FILE)
    with rig.node.entered(), asyncio.Runner() as runner:
        programs = Node(rig, runner)
        yield programs
        runner.run(programs.unload())
        programs.close()


def on(*names):
    return pytest.mark.parametrize("network", [NETWORKS[name] for name in names], ids=names)


on_clsact = pytest.mark.parametrize("hook", ["clsact"])


@pytest.mark.parametrize("hook", [pytest.param("tcx", marks=pytest.mark.kernel("tcx")), "clsact"])
@pytest.mark.parametrize("family", [4, 6])
def test_the_hosts_downloads_are_bounded_whichever_end_connects(node, family):
    node.follow()
    assert node.is_bounded(WIRE.host(OUTSIDE, family))
    assert node.is_bounded(WIRE.host(NODE, family), is_accepted=True)
    assert node.received("rest") > 1_800_000
    assert node.count("nq_connections") == 0


def test_the_ports_choose_the_receiver_and_spare_the_control_plane(node, rig):
    node.follow()
    for port in PULL_PORTS:
        assert node.is_bounded(port=port)
    assert node.received("rest") == 0
    pulled_bytes = node.received("pulls")
    assert node.is_bounded(port=2049)
    assert node.is_bounded(port=22)
    assert node.is_bounded(rig.node.address, port=443, is_accepted=True)
    assert node.received("pulls") == pulled_bytes
    for port in (2379, 2380, 6443, 10250):
        assert not node.is_bounded(port=port)
    for port in (2379, 2380, 6443, 10250, 22):
        assert not node.is_bounded(rig.node.address, port=port, is_accepted=True)


def test_the_deepest_listed_cgroup_chooses_the_receiver(node, rig):
    outer = rig.host_pods["job"].cgroup
    container, critical = outer / "container", outer / "critical"
    for folder in (container, critical):
        folder.mkdir()
    node.follow(
        HOST
        | owners_of(outer.stat().st_ino, pulls="job", others="job")
        | owners_of(critical.stat().st_ino, pulls=None, others=None)
    )
    assert node.is_bounded(source=InCgroup(rig, container), port=443)
    assert node.is_bounded(rig.node.address, source=InCgroup(rig, container), is_accepted=True)
    assert not node.is_bounded(source=InCgroup(rig, critical), port=443)
    assert not node.is_bounded(rig.node.address, source=InCgroup(rig, critical), is_accepted=True)
    assert node.received("job") > 1_800_000
    assert node.received("pulls") == node.received("rest") == 0


def test_a_running_connection_follows_a_change_of_its_receiver(node, rig):
    job = rig.host_pods["job"].cgroup
    node.follow()
    with node.download(source=InCgroup(rig, job)) as download:
        for receiver in ("job", None, "rest", "job"):
            node.follow(HOST | owners_of(job.stat().st_ino, pulls=receiver, others=receiver))
            before = receiver and node.received(receiver)
            assert (download.window_after() < LOW_BYTES) == bool(receiver)
            assert node.count("nq_connections") == bool(receiver)
            assert not receiver or node.received(receiver) > before + 500_000  # less one flight
        node.follow()
        assert download.window_after() < LOW_BYTES
        assert node.count("nq_owners") == len(HOST)


@pytest.mark.kernel("nft")
@pytest.mark.parametrize("hook", [pytest.param("tcx", marks=pytest.mark.kernel("tcx")), "clsact"])
def test_a_keep_alive_for_gateways_leaves_the_connection_with_its_receiver(node, rig):
    job = rig.host_pods["job"].cgroup
    node.follow(HOST | owners_of(job.stat().st_ino, pulls="job", others="job"))
    with node.download(source=InCgroup(rig, job)) as download:
        assert download.window_after() < LOW_BYTES
        keep_alives = count_keep_alives(rig.wire)
        assert download.window_after(4 << 20) < LOW_BYTES
        assert keep_alives() == 1
    assert node.received("rest") == 0


def test_a_slow_connection_is_left_alone_until_it_has_once_been_fast(node):
    message_bytes = THIN_BURST_BYTES // 2
    node.follow()
    with node.download(port=443) as download:
        for _ in range(8):
            assert download.window_after(message_bytes) > LOW_BYTES
            pause(message_bytes / THIN_BYTES_PER_S)
        assert node.count("nq_connections") == 0
        assert not any(node.read(node.keys["pulls"]).treated_bytes.values())
        assert download.window_after() < LOW_BYTES
        pause(2)
        assert download.window_after(1000) < LOW_BYTES
        assert download.window_after(1000) < LOW_BYTES


def test_a_download_is_bounded_from_its_start(node):
    node.follow()
    with node.download(port=443) as download:
        assert download.window_after(400_000) < LOW_BYTES


@on("routed-masquerade", "bridge-masquerade", "uplink-bridge-unfiltered", "macvlan", "ipvlan")
@pytest.mark.parametrize("can_adopt", [True])
def test_a_pods_connections_leave_no_trace(node, rig, network):
    pod = rig.pod("web")
    node.follow()
    with socket.create_server(("", 8080), family=socket.AF_INET6, dualstack_ipv6=True):
        for family, address in zip((4, 6), rig.addresses("web"), strict=True):
            ends = [{"address": WIRE.host(OUTSIDE, family), "port": 443}]
            if network.is_on_wire:  # the host listens on the same port
                ends.append({"address": address, "port": 8080, "is_accepted": True})
            for end in ends:
                with node.download(source=pod, **end) as download:
                    assert download.window_after() > LOW_BYTES
                    assert node.count("nq_host_starts") == node.count("nq_connections") == 0
    assert node.is_bounded()


@on("services")
def test_the_hosts_download_through_a_service_is_bounded(node):
    node.follow()
    for family in (4, 6):
        assert node.is_bounded(SERVICES.host(OUTSIDE, family))


@on("second-uplink")
def test_all_uplinks_have_the_same_receivers(node, rig):
    node.follow()
    assert node.is_bounded()
    assert node.is_bounded(SECOND_WIRE.host(OUTSIDE, 4))
    # Now the data comes through the second uplink, and the ACKs leave through the first.
    rig.node.set_sysctls({f"net/ipv4/conf/{name}/rp_filter": 0 for name in ("all", *rig.uplinks)})
    rig.wire.set_sysctls({f"net/ipv4/conf/{name}/rp_filter": 0 for name in ("all", "wire0")})
    rig.wire.run(["ip", "route", "add", rig.node.address, "via", SECOND_WIRE.host(NODE, 4)])
    assert node.is_bounded()
    assert node.received("rest") > 2_700_000


@contextlib.contextmanager
def headerless_link(rig):
    """Join the node, 10.77.0.1, and the wire, 10.77.0.2, by two tun devices and a thread."""
    stopping = threading.Event()

    def carry(first, second):
        while not stopping.is_set():
            for end in select.select([first, second], [], [], 0.1)[0]:
                os.write(second if end == first else first, os.read(end, 2000))

    with contextlib.ExitStack() as stack:
        ends = []
        for number, namespace in enumerate((rig.node, rig.wire), start=1):
            with namespace.entered():
                ends.append(os.open("/dev/net/tun", os.O_RDWR))
            stack.callback(os.close, ends[-1])
            fcntl.ioctl(ends[-1], 0x400454CA, struct.pack("16sH22x", b"tun0", 0x1001))  # TUNSETIFF, no info
            namespace.run(["ip", "address", "add", f"10.77.0.{number}/24", "dev", "tun0"])
        for namespace in (rig.node, rig.wire):
            namespace.set_sysctls({"net/ipv6/conf/tun0/disable_ipv6": 1})
            namespace.run(["ip", "link", "set", "tun0", "up"])
        thread = threading.Thread(target=carry, args=ends)
        thread.start()
        stack.callback(thread.join)
        stack.callback(stopping.set)
        yield


@pytest.mark.kernel("tun")
def test_an_uplink_needs_no_ethernet_header(node, rig):
    with headerless_link(rig):
        node.headers = {ifindex(rig.node, "tun0"): 0}
        node.follow()
        wait_until(lambda: node.is_bounded("10.77.0.2"))


@pytest.mark.real_clock
@pytest.mark.parametrize("can_adopt", [True])
def test_older_connections_are_adopted(node, rig):
    with (
        node.download(port=2049) as mount,
        node.download(rig.node.address6, is_accepted=True) as accepted,
    ):
        assert min(mount.window_after(), accepted.window_after()) > LOW_BYTES
        node.follow()
        wait_until(lambda: max(mount.window_after(), accepted.window_after()) < LOW_BYTES)


def test_an_older_connection_that_cannot_be_adopted_is_counted(node):
    with node.download() as download:
        node.follow()
        assert download.window_after() > LOW_BYTES
        assert node.received("rest", Treatment.UNKNOWN_SCALE) > 500_000


def test_no_number_of_slow_connections_costs_a_download_its_bound(node, rig):
    node.follow()
    rule = "type filter hook input priority 0; tcp dport < 100 drop;"
    rig.wire.run(["nft", f"table ip silent {{ chain in {{ {rule} }}; }}"])
    with contextlib.ExitStack() as stack:
        for _ in range(2 * QUOTA):
            stack.enter_context(node.download()).window_after(1000)
        running = stack.enter_context(node.download())
        for number in range(40_000):
            if number % 2000 == 0:
                assert running.window_after(400_000) < LOW_BYTES
            with socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as client:
                client.connect_ex((rig.wire.address, 1 + number % 99))
        assert node.count("nq_host_starts") > 10_000
        assert node.is_bounded()


def test_connections_that_were_fast_and_are_idle_make_room_for_a_download(node):
    node.follow()
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(node.download()) for _ in range(QUOTA)]
        idle[0].window_after(200_000)
        node.make_room(time.monotonic() + 2 * uplinks.CROWDED_IDLE_S)
        assert node.count("nq_connections") == 1
        for download in idle:
            download.window_after(200_000)
        with node.download() as download:
            assert download.window_after() > LOW_BYTES
            assert node.received("rest", Treatment.TABLE_FULL) > 500_000
            node.make_room(time.monotonic() + 2 * uplinks.CROWDED_IDLE_S)
            assert download.window_after() < LOW_BYTES
        assert idle[0].window_after() < LOW_BYTES


def test_no_offer_is_taken_back_after_the_programs_have_missed_packets(node):
    node.follow()
    with node.download() as download:
        assert download.window_after() < LOW_BYTES
        node.run(node.detach(node.headers))
        assert download.window_after(1000) > LOW_BYTES
        node.follow()
        assert download.window_after(1000) > LOW_BYTES
        assert node.count("nq_connections") == 0
    assert node.is_bounded()


@on_clsact
def test_the_qdisc_goes_with_the_programs_only_if_netqos_added_it_and_no_other_filter_uses_it(node, rig):
    def has_qdisc_afterwards():
        node.follow({})
        assert "netqos" not in node.tc("filter", "show", "dev", rig.uplink, "ingress")
        return "clsact" in node.tc("qdisc", "show", "dev", rig.uplink)

    foreign = ("filter", "add", "dev", rig.uplink, "egress", "protocol", "ip", "prio")
    node.follow()
    assert not has_qdisc_afterwards()
    node.follow()
    node.tc(*foreign, "2", "u32", "match", "ip", "dport", "9", "0xffff")
    assert has_qdisc_afterwards()
    node.tc("filter", "del", "dev", rig.uplink, "egress")
    node.follow()
    assert has_qdisc_afterwards()
    node.tc(*foreign, "1", "u32", "match", "ip", "dport", "9", "0xffff")
    node.follow()
    assert node.is_bounded()


@on_clsact
@on("second-uplink")
def test_an_uplink_with_an_ingress_qdisc_is_reported_and_left_as_it_is(node, rig):
    node.tc("qdisc", "add", "dev", rig.uplink, "ingress")
    node.follow()
    assert node.problems.keys() == {ifindex(rig.node, rig.uplink)}
    assert not node.tc("filter", "show", "dev", rig.uplink, "ingress")
    assert not node.is_bounded()
    assert node.is_bounded(SECOND_WIRE.host(OUTSIDE, 4))

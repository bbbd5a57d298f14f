"""Real packets on each kind of pod network. Counters show their slots, and fq enforces their departure times."""

import fcntl
import os
import socket
import struct
import time
from dataclasses import replace
from pathlib import Path

import pytest

from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.rules import IpMatch
from netqos.rig.meter import Meter, Source
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic, arriving
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.values import (
    CRITICAL_SLOT,
    FIRST_SLOT,
    HOST_SLOT,
    UNKNOWN_SLOT,
    Mode,
    Policy,
    Program,
    SlotRule,
    Uplink,
)
from testbed.bpf.node import add_fq, attach_all, counted, deliver, ifindex
from testbed.bpf.programs import M, slot
from testbed.rates import GSO_BYTES, Bounds, assert_rates, at_least
from testbed.waiting import wait_until

TX, RX = Direction
WEB, API = FIRST_SLOT, FIRST_SLOT + 1


@pytest.fixture
def datapath(root):
    with Datapath.open(root) as opened:
        for number in (WEB, API):
            opened.set_slot(number, slot())
        yield opened


def passed_bytes(datapath, number, direction):
    counters = datapath.counters().get((number, direction))
    return counters.bytes if counters else 0


@pytest.mark.parametrize(
    "name",
    ["routed-masquerade", "bridge-masquerade", "vxlan-masquerade", "vxlan-ipv6", "uplink-bridge-unfiltered"],
)
@pytest.mark.parametrize("by", ["device", "address"])
def test_pod_is_charged_once_for_outside_traffic_and_not_for_local(datapath, name, by, require_kernel):
    network = NETWORKS[name]
    require_kernel(*network.features)
    with Rig(pods=("web", "api"), network=network) as rig:
        attach_all(rig, datapath)
        table = datapath.addresses if by == "device" else datapath.devices
        for key in table.items():
            table.delete(key)
        web, outside = rig.pod("web"), rig.remote or rig.wire
        for sender, receiver in ((web, outside), (outside, web), (web, rig.pod("api")), (rig.node, web)):
            for address in filter(None, (receiver.address, receiver.address6)):
                deliver(sender, receiver, address=address)
        for direction in Direction:
            assert 20_000 < passed_bytes(datapath, WEB, direction) / len(network.families) < 25_000
            assert passed_bytes(datapath, API, direction) < 3000


def test_counters_equal_the_bytes_of_the_segments(rig, datapath):
    attach_all(rig, datapath)
    for sender, receiver in ((rig.pod("web"), rig.wire), (rig.wire, rig.pod("web"))):
        with receiver.entered():
            sink = socket.socket(type=socket.SOCK_DGRAM)
        with sink, sender.entered(), socket.socket(type=socket.SOCK_DGRAM) as source:
            sink.bind((receiver.address, 0))
            source.setsockopt(socket.IPPROTO_UDP, 103, 1000)  # UDP_SEGMENT
            source.sendto(bytes(30_000), sink.getsockname())
    wait_until(lambda: counted(datapath, WEB, RX))
    assert [passed_bytes(datapath, WEB, direction) for direction in Direction] == [30 * 1042] * 2
    assert datapath.host_ingress_bytes(0) < 1000


def test_forged_source_address_is_charged_to_the_sender(rig, datapath):
    attach_all(rig, datapath)
    datapath.addresses.set(rig.pod("web").address, API)
    deliver(rig.pod("web"), rig.wire)
    assert (counted(datapath, WEB), counted(datapath, API)) == (20, 0)


def test_host_and_unknown_pods(rig, datapath):
    attach_all(rig, datapath)
    deliver(rig.node, rig.wire)
    deliver(rig.add_pod("new"), rig.wire, 40)
    deliver(rig.wire, rig.node)
    assert 20 <= counted(datapath, HOST_SLOT) < 30
    assert 40 <= counted(datapath, UNKNOWN_SLOT) < 50
    assert 20 * 1042 <= datapath.host_ingress_bytes(0) < 22 * 1042


def test_host_network_pod_is_found_by_its_deepest_cgroup(datapath):
    with Rig(host_pods=("agent",)) as rig:
        agent = rig.place("agent")
        attach_all(rig, datapath)
        (agent.cgroup / "inner/container").mkdir(parents=True)
        datapath.cgroups.set(agent.cgroup.stat().st_ino, CRITICAL_SLOT)
        datapath.cgroups.set((agent.cgroup / "inner").stat().st_ino, WEB)
        datapath.set_slot(API, slot(Level.L2, parent=WEB, direction=TX))
        datapath.set_rules(WEB, TX, [SlotRule(matches=(IpMatch(networks=("fd00::/8",)),), slot=API)])

        def send(cgroup, address, count):
            (agent.cgroup / cgroup / "cgroup.procs").write_text(str(os.getpid()))
            deliver(rig.node, rig.wire, count, address=address)

        agent.call(send, ".", rig.wire.address, 3)
        agent.call(send, "inner/container", rig.wire.address, 5)
        agent.call(send, "inner/container", rig.wire.address6, 7)
    assert [counted(datapath, number) for number in (CRITICAL_SLOT, WEB, API)] == [3, 5, 7]


@pytest.mark.kernel("tun")
def test_uplink_without_an_ethernet_header(rig, datapath):
    with rig.node.entered(), Path("/dev/net/tun").open("r+b", buffering=0) as tun:
        fcntl.ioctl(tun, 0x400454CA, struct.pack("16sH", b"tun0", 0x1001))  # TUNSETIFF: IFF_TUN | IFF_NO_PI
        rig.node.run(["ip", "-batch", "-"], text="addr add 192.0.2.1/24 dev tun0\nlink set tun0 up\n")
        datapath.uplinks.set(ifindex(rig.node, "tun0"), Uplink(is_ethernet=False))
        datapath.hooks.attach(ifindex(rig.node, "tun0"), Program.TO_WIRE)
        datapath.addresses.set("192.0.2.1", WEB)
        with socket.socket(type=socket.SOCK_DGRAM) as source:
            source.sendto(bytes(100), ("192.0.2.2", 9))
    assert passed_bytes(datapath, WEB, TX) == 128


def transfer_s(sender, receiver, address, size):
    """Return the time that a TCP transfer takes."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with receiver.entered():
        server = socket.create_server((address, 0), family=family)

    def upload(endpoint):
        with socket.create_connection(endpoint) as connection:
            connection.sendall(bytes(size))

    with server:
        call = sender.fork(upload, server.getsockname()[:2])
        with server.accept()[0] as connection:
            start_s = time.monotonic()
            while connection.recv(1 << 20):
                pass
            elapsed_s = time.monotonic() - start_s
    call.result()
    return elapsed_s


@pytest.mark.kernel("fq", "vxlan", "bridge")
@pytest.mark.parametrize("name", ["vxlan-masquerade", "vxlan-ipv6"])
def test_fq_delays_egress_and_held_acks_slow_ingress_inside_a_tunnel(datapath, name):
    with Rig(pods=("web",), network=NETWORKS[name]) as rig:
        add_fq(rig, rig.uplink)
        attach_all(rig, datapath)
        datapath.set_slot(WEB, slot(limit_bps=40 * M))
        web = rig.pod("web")
        for direction, mode, sender, receiver in (
            (TX, Mode.EDT, web, rig.remote),
            (RX, Mode.HOLD, rig.remote, web),
        ):
            # Nothing reaches a horizon of a second, so only the delays can slow the transfer.
            datapath.set_policy(0, direction, Policy(mode=mode, horizon_ns=10**9))
            sender.set_sysctls({"net/ipv4/tcp_wmem": "4096 16384 500000"})
            assert transfer_s(sender, receiver, receiver.address or receiver.address6, 4 * M) > 0.6
            assert datapath.counters()[WEB, direction].drops == 0


@pytest.mark.serial
@pytest.mark.kernel("fq", "tool:iperf3")
def test_fast_download_does_not_starve_an_upload_at_a_low_limit(rig, datapath):
    add_fq(rig, rig.uplink)
    attach_all(rig, datapath)
    datapath.set_policy(0, TX, Policy(mode=Mode.EDT))
    datapath.set_policy(0, RX, Policy(mode=Mode.HOLD))
    datapath.set_slot(WEB, replace(slot(), limit_bps=PerDirection(tx=M, rx=1000 * M)))
    with Traffic(rig) as traffic:
        download, upload = traffic.tcp("web", towards_pod=True), traffic.tcp("web")
        download.start()
        wait_until(lambda: passed_bytes(datapath, WEB, RX) > 10 * M)
        upload.start()
        # The download's ACKs may take half of the egress limit.
        expected = {
            "up": Bounds(low_bps=0.45 * M, high_bps=1.05 * M, burst_bytes=GSO_BYTES),
            "down": at_least(20 * M),
        }
        with Meter(rig.wire, {"up": Source(port=upload.port), "down": arriving(rig, "web", RX)}) as meter:
            assert_rates(meter, expected, windows=2, window_s=1.5)

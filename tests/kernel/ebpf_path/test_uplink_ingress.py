"""Ingress that passes no pod device, one frame at a time: the host's connections, and ipvlan and macvlan pods."""

import ipaddress
import os
import struct
import time

import pytest

from netqos.linux.ebpf.syscall import Map
from netqos.model.host_ingress import THIN_BURST_BYTES, THIN_BYTES_PER_S
from netqos.model.levels import Direction, Level
from netqos.model.rules import PortMatch, PortRange
from netqos_ebpf.kernel import layout
from netqos_ebpf.kernel.values import (
    CRITICAL_SLOT,
    DOWNLOADS_SLOT,
    FIRST_SLOT,
    HOST_SLOT,
    Downloads,
    Mode,
    Policy,
    SlotRule,
    Uplink,
)
from testbed.bpf.programs import (
    DROP,
    LOOPBACK,
    PASS,
    SECOND,
    SYN,
    TCP,
    UDP,
    K,
    M,
    bands,
    frame,
    run,
    slot,
)
from tests.kernel.ebpf_path.overlays import OVERLAYS

TX, RX = Direction
VETH_POD, WORKLOAD, RULE = FIRST_SLOT, FIRST_SLOT + 1, FIRST_SLOT + 2
V4, V6 = ("10.0.0.1", "10.9.9.9"), ("fd00::1", "fd00::9")
FLOW = struct.Struct("=qqqI4x")


@pytest.fixture
def host(path):
    """Programs whose frames belong to a socket of the host. Downloads are in L2, and a second may be queued."""
    path.uplinks.set(LOOPBACK, Uplink(has_flows=True, has_siblings=True))
    path.set_downloads(Downloads(level=Level.L2))
    path.set_slot(WORKLOAD, slot(limit_bps=100 * K, by_flow=True))
    path.set_policy(0, RX, Policy(mode=Mode.HOLD, total_bps=M, levels=bands(M), horizon_ns=SECOND))
    for number in (CRITICAL_SLOT, WORKLOAD):
        path.cgroups.set(number, number)
    return path


@pytest.fixture
def one_cpu():
    """Stay on one CPU, because an LRU map does not evict the latest entries of another CPU."""
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})
    yield
    os.sched_setaffinity(0, allowed)


def send(path, addresses=V4, *, sender=HOST_SLOT, port=1, wrap=bytes, **fields):
    """Send a frame, by default a bare ACK, from a socket whose cgroup has the slot `sender`."""
    data = frame(*addresses, ports=(port, 2), **{"protocol": TCP, "payload": 0} | fields)
    return run(path, "netqos_to_wire", wrap(data), mark=sender)


def receive(path, addresses=V4, *, port=1, repeat=1, wrap=bytes, program="netqos_from_wire", **fields):
    data = frame(*reversed(addresses), ports=(2, port), **{"protocol": TCP, "payload": 946} | fields)
    return run(path, program, wrap(data), repeat=repeat)


def offered(path):
    """Return the packets that each slot has received or dropped."""
    return {
        key[0]: counters.packets + counters.drops for key, counters in path.counters().items() if key[1] is RX
    }


def flows(path):
    return Map(path.descriptors["nq_flows"])


def age(path, seconds):
    """Move the times of every connection into the past."""
    for key, value in flows(path).items():
        *times, number = FLOW.unpack(value)
        flows(path).set(key, FLOW.pack(*(time_ns - int(seconds * SECOND) for time_ns in times), number))


@pytest.mark.parametrize("addresses", [V4, V6])
@pytest.mark.parametrize("protocol", [TCP, UDP])
def test_a_workloads_connection_is_limited_once_it_has_sent(host, addresses, protocol):
    assert receive(host, addresses, protocol=protocol, repeat=100).verdict == PASS
    send(host, addresses, sender=WORKLOAD, protocol=protocol)
    receive(host, addresses, protocol=TCP + UDP - protocol)
    receive(host, addresses, protocol=protocol, port=3)
    receive(host, (addresses[0], str(ipaddress.ip_address(addresses[1]) + 2**24)), protocol=protocol)
    assert offered(host) == {}
    unshaped_bytes = host.host_ingress_bytes(0)
    assert receive(host, addresses, protocol=protocol, repeat=1000).verdict == DROP
    assert offered(host) == {WORKLOAD: 1000}
    assert host.host_ingress_bytes(0) == unshaped_bytes


@pytest.mark.parametrize(
    ("mode", "overlay", "sender"),
    [
        (Mode.HOLD, None, HOST_SLOT),
        (Mode.EDT, None, WORKLOAD),
        (Mode.HOLD, "vxlan", HOST_SLOT),
        (Mode.HOLD, "geneve", WORKLOAD),
        (Mode.HOLD, "ipip", WORKLOAD),
    ],
)
def test_only_a_shaped_connection_is_held(host, mode, overlay, sender):
    wrap, shaped = OVERLAYS.get(overlay, bytes), DOWNLOADS_SLOT if sender == HOST_SLOT else sender
    host.set_policy(0, RX, Policy(mode=mode, total_bps=100 * K, levels=bands(100 * K), horizon_ns=SECOND))
    send(host, sender=sender, wrap=wrap)
    send(host, port=3, wrap=wrap)
    receive(host, repeat=100, wrap=wrap)
    assert list(offered(host)) == [shaped]
    assert send(host, sender=sender, wrap=wrap).tstamp
    if not overlay:  # the uplink tells an overlay's connections apart only by their bare ACKs
        assert send(host, sender=sender, payload=10).tstamp
    assert not send(host, port=3, wrap=wrap, payload=10).tstamp
    assert not send(host, port=3, wrap=wrap).tstamp
    assert {number for number, direction in host.counters() if direction is TX} == {sender, HOST_SLOT}


def test_a_connection_is_a_download_only_above_its_budget(host):
    start_s = time.monotonic()
    send(host)
    receive(host, repeat=THIN_BURST_BYTES // 1000)
    for _ in range(5):
        age(host, 1)
        receive(host, repeat=THIN_BYTES_PER_S // 1000)
    assert offered(host) == {}
    receive(host, repeat=200)
    assert 199 - 32 * (time.monotonic() - start_s) <= offered(host)[DOWNLOADS_SLOT] <= 200
    assert host.level_counters(0, RX).l2.packets
    before = offered(host)
    age(host, 1.1)
    receive(host)
    assert offered(host) == before


@pytest.mark.parametrize(
    ("sent", "received"),
    [
        ({"sender": CRITICAL_SLOT}, {}),
        ({"protocol": UDP}, {"protocol": UDP}),
        ({"flags": SYN}, {}),
        ({}, {"payload": 0}),
    ],
    ids=["critical", "udp", "half-open", "upload"],
)
def test_the_rest_of_the_host_is_never_touched(host, sent, received):
    send(host, **sent)
    assert receive(host, repeat=2000, **received).verdict == PASS
    assert offered(host) == {}


@pytest.mark.parametrize(
    "change",
    [
        lambda path: send(path, sender=CRITICAL_SLOT),
        lambda path: path.set_slot(WORKLOAD, slot(Level.L0)),
        lambda path: path.delete_slot(WORKLOAD),
        lambda path: path.uplinks.set(LOOPBACK, Uplink()),
        lambda path: age(path, 10),
    ],
    ids=["ports-reused", "unlimited", "deleted", "turned-off", "expired"],
)
def test_a_connection_is_released(host, change):
    send(host, sender=WORKLOAD)
    change(host)
    receive(host)
    assert offered(host) == {}


def test_a_udp_receiver_stays_limited_without_sending_again(host):
    send(host, sender=WORKLOAD, protocol=UDP)
    for _ in range(3):
        age(host, 4)
        receive(host, protocol=UDP)
    assert offered(host) == {WORKLOAD: 3}


@pytest.mark.parametrize("addresses", [V4, V6])
def test_the_first_fragment_is_charged_for_its_datagram(host, addresses):
    send(host, addresses, sender=WORKLOAD, protocol=UDP)
    first = bytearray(frame(*reversed(addresses), ports=(2, 1), payload=992, offset=0))
    struct.pack_into("!H", first, len(first) - 996, 8000)
    run(host, "netqos_from_wire", bytes(first))
    assert host.counters()[WORKLOAD, RX].bytes == 8 * len(first)


@pytest.mark.parametrize("is_sibling", [False, True])
def test_ingress_rules_apply(host, is_sibling):
    host.set_slot(RULE, slot(Level.L2, 100 * K, parent=WORKLOAD, direction=RX))
    match = PortMatch(ranges=(PortRange(low=2, high=2),))
    host.set_rules(WORKLOAD, RX, [SlotRule(matches=(match,), slot=RULE, dscp=10)])
    if is_sibling:
        host.set_sibling(V4[0], WORKLOAD)
    sender = HOST_SLOT if is_sibling else WORKLOAD
    send(host, sender=sender)
    assert receive(host, repeat=100).data[15] == 10 << 2
    assert offered(host) == {RULE: 100}
    assert send(host, sender=sender).tstamp


@pytest.mark.parametrize("addresses", [V4, V6])
@pytest.mark.parametrize("direction", Direction)
def test_a_sibling_is_charged_once_and_seen(host, addresses, direction):
    host.set_slot(WORKLOAD, slot())
    host.set_slot(VETH_POD, slot(limit_bps=M, limits_local=True))
    host.set_sibling(addresses[0], WORKLOAD)
    assert host.siblings() == {addresses[0]: (WORKLOAD, False)}
    if direction is TX:
        send(host, addresses)
    else:
        run(host, "wire_to_pod", frame(*reversed(addresses)), ingress_ifindex=LOOPBACK)
    assert {key: counters.packets for key, counters in host.counters().items()} == {(WORKLOAD, direction): 1}
    assert host.siblings() == {addresses[0]: (WORKLOAD, True)}


def test_a_veth_pod_is_charged_only_on_its_device(host):
    host.addresses.set(V4[0], VETH_POD)
    send(host, sender=WORKLOAD)  # through an eBPF CNI, which keeps the socket
    receive(host, program="wire_to_pod")
    assert offered(host) == {VETH_POD: 1}


@pytest.mark.usefixtures("one_cpu")
def test_a_full_table_drops_nothing_and_still_learns(host):
    table, entries = flows(host), layout.MAPS["nq_flows"].entries
    send(host, sender=WORKLOAD, port=3)
    run(host, "new_connection", frame(protocol=TCP, payload=0), repeat=3 * entries)
    assert len(table.items()) > 0.9 * entries
    send(host, sender=CRITICAL_SLOT)
    assert [receive(host, port=port, repeat=1000).verdict for port in (1, 3)] == [PASS, PASS]
    assert offered(host) == {}
    send(host, sender=WORKLOAD, port=3)
    assert receive(host, port=3, repeat=1000).verdict == DROP


def test_downloads_have_the_weight_of_four_pods(host):
    """A greedy slot of the weight w fills w / (w + 1) of the horizon, which is a second."""
    send(host)
    start_s = time.monotonic()
    receive(host, repeat=1000)
    queued_s = host.lending(0, RX).backlog_ns.l2 / SECOND
    assert 0.75 - (time.monotonic() - start_s) < queued_s < 0.9

"""Mode hold, one frame at a time: what waits on the way out, and when ingress waits itself."""

import time
from dataclasses import replace

import pytest

from netqos.model.levels import Direction, PerDirection
from netqos_ebpf.kernel.values import Mode, Policy
from netqos_ebpf.plan.objects import FQ_LIMIT
from testbed.bpf.programs import LOOPBACK, MS, PASS, SECOND, TCP, UDP, M, frame, run, slot
from tests.kernel.ebpf_path.packets import POD, send

TX, RX = Direction
IPV4, IPV6 = ("10.0.0.1", "10.9.9.9"), ("fd00::1", "fd00:9::9")
HELD_NS = 900 * MS


@pytest.fixture
def path(path):
    path.set_policy(0, TX, Policy(mode=Mode.EDT))
    path.set_policy(0, RX, Policy(mode=Mode.HOLD))
    path.set_slot(POD, replace(slot(), limit_bps=PerDirection(tx=None, rx=M)))
    return path


def incoming(addresses=IPV4, *, port=80, protocol=TCP, payload=1000):
    return frame(*reversed(addresses), ports=(port, 5000), protocol=protocol, payload=payload)


def outgoing(addresses=IPV4, *, port=80, protocol=TCP, payload=1000):
    return frame(*addresses, ports=(5000, port), protocol=protocol, payload=payload)


def download(path, data):
    """Receive what the limit needs `HELD_NS` for, and return the last packet's result."""
    return send(path, data=data, direction=RX, wire_bytes=1250, repeat=91)


@pytest.mark.parametrize("addresses", [IPV4, IPV6], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize(("protocol", "payload"), [(TCP, 0), (TCP, 1000), (UDP, 30)])
def test_whatever_a_pod_sends_on_a_held_connection_waits(path, addresses, protocol, payload):
    start_ns = time.monotonic_ns()
    assert download(path, incoming(addresses, protocol=protocol))[:2] == (PASS, 0)
    held_ns = send(path, data=outgoing(addresses, protocol=protocol, payload=payload)).tstamp
    assert start_ns + HELD_NS <= held_ns <= time.monotonic_ns() + HELD_NS


@pytest.mark.parametrize("payload", [0, 1000], ids=["bare ACK", "response"])
def test_a_thin_connection_beside_a_held_one_does_not_wait(path, payload):
    download(path, incoming())
    send(path, data=incoming(port=81, payload=100), direction=RX)
    assert send(path, data=outgoing(port=81, payload=payload)).tstamp == 0


def test_of_a_connection_with_other_headers_on_its_way_in_only_bare_acks_wait(path):
    """A CNI's program can translate a Service's address after netqos's has run."""
    download(path, incoming())
    assert send(path, data=outgoing(port=8080, payload=0)).tstamp
    assert send(path, data=outgoing(port=8080)).tstamp == 0


def test_a_connection_stays_held_behind_nat(path):
    download(path, incoming())
    run(path, "netqos_from_pod", outgoing())
    masqueraded = outgoing(("192.0.2.1", IPV4[1]))
    assert run(path, "netqos_to_wire", masqueraded, ingress_ifindex=LOOPBACK).tstamp


def test_a_flood_on_a_held_connection_cannot_fill_fq(path):
    download(path, incoming(protocol=UDP))
    results = [run(path, "pod_to_wire", outgoing(protocol=UDP)) for _ in range(FQ_LIMIT // 2)]
    assert {result.verdict for result in results} == {PASS}
    assert results[0].tstamp
    assert not results[-1].tstamp


def test_data_that_waits_for_the_pods_egress_limit_is_not_held_too(path):
    """Held packets fill the socket's buffer, so the pod would send less than its limit."""
    path.set_slot(POD, replace(slot(), limit_bps=PerDirection(tx=M, rx=M)))
    download(path, incoming(protocol=UDP))
    departures_ns = [send(path, data=outgoing(protocol=UDP), wire_bytes=1250).tstamp for _ in range(20)]
    assert departures_ns[-1] - departures_ns[-2] == pytest.approx(10 * MS, rel=0.01)


def test_a_held_connection_that_uploads_in_bulk_has_only_its_bare_acks_held(path):
    download(path, incoming())
    assert send(path, data=outgoing(), wire_bytes=30_000).tstamp
    assert not send(path, data=outgoing(), wire_bytes=30_000).tstamp
    assert not send(path, data=outgoing(payload=100)).tstamp, "it would arrive after later data"
    assert send(path, data=outgoing(payload=0)).tstamp


def test_data_in_the_pods_own_backlog_also_makes_its_connection_a_bulk_one(path):
    path.set_slot(POD, replace(slot(), limit_bps=PerDirection(tx=10 * M, rx=M)))
    download(path, incoming())
    send(
        path, data=outgoing(), wire_bytes=1250, repeat=30
    )  # a backlog of packets that are too small to count
    send(path, data=outgoing(), wire_bytes=30_000, repeat=2)
    time.sleep(0.15)  # until these have left
    assert send(path, data=outgoing()).tstamp <= time.monotonic_ns() + 100 * MS


def test_a_held_reply_takes_no_room_in_fq_from_the_pods_uploads(path):
    path.set_slot(POD, replace(slot(), limit_bps=PerDirection(tx=1000 * M, rx=M)))
    download(path, incoming())
    assert send(path, data=outgoing(payload=0)).tstamp
    for _ in range(10):
        send(path, data=outgoing(port=99, protocol=UDP), repeat=1000)
        time.sleep(0.01)  # until these have left
    assert path.counters()[POD, TX].drops == 0


def test_a_pod_without_a_device_is_held_in_the_slot_of_an_earlier_pod_with_one(path):
    download(path, incoming())
    assert not send(path, data=outgoing(port=8080)).tstamp
    path.addresses.set(IPV4[0], POD)
    assert run(path, "netqos_to_wire", outgoing(), ingress_ifindex=LOOPBACK).tstamp


def test_a_flood_of_bare_acks_under_a_limit_cannot_fill_fq(path):
    path.set_policy(0, TX, Policy(mode=Mode.EDT, horizon_ns=SECOND))
    path.set_slot(POD, slot(limit_bps=50 * M))
    ack = outgoing(payload=0)
    send(path, data=ack, repeat=60_000)  # spends what the ACKs have saved up
    time.sleep(0.45)
    earlier = path.counters()[POD, TX].delayed
    start_s = time.monotonic()
    send(path, data=ack, repeat=70_000)
    departed = (time.monotonic() - start_s) * 50 * M / (8 * len(ack))
    assert path.counters()[POD, TX].delayed - earlier - departed < FQ_LIMIT / 2


def test_before_a_device_with_fq_the_data_waits_and_its_acks_do_not(path):
    path.set_fq_device(LOOPBACK, has_fq=True)
    start_ns = time.monotonic_ns()
    assert start_ns + HELD_NS <= download(path, incoming()).tstamp <= time.monotonic_ns() + HELD_NS
    assert send(path, data=outgoing(payload=0)).tstamp == 0

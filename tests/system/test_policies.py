"""Typical Koordinator policies, checked with real traffic."""

from __future__ import annotations

import contextlib
import socket

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig import daemon as daemons
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.rig.probes import entered
from netqos.rig.traffic import TcpFlow, Traffic, arriving
from testbed.rates import GSO_BYTES, assert_rates, at_most
from testbed.waiting import eventually

pytestmark = pytest.mark.kernel("htb", "nft")

M = 1_000_000
REQUESTS = 40


@pytest.fixture
def rig():
    with Rig(pods=("ls", "be")) as rig:
        yield rig


def under_policy(rig, total, **classes):
    policy = {
        "systemStrategy": {"totalNetworkBandwidth": total},
        "resourceQOSStrategy": {
            name: {"networkQOS": {"enable": True, **class_qos}} for name, class_qos in classes.items()
        },
    }
    return daemons.running(
        rig, daemons.document(rig, {"ls": Level.L1, "be": Level.L2}, node={}, policy=policy)
    )


def sent_bytes(rig):
    """Return the bytes that the uplink has transmitted."""
    return int(
        rig.node.run(["tc", "-s", "qdisc", "show", "dev", rig.uplink, "root"])
        .stdout.split("Sent ")[1]
        .split()[0]
    )


def answered(rig):
    """Send small UDP requests from the LS pod to an echo socket on the wire, and count the replies."""
    with entered(rig.wire):
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with entered(rig.pod("ls")):
        client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    replies = 0
    with server, client:
        server.bind((rig.wire.address, 0))
        server.settimeout(0.5)
        client.settimeout(0.5)
        for _ in range(REQUESTS):
            client.sendto(b"x" * 100, server.getsockname())
            with contextlib.suppress(TimeoutError):
                server.sendto(*server.recvfrom(200))
                replies += bool(client.recv(200))
    return replies


def test_an_ls_pod_is_served_while_the_host_uploads_and_only_the_be_class_is_set(rig):
    be = {"egressRequest": 10, "egressLimit": 50, "ingressRequest": 10, "ingressLimit": 50}
    with under_policy(rig, "100M", beClass=be) as daemon, Traffic(rig) as traffic:
        upload = TcpFlow(rig.node, rig.wire, port=4999, address=rig.wire.address, congestion="cubic")
        busy = traffic.tcp("ls")
        try:
            upload.start()
            assert eventually(lambda: sent_bytes(rig) > 5 * M)
            busy.start()
            assert eventually(lambda: sent_bytes(rig) > 20 * M)
            assert answered(rig) >= 36
            upload.check()
        finally:
            upload.stop()
        assert daemon.client.get("/v1/status")["directions"]["tx"]["levels"]["L1"]["guarantee_bps"] == 30 * M


def test_a_ceiling_in_bits_per_second_holds_beside_a_request_in_percent(rig):
    be = {"egressRequest": 10, "egressLimit": "30M"}
    with under_policy(rig, "100M", lsClass={"egressRequest": 30}, beClass=be), Traffic(rig) as traffic:
        traffic.tcp("be").start()
        assert eventually(lambda: sent_bytes(rig) > 2 * M)
        with Meter(rig.wire, {"be": arriving(rig, "be", Direction.TX)}) as meter:
            assert_rates(meter, {"be": at_most(31.5 * M, burst_bytes=GSO_BYTES)}, settle_s=0, windows=2)
        assert eventually(lambda: sent_bytes(rig) > 8 * M)

"""Ingress of a pod whose device has Calico's `ingress` qdisc, which excludes clsact."""

import socket

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.daemon import Daemon, document, workload
from netqos.rig.meter import Meter, udp_framing
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from testbed.namespaces.foreign import limit_as_calico
from testbed.rates import about, assert_rates, at_least
from testbed.waiting import wait_until
from tests.kernel.flood import assert_flood
from tests.system.lacking import environment_without

pytestmark = pytest.mark.kernel("htb", "tbf", "u32", "ifb", "clsact", "nft-fib", "nft-egress")

ETH_P_ALL = 3


@pytest.fixture
def rig():
    with Rig(("web", "batch")) as rig:
        assert limit_as_calico(rig, "batch", tx="50mbit")
        yield rig


def limited(rig, **more):
    workloads = [workload(rig, name, Level.L2, limits={"ingress": "3M"}) for name in rig.pods]
    daemon = Daemon(rig, document(rig, {}, workloads=workloads))
    daemon.start(**more)
    return daemon


def is_enforced(daemon):
    return all(entry["enforced"] for entry in daemon.client.get("/v1/explain/workload:batch")["enforcement"])


def is_hooked(rig, pod="batch"):
    return f'"{rig.pod(pod).link}"' in rig.node.run(["nft", "list", "chains", "netdev"]).stdout


def assert_arrives(rig, receiver):
    receiver.settimeout(30)
    with rig.wire.entered(), socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.sendto(b"hello", (rig.pod("batch").address, 9000))
    while b"hello" not in receiver.recv(2000):
        pass


@pytest.mark.serial
def test_l0_keeps_its_guarantee_beside_the_pods_downloads(rig):
    policy = {"enable": True, "levels": {"l1": {"rxMin": "10%"}, "l2": {"rxMin": "20%"}}}
    node = {"bandwidth": {"tx": "10M", "rx": "10M"}}
    Daemon(rig, document(rig, {"web": Level.L0, "batch": Level.L2}, node=node, policy=policy)).start()
    sources = {name: arriving(rig, name, Direction.RX, framing=udp_framing(1200)) for name in rig.pods}
    with Traffic(rig) as traffic, Meter(rig.wire, sources) as meter:
        for name in rig.pods:
            traffic.udp(
                name, Datagrams(rate_bps=12_000_000, payload=1200, segments=1), towards_pod=True
            ).start()
        assert_rates(meter, {"web": at_least(0.95 * 7e6), "batch": at_least(0.95 * 2e6)})


@pytest.mark.serial
def test_the_limit_holds_with_the_qdisc_and_after_calico_deletes_it(rig):
    daemon = limited(rig)
    assert is_enforced(daemon)
    assert_flood(rig, "batch", {Direction.RX: about(3e6)})
    rig.node.run(["tc", "qdisc", "delete", "dev", rig.pod("batch").link, "ingress"])
    wait_until(lambda: not is_hooked(rig) and is_enforced(daemon))
    assert_flood(rig, "batch", {Direction.RX: about(3e6)})


def test_a_deleted_device_or_ifb_cuts_off_no_pod(rig):
    assert limit_as_calico(rig, "web", tx="50mbit")
    daemon = limited(rig)
    rig.node.run(["ip", "link", "delete", rig.pod("web").link])
    wait_until(lambda: not is_hooked(rig, "web") and is_enforced(daemon))
    daemon.stop()
    assert is_hooked(rig)
    rig.node.run(["ip", "link", "delete", "netqos-ifb"])
    with rig.pod("batch").entered():
        receiver = socket.socket(type=socket.SOCK_DGRAM)
    with receiver:
        receiver.bind((rig.pod("batch").address, 9000))
        assert_arrives(rig, receiver)


@pytest.mark.parametrize(
    "setup",
    [
        pytest.param("ip address flush scope global", id="gvisor"),
        pytest.param("ip tuntap add tap0_kata mode tap", id="kata", marks=pytest.mark.kernel("tun")),
    ],
)
def test_a_sandbox_keeps_receiving_and_is_reported(rig, setup):
    daemon, pod = limited(rig), rig.pod("batch")
    with pod.entered():
        receiver = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
    with receiver:
        rig.node.run(f"ip neighbour replace {pod.address} lladdr ff:ff:ff:ff:ff:ff dev {pod.link}".split())
        pod.run(setup.split())
        wait_until(lambda: not is_hooked(rig) and not is_enforced(daemon))
        assert_arrives(rig, receiver)


def test_a_kernel_without_fwd_reports_the_pod(rig):
    daemon = limited(rig, env=environment_without("fwd"))
    assert "not-enforced-ingress" in str(daemon.client.get("/v1/status"))
    assert not is_enforced(daemon)

"""Packet rates with the real daemon and real packets, on both kernel backends."""

import json
import re
import socket
import subprocess

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, document, netqosctl, running, workload
from netqos.rig.devices import batch as ip_batch
from netqos.rig.meter import Meter, udp_framing
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from testbed.namespaces.ordinary_node import add_private_nic
from testbed.rates import GSO_BYTES, about, assert_rates
from testbed.waiting import wait_until
from tests.system.lacking import environment_without
from tests.system.packet_rates import RATE, RULE, SENT, assert_limited, delivered, drops, explain

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf")
BACKENDS = pytest.mark.parametrize("backend", ["tc", "ebpf"])

TX, RX = Direction
LIMITS = {"egressPacketRate": RATE, "ingressPacketRate": RATE}


@BACKENDS
def test_each_pod_of_a_level_has_its_own_bucket_for_external_traffic(backend):
    levels = {"batch": Level.L2, "neighbour": Level.L2, "web": Level.L1}
    policy = {"enable": True, "levels": {"l2": {"txPodPacketRate": RATE, "rxPodPacketRate": RATE}}}
    with backend_sections(backend) as sections, Rig(pods=tuple(levels)) as rig:
        batch, neighbour, web = map(rig.pod, levels)
        config = document(rig, levels, policy=policy, **sections)
        config["workloads"][1]["rules"] = {"egress": [RULE], "ingress": [RULE]}
        with running(rig, config) as daemon:
            assert delivered(daemon, "batch", batch, neighbour)[0] == SENT
            assert delivered(daemon, "web", web, rig.wire)[0] == SENT
            assert drops(daemon, "batch") == 0
            for name, family in (("batch", socket.AF_INET), ("neighbour", socket.AF_INET6)):
                assert_limited(daemon, name, rig.pod(name), rig.wire, family=family)
                assert_limited(daemon, name, rig.wire, rig.pod(name), family=family)
            text = subprocess.check_output(netqosctl(daemon, ["explain", "batch", "--all"]), text=True)
            assert "egress packet rate 20 packets/s from policy.levels.l2.txPodPacketRate" in text
            assert re.search(rf"packet rate +ingress +by {backend}", text)

            # A repair would reset the counter: one that has moved must not look like drift.
            dropped = drops(daemon, "batch")
            daemon.stop()
            daemon.start()
            assert drops(daemon, "batch") == dropped

            daemon.configure(document(rig, levels, **sections))
            wait_until(lambda: not explain(daemon, "batch")["extras"])
            wait_until(lambda: delivered(daemon, "batch", batch, rig.wire)[0] == SENT)
            assert "4e51:d " not in rig.node.run(["tc", "class", "show", "dev", rig.uplink]).stdout


@BACKENDS
@pytest.mark.parametrize(
    "network", [pytest.param(name, marks=pytest.mark.kernel(name)) for name in ("vxlan", "macvlan")]
)
def test_packet_rate_alone_is_enforced_on_other_pod_networks(backend, network):
    with backend_sections(backend) as sections, Rig(pods=("batch",), network=NETWORKS[network]) as rig:
        peer = rig.remote if network == "vxlan" else rig.wire
        with running(
            rig, {"workloads": [workload(rig, "batch", Level.L2, limits=LIMITS)], **sections}
        ) as daemon:
            assert_limited(daemon, "batch", rig.pod("batch"), peer)
            assert_limited(daemon, "batch", peer, rig.pod("batch"))


@BACKENDS
@pytest.mark.parametrize("has_cilium", [False, True])
def test_a_levels_rate_holds_on_a_nic_that_is_no_uplink(backend, has_cilium):
    policy = {"enable": True, "levels": {"l2": {"rxPodPacketRate": RATE}}}
    with backend_sections(backend) as sections, Rig(pods=("batch",)) as rig:
        add_private_nic(rig, ("batch",))
        if has_cilium:
            ip_batch(rig.node, ["link add cilium_host type veth peer name cilium_net"])
        with running(rig, document(rig, {"batch": Level.L2}, policy=policy, **sections)) as daemon:
            assert_limited(daemon, "batch", rig.wire, rig.pod("batch"))


@BACKENDS
@pytest.mark.kernel("bridge", "macvlan", "br-netfilter")
def test_a_rate_holds_on_a_nic_that_is_a_port_of_the_pods_bridge(backend):
    with backend_sections(backend) as sections, Rig(pods=("batch",), network=NETWORKS["bridge"]) as rig:
        pod = rig.pod("batch")
        (link,) = json.loads(rig.node.run(["ip", "-json", "link", "show", pod.link]).stdout)
        cable = ["link add near type veth peer name far", "link set near up", "link set far up"]
        nic = f"link add nic link far netns {rig.node.path} type macvlan mode passthru"
        ip_batch(
            rig.wire, [*cable, nic, "addr add 10.88.0.200/32 dev near", f"route add {pod.address} dev near"]
        )
        ip_batch(rig.node, [f"link set nic master {link['master']} up"])
        workloads = [workload(rig, "batch", Level.L2, limits=LIMITS)]
        with running(rig, document(rig, {}, workloads=workloads, **sections)) as daemon:
            if backend == "tc":  # Its classifier sees bridged frames only through br_netfilter.
                wait_until(lambda: "address-bypasses" in str(explain(daemon, "batch")))
                rig.node.run(["sh", "-c", "echo 1 | tee /proc/sys/net/bridge/bridge-nf-call-ip*tables"])
                wait_until(lambda: "address-bypasses" not in str(explain(daemon, "batch")))
            assert_limited(daemon, "batch", rig.wire, pod)


@BACKENDS
def test_host_network_workload_is_limited_without_send_errors(backend):
    with backend_sections(backend) as sections, Rig(pods=(), host_pods=("proxy",)) as rig:
        config = {"workloads": [workload(rig, "proxy", Level.L0, limits=LIMITS)], **sections}
        with running(rig, config) as daemon:
            rig.place("proxy").fork(send_many, rig.wire.address).result()
            assert drops(daemon, "proxy") > 0


def test_kernel_without_nft_limit_reports_the_packet_rate_and_keeps_the_rules():
    with Rig(pods=("batch",)) as rig:
        batch = workload(rig, "batch", Level.L2, limits=LIMITS, rules={"egress": [RULE]})
        daemon = Daemon(rig, document(rig, {}, workloads=[batch]))
        status = daemon.start(env=environment_without("limit"))
        assert "packet-rates-ignored" in {finding["code"] for finding in status["backends"]["tc"]["findings"]}
        rows = explain(daemon, "batch")["enforcement"]
        assert {row["what"] for row in rows if not row["enforced"]} == {"packet rate"}
        daemon.stop()


@BACKENDS
def test_dropped_flood_does_not_read_as_a_bypass(backend):
    with backend_sections(backend) as sections, Rig(pods=("flood",)) as rig, Traffic(rig) as traffic:
        flood = workload(rig, "flood", Level.L2, limits={"egressPacketRate": 100, "ingressPacketRate": 100})
        with running(rig, document(rig, {}, workloads=[flood], **sections)) as daemon:
            for towards_pod in (False, True):
                traffic.udp(
                    "flood", Datagrams(rate_bps=10_000_000, segments=1), towards_pod=towards_pod
                ).start()

            def verdicts():
                return {
                    evidence["verdict"] for evidence in explain(daemon, "flood")["pod"]["evidence"].values()
                }

            wait_until(lambda: verdicts() <= {"verified", "bypassed"})
            assert verdicts() == {"verified"}
            assert drops(daemon, "flood") > 0


def send_many(address):
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        for _ in range(10 * SENT):
            sender.sendto(b"x", (address, 9))


@BACKENDS
@pytest.mark.serial
def test_rates_hold_under_a_flood_change_live_and_show_in_top(backend):
    framing = udp_framing(22)
    packet_bits = framing.frame * 8
    with backend_sections(backend) as sections, Rig(pods=("flood", "large")) as rig, Traffic(rig) as traffic:

        def config(tx, rx):
            flood = workload(rig, "flood", Level.L2, limits={"egressPacketRate": tx, "ingressPacketRate": rx})
            return document(rig, {}, workloads=[flood, workload(rig, "large", Level.L2)], **sections)

        sources = {
            direction.value: arriving(rig, "flood", direction, framing=framing) for direction in Direction
        }
        with running(rig, config(1000, 500)) as daemon, Meter(rig.wire, sources) as meter:
            for towards_pod in (False, True):
                small = Datagrams(rate_bps=5000 * packet_bits, payload=22, segments=1)
                traffic.udp("flood", small, towards_pod=towards_pod).start()
            traffic.udp("large", Datagrams(rate_bps=3_000_000, segments=1)).start()
            top = netqosctl(daemon, ["top", "--count=2", "--sort-by=packets"])
            assert re.findall(
                r"^(\w+) +L2 +\S+ +(\S+)", subprocess.check_output(top, text=True), re.MULTILINE
            )[2:] == [("flood", "1k"), ("large", "-")]
            frame = json.loads(subprocess.check_output([*top, "--json"]).splitlines()[-1])
            assert frame["packets"]["workload:flood"]["tx"] == pytest.approx(
                frame["pods"]["workload:flood"]["tx"] / packet_bits
            )
            for tx, rx in ((1000, 500), (400, 1200)):
                daemon.configure(config(tx, rx))
                expected = {"tx": about(tx * packet_bits, 0.1), "rx": about(rx * packet_bits, 0.1)}
                assert_rates(meter, expected, within_s=10)


@pytest.mark.serial
@pytest.mark.kernel("tool:iperf3")
@pytest.mark.parametrize("backend", ["tc", pytest.param("ebpf", marks=pytest.mark.kernel("fq"))])
def test_bulk_tcp_is_held_to_the_rate_in_segments(backend):
    with backend_sections(backend) as sections, Rig(pods=("batch",)) as rig, Traffic(rig) as traffic:
        workloads = [workload(rig, "batch", Level.L2, limits={"egressPacketRate": 2000})]
        with (
            running(rig, document(rig, {}, workloads=workloads, **sections)),
            Meter(rig.wire, {"batch": arriving(rig, "batch", TX)}) as meter,
        ):
            traffic.tcp("batch", streams=2).start()
            assert_rates(meter, {"batch": about(2000 * 1514 * 8, 0.1, burst_bytes=GSO_BYTES)}, within_s=10)

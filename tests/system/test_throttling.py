"""Pods at their limit are reported as throttled, and a pod below it is not, on both backends."""

import contextlib
import json
import re
import socket
import subprocess
import sys
import urllib.request

import pytest

from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, document, workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.ordinary_node import running_agent
from testbed.namespaces.thin_flows import Exchange, thin_flow
from testbed.waiting import pause, wait_until
from tests.system.edgenode import M, datapaths

pytestmark = [pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf", "tool:iperf3"), pytest.mark.timeout(240)]

LISTEN = "127.0.0.1:9436"
LIMITS = {"egress": "2M", "ingress": "2M"}


def throttled_seconds(rig):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with rig.node.entered(), opener.open(f"http://{LISTEN}/metrics") as response:
        pattern = r'netqos_pod_throttled_seconds_total{direction="(\w+)".*pod="(\w+)".*} (\S+)'
        return {
            (pod, direction): float(value)
            for direction, pod, value in re.findall(pattern, response.read().decode())
        }


def ctl(daemon, *arguments):
    program = [sys.executable, "-m", "netqos.cli.ctl", "--socket", str(daemon.paths.socket)]
    return subprocess.check_output([*program, *arguments], text=True)


def top(daemon, *flags):
    return ctl(daemon, "top", "--count=1", "--throttled", *flags)


@pytest.mark.parametrize("backend", ["tc", "ebpf"])
def test_only_the_pods_at_their_limit_are_throttled(backend):
    pods = ("content", "download", "flood")
    with backend_sections(backend) as sections, Rig(pods=pods) as rig, Traffic(rig) as traffic:
        workloads = [workload(rig, name, Level.L2, limits=LIMITS) for name in pods]
        daemon = Daemon(rig, document(rig, {}, workloads=workloads, metrics={"listen": LISTEN}, **sections))
        daemon.start()
        traffic.udp("content", Datagrams(rate_bps=100_000, segments=1)).start()
        traffic.udp("flood", Datagrams(rate_bps=5_000_000, segments=1)).start()
        traffic.tcp("download", streams=2, towards_pod=True).start()
        expected = {("flood", "tx"), ("download", "rx")}
        wait_until(lambda: all(throttled_seconds(rig).get(key, 0) >= 3 for key in expected))
        seconds = throttled_seconds(rig)
        assert (len(seconds), {key for key, value in seconds.items() if value}) == (6, expected)

        rows = re.findall(r"^(\w+) +L2 .* \d+% (in|out) ", top(daemon, "--sort-by=name"), re.MULTILINE)
        assert rows == [("download", "in"), ("flood", "out")]
        throttling = json.loads(top(daemon, "--json"))["throttling"]
        assert throttling.keys() == {"workload:download", "workload:flood"}
        assert throttling["workload:flood"]["tx"]["drops"] > 0
        daemon.stop()


@pytest.mark.parametrize("datapath", datapaths("tc", "ebpf"))
def test_a_pod_that_waits_for_its_own_limits_is_listed_and_one_that_waits_for_its_level_is_not(datapath):
    limits = {
        "bursts": (Level.L1, {"egress": "3800k"}),
        "spared": (Level.L1, {"egress": "3800k", "egressBurst": "250k"}),
        "packets": (Level.L1, {"egressPacketRate": 200}),
        "level1": (Level.L2, {"egress": "200M", "egressPacketRate": "100k"}),
        "level2": (Level.L2, {"egress": "35M"}),
    }
    responses = Exchange(socket.SOCK_STREAM, 100, 200_000, 0.6)
    with Rig(pods=tuple(limits)) as rig, Traffic(rig) as traffic, contextlib.ExitStack() as stack:
        workloads = [workload(rig, name, level, limits=own) for name, (level, own) in limits.items()]
        daemon = stack.enter_context(running_agent(rig, datapath, workloads, tx_bps=40 * M, rx_bps=40 * M))
        for pod in map(rig.pod, ("bursts", "spared")):
            stack.enter_context(thin_flow(rig.wire, pod, pod.address, responses))(60)
        traffic.udp("packets", Datagrams(rate_bps=5 * M, segments=1)).start()
        stack.enter_context(
            batch_job(Job(4, is_upload=True), [rig.pod("level1"), rig.pod("level2")], rig.wire)
        )
        pause(8)
        egress = {pod["name"]: pod["limits"]["egress"] for pod in daemon.client.get("/v1/pods")["pods"]}
        assert 0.15 < egress["bursts"]["waiting_share"] < 0.6
        assert (egress["bursts"]["throttled_share"], egress["packets"]["throttled_share"]) == (0, None)
        rows = re.findall(r"^(\w+) +L[12] .* \d+% out\b", top(daemon, "--sort-by=name"), re.MULTILINE)
        assert rows == ["bursts", "packets"], str(egress)
        assert {name: list(egress[name]["held_shares"]) for name in ("packets", "level1", "level2")} == {
            "packets": ["packet-rate"],
            "level1": ["level"],
            "level2": ["level"],
        }


@pytest.mark.serial
def test_a_service_whose_messages_use_up_its_tokens_without_waiting_is_not_throttled():
    with Rig(pods=("web",)) as rig, Traffic(rig) as traffic:
        workloads = [workload(rig, "web", Level.L1, limits={"egress": "30M"})]
        config = document(rig, {}, workloads=workloads, policy={"enable": False})
        config["node"]["bandwidth"] = {"tx": "1G", "rx": "1G"}  # fast enough to send whole GSO packets
        daemon = Daemon(rig, config)
        daemon.start()
        traffic.udp("web", Datagrams(rate_bps=10 * M, segments=40)).start()
        pause(10)
        (pod,) = daemon.client.get("/v1/pods?counters=true")["pods"]
        assert sum(leaf["sent_bytes"] for leaf in pod["counters"]) > 10 * M
        assert pod["limits"]["egress"]["waiting_share"] < 0.15
        daemon.stop()


@pytest.mark.serial
@pytest.mark.parametrize("mode", ["enforce", "observe"])
def test_a_service_among_unlabelled_jobs_is_led_to_the_cure(mode):
    names = ("redis", "job1", "job2", "job3")
    with Rig(pods=names, network=Network(hop=True)) as rig:
        add_line(rig, 41 * M)
        config = document(
            rig, {}, workloads=[workload(rig, name, Level.L1) for name in names], policy={"enable": True}
        )
        config["node"] |= {"mode": mode, "bandwidth": {"tx": 40 * M, "rx": 40 * M}}
        daemon = Daemon(rig, config)
        daemon.start()
        with batch_job(Job(4, is_upload=True), list(map(rig.pod, names)), rig.wire):
            wait_until(lambda: "level-crowded" in ctl(daemon, "status"), 40)
            if mode == "enforce":
                assert re.search(
                    r"^redis +L1 .* \d+% out, level ", ctl(daemon, "top", "--count=1"), re.MULTILINE
                )
                assert "no pod is throttled\n4 pods wait for their level" in top(daemon)
                sentence = " ".join(ctl(daemon, "explain", "redis").split("\n\n")[0].split())
                assert re.match(
                    r"The node's egress: full .*; services had no priority, because [^.]*job\d", sentence
                )
                assert re.search(
                    r"This pod's egress of \S+M is held back by its level L1, while job\d uses .* to L2",
                    sentence,
                )
        daemon.stop()

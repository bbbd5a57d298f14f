"""Pods at their limit are reported as throttled, and a pod below it is not, on both backends."""

import json
import re
import subprocess
import sys
import urllib.request

import pytest

from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, document, workload
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from testbed.waiting import wait_until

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

        def top(*flags):
            ctl = [sys.executable, "-m", "netqos.cli.ctl", "--socket", str(daemon.paths.socket)]
            return subprocess.check_output([*ctl, "top", "--count=1", "--throttled", *flags], text=True)

        rows = re.findall(r"^(\w+) +L2 .* \d+% (in|out) ", top("--sort-by=name"), re.MULTILINE)
        assert rows == [("download", "in"), ("flood", "out")]
        found = json.loads(top("--json"))["throttling"]
        assert found.keys() == {"workload:download", "workload:flood"}
        assert found["workload:flood"]["tx"]["drops"] > 0
        daemon.stop()

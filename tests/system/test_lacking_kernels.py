"""The tc backend on kernels that lack features. The running kernel refuses them (`tests.system.lacking`)."""

import json
import os
import re
import socket
import subprocess
import sys

import pytest

from netqos.linux import bpf
from netqos.linux.nftables import Nftables
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import Daemon, document, workload
from netqos.rig.node import Rig
from netqos_tc import probe_nft
from netqos_tc.kernel.tc import bpf_classifier
from testbed.rates import about
from testbed.waiting import wait_until
from tests.kernel.flood import assert_flood
from tests.system.lacking import AZURE_LINUX, environment_without

pytestmark = pytest.mark.kernel("htb", "tbf", "u32", "ifb", "clsact", "nft-fib", "nft-socket", "nft-egress")

PROBE = """
import asyncio, json, os, sys
from netqos.linux.netlink import NetlinkSocket
from netqos.linux.nftables import Nftables
from netqos_tc.probe import probe

found = {}
for kind in sys.argv[1:]:
    os.environ["LACKING"] = kind
    capabilities, features = asyncio.run(probe(NetlinkSocket.route(), Nftables))
    signs = dict(unavailable=not capabilities.available, degraded=capabilities.degraded, edge=features.edge_refusal)
    found[kind] = [finding.code for finding in capabilities.findings] + [name for name in signs if signs[name]]
print(json.dumps(found))
"""
SIGNS = {
    "fib": {"source-not-verified", "degraded"},
    "socket": {"no-socket-cgroup"},
    "fwd": {"edge"},
    "dup": {"edge"},
    "lookup": {"no-nft-maps", "unavailable"},
    "htb": {"no-htb", "unavailable"},
    "bfifo": {"no-bfifo", "unavailable"},
    "tbf": {"no-tbf"},
    "u32": {"no-u32", "no-mirred"},
    "ifb": {"no-ifb"},
    "mirred": {"no-mirred"},
}
RULE = {"matchs": [{"type": "port", "expr": "80"}], "actions": [{"action": "dscp", "value": "af21"}]}


def probed(*kinds):
    """Return what the probe reports without each kind, and not with it."""
    command = ["unshare", "--net", sys.executable, "-c", PROBE, "nothing", *kinds]
    codes_by_kind = json.loads(
        subprocess.check_output(command, env=os.environ | environment_without("nothing"))
    )
    return {kind: set(codes_by_kind[kind]) - set(codes_by_kind["nothing"]) for kind in kinds}


def test_each_probe_gives_both_answers():
    assert probed(*SIGNS) == SIGNS


@pytest.mark.kernel("bpf", "cls-bpf")
def test_the_probe_of_the_bpf_classifier_gives_both_answers():
    assert probed("bpf") == {"bpf": {"no-program"}}


@pytest.mark.kernel("bpf")
def test_the_probe_for_failing_open_gives_both_answers(monkeypatch):
    """To the verifier of Linux 5.11, bpf_check_mtu is an unknown helper."""
    assert bpf_classifier.loadable() == (True, True)
    checking, fallback = bpf_classifier.PROGRAMS
    check_mtu, unknown = (bpf.INSTRUCTION.pack(0x85, 0, 0, helper) for helper in (163, 9999))
    monkeypatch.setattr(bpf_classifier, "PROGRAMS", (checking.replace(check_mtu, unknown), fallback))
    assert bpf_classifier.loadable() == (True, False)


def test_cgroup_levels_are_absolute_where_the_kernel_adds_no_depth():
    """Here every kernel acts like one before 6.11. test_cgroup_namespace.py has the other answer."""
    initial_namespace = 0xEFFFFFFB  # PROC_CGROUP_INIT_INO
    if os.stat("/proc/self/ns/cgroup").st_ino != initial_namespace:  # noqa: PTH116 a namespace, not a file
        pytest.skip("this process has a cgroup namespace of its own")
    with Rig(()) as rig:
        assert rig.node.call(lambda: probe_nft.try_nft(Nftables, 4)).cgroups.min_cgroup_depth == 0


def started(rig, kinds):
    web = workload(rig, "web", Level.L1, limits={"egress": "2M", "ingress": "3M"}, rules={"egress": [RULE]})
    daemon = Daemon(rig, document(rig, {}, workloads=[web]))
    daemon.start(env=environment_without(*kinds))
    return daemon


def table(rig):
    return rig.node.run(["nft", "list", "table", "inet", "netqos"]).stdout


@pytest.mark.serial
@pytest.mark.parametrize("kinds", [("fib",), AZURE_LINUX], ids="-".join)
def test_limits_hold_without_fib(kinds):
    with Rig(("web",)) as rig:
        daemon = started(rig, kinds)
        assert_flood(rig, "web", {Direction.TX: about(2e6), Direction.RX: about(3e6)})
        assert "source-not-verified" in json.dumps(daemon.client.get("/v1/status"))
        assert all(
            entry["enforced"] for entry in daemon.client.get("/v1/explain/workload:web")["enforcement"]
        )
        assert "dscp set af21" in table(rig)


def bytes_in_l0(rig):
    shown = rig.node.run(["tc", "-s", "class", "show", "dev", rig.uplink, "classid", "4e51:10"]).stdout
    return int(re.search(r"Sent (\d+)", shown)[1])


def test_without_fib_host_traffic_follows_the_nodes_addresses():
    with Rig(("web",)) as rig:
        daemon = started(rig, AZURE_LINUX)
        for own, peer in (("198.19.7.1", "198.19.7.2"), ("2001:db8::1", "2001:db8::2")):
            rig.node.run(f"ip address add {own}/30 dev {rig.uplink} nodad".split())
            rig.node.run(f"ip neighbour replace {peer} lladdr 02:00:00:00:00:77 dev {rig.uplink}".split())
            wait_until(lambda own=own: own in table(rig))
            expected = bytes_in_l0(rig) + 10_000
            family = socket.AF_INET6 if ":" in own else socket.AF_INET
            with rig.node.entered(), socket.socket(family, socket.SOCK_DGRAM) as sender:
                sender.bind((own, 0))
                for _ in range(10):
                    sender.sendto(bytes(1000), (peer, 9))
            wait_until(lambda expected=expected: bytes_in_l0(rig) >= expected)
            rig.node.run(f"ip address delete {own}/30 dev {rig.uplink}".split())
            wait_until(lambda own=own: own not in table(rig))

        daemon.stop()
        daemon.start()
        wait_until(lambda: "node4" not in table(rig) and "fib saddr type local return" in table(rig))

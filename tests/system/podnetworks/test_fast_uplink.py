"""The backend that the real daemon chooses for an uplink with several TX queues."""

import pytest

from netqos.cli.kubectl.commands.health import findings_of
from netqos.rig.daemon import DEADLINE_S, netqosctl
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.pod_networks import calico
from testbed.waiting import wait_until
from tests.system.podnetworks.installation import installed, limited

pytestmark = pytest.mark.kernel("veth", "bpf", "htb", "ifb", "nft-fib")


@pytest.fixture
def rig():
    with Rig(["web"], network=Network(uplink_queues=4)) as rig:
        yield rig


def document(rig, total=None, **node):
    if total is not None:
        node["bandwidth"] = {"tx": total, "rx": total}
    return {"node": {"name": "rig", **node}, "policy": {"enable": True}, "workloads": [limited(rig, "web")]}


def qdiscs(rig):
    return rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout


@pytest.mark.kernel("fq")
def test_a_new_node_gets_ebpf_once_its_total_is_known_and_keeps_it(rig):
    with installed(rig, **document(rig, "10G", mode="observe")) as daemon:
        assert daemon.start()["backend_reason"].startswith("ebpf")
        daemon.configure(document(rig))
        wait_until(lambda: "htb 4e51:" in qdiscs(rig))
        daemon.configure(document(rig, "10G"))
        wait_until(lambda: daemon.runs("ebpf"))
        assert qdiscs(rig).count("qdisc fq ") == 4
        assert daemon.problems() == {}
        assert daemon.stop() == 0
        daemon.configure(document(rig, "1G"))
        assert daemon.start()["backend_reason"].startswith("ebpf")
        assert daemon.runs("ebpf")


def test_beside_a_foreign_ingress_program_a_node_gets_tc_and_reports_its_lock(rig):
    with installed(rig, **document(rig, "10G")) as daemon, calico.installed(rig, kind="clsact"):
        rig.node.run(["ip", "link", "del", "bpfin.cali"])  # leaves programs of no known pod network
        status = daemon.start()
        assert daemon.runs("tc")
        assert "foreign program" in status["backend_reason"]
        assert "one-lock" in {finding["code"] for finding in findings_of(status)}
        assert daemon.stop() == 0
        doctor = netqosctl(daemon, ["doctor", "--json", "--config", str(daemon.paths.config)])
        output = rig.node.run(daemon.confined(doctor), check=False, timeout_s=DEADLINE_S).stdout
        assert f"auto chooses {status['backend_reason']}" in output

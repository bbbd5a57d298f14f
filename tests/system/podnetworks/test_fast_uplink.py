"""The backend that the real daemon chooses for an uplink with several TX queues."""

import pytest

from netqos.cli.kubectl.commands.health import findings_of
from netqos.model.levels import Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import DEADLINE_S, netqosctl, workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces import foreign
from testbed.rates import about, assert_rates
from testbed.waiting import wait_until
from tests.system.podnetworks.installation import M, installed, limited

pytestmark = pytest.mark.kernel("veth", "bpf", "htb", "ifb", "nft-fib")


@pytest.fixture
def rig():
    with Rig(["web"], network=Network(uplink_queues=4)) as rig:
        yield rig


def document(rig, total=None, **node):
    if total is not None:
        node["bandwidth"] = {"tx": total, "rx": total}
    return {"node": {"name": "rig", **node}, "policy": {"enable": True}, "workloads": [limited(rig, "web")]}


def qdiscs(rig, device=None):
    return rig.node.run(["tc", "qdisc", "show", "dev", device or rig.uplink]).stdout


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


def lock_hints(daemon):
    findings = findings_of(daemon.status())
    return {finding["subject"]: finding["hint"] for finding in findings if finding["code"] == "one-lock"}


@pytest.mark.kernel("virtual-time", "fq", "vlan", "bond")
@pytest.mark.parametrize(("stack", "nics"), [(("vlan",), ["up0a"]), (("bond", "vlan"), ["up0aa", "up0ab"])])
def test_a_vlan_reports_its_one_lock_and_the_hinted_uplink_shapes_with_an_fq_for_each_queue(stack, nics):
    with Rig(["web", "batch"], network=Network(resolves=True, stack=stack, uplink_queues=4)) as rig:
        shaping = {
            "policy": {
                "enable": True,
                "levels": {"l2": {"txMax": "40M", "rxMax": "40M", "txMin": "40M", "rxMin": "40M"}},
            },
            "workloads": [
                workload(rig, "web", Level.L1, limits={"egress": "20M", "ingress": "20M"}),
                workload(rig, "batch", Level.L2),
            ],
        }
        with installed(rig, **document(rig, "9G") | shaping) as daemon:
            daemon.start()
            wait_until(lambda: daemon.runs("ebpf"))
            assert qdiscs(rig).count("qdisc fq ") == 1
            assert "node.uplinks: [up0a]" in lock_hints(daemon)["up0"]

            daemon.configure(document(rig, "9G", uplinks=["up0a"]) | shaping)
            wait_until(lambda: "qdisc fq " not in qdiscs(rig) and daemon.runs("ebpf"))
            assert {qdiscs(rig, nic).count("qdisc fq ") for nic in nics} == {4}
            for is_download in (False, True):
                with BulkFlows() as flows:
                    web = flows.open(rig.pod("web"), rig.wire, rig.wire.address, is_download=is_download)
                    job = flows.open(rig.pod("batch"), rig.wire, rig.wire.address, is_download=is_download)
                    flows.start()
                    rates = {web: about(20 * M), job: about(40 * M)}
                    assert_rates(flows.received, rates, settle_s=1, windows=1, window_s=2)
            assert (lock_hints(daemon), daemon.problems()) == ({}, {})


def test_beside_a_foreign_ingress_program_a_node_gets_tc_and_reports_its_lock(rig):
    # Without Cilium's devices, this is a program of no known pod network.
    program = foreign.cilium(rig, "clsact", "ingress", rig.uplink)
    with installed(rig, **document(rig, "10G")) as daemon, program:
        status = daemon.start()
        assert daemon.runs("tc")
        assert "foreign program" in status["backend_reason"]
        assert "one-lock" in {finding["code"] for finding in findings_of(status)}
        assert daemon.stop() == 0
        doctor = netqosctl(daemon, ["doctor", "--json", "--config", str(daemon.paths.config)])
        output = rig.node.run(daemon.confined(doctor), check=False, timeout_s=DEADLINE_S).stdout
        assert f"auto chooses {status['backend_reason']}" in output

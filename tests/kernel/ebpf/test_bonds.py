"""On a bond, packets wait in fq on the members, whose queues have a lock each."""

import json
import socket
import time

import pytest

from netqos.model.desired import NOTHING
from netqos.model.levels import Level
from netqos.rig.bpffs import private_bpffs
from netqos.rig.devices import batch
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.testing.harness import converge, expect_settled
from netqos.testing.states import M
from netqos_ebpf.backend import EbpfBackend
from testbed.bpf.node import deliver
from testbed.namespaces.tc_host import make_context
from testbed.waiting import wait_until
from tests.kernel.ebpf.shaped import node, pod, shaped

pytestmark = pytest.mark.kernel("veth", "bpf", "fq", "bond", "tbf")

MEMBERS = {"up0a", "up0b"}


@pytest.fixture
def rig():
    with Rig(["batch"], network=NETWORKS["bond"]) as rig:
        wait_until(lambda: has_carrier(rig.node) and has_carrier(rig.wire))
        yield rig


def has_carrier(namespace):
    """A bond checks its members' links only every 50 ms."""
    links = namespace.run(["ip", "-details", "link"]).stdout
    return "mii_status DOWN" not in links and "NO-CARRIER" not in links


def qdiscs(rig):
    return json.loads(rig.node.run(["tc", "-json", "-statistics", "qdisc", "show"]).stdout)


def with_fq(rig):
    """Return the devices with fq, apart from the pod's, whose ingress is queued because it is in L2."""
    return {qdisc["dev"] for qdisc in qdiscs(rig) if qdisc["kind"] == "fq"} - {rig.pod("batch").link}


def roots(rig):
    return [(qdisc["dev"], qdisc["kind"], qdisc["handle"]) for qdisc in qdiscs(rig)]


def send_flows(rig):
    for port in range(2000, 2064):
        with rig.pod("batch").entered(), socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.sendto(b"x", (rig.wire.address, port))


def busy_queues(rig):
    """Return the fq qdiscs that have sent at least an eighth of `send_flows`."""
    busy = [qdisc["dev"] for qdisc in qdiscs(rig) if qdisc["kind"] == "fq" and qdisc["packets"] >= 8]
    return [device for device in busy if device != rig.pod("batch").link]  # the pod gets the ICMP errors


def test_flows_spread_over_the_members_fq_and_a_limit_delays_them(rig):
    with shaped(rig, node(rig, [pod(rig, "batch", Level.L2, tx_bps=M // 2)])):
        start_s = time.monotonic()
        deliver(rig.pod("batch"), rig.wire)
        assert time.monotonic() - start_s > 18 * 1042 * 8 / (M / 2)
        send_flows(rig)
        assert with_fq(rig) == set(busy_queues(rig)) == MEMBERS


def test_beside_a_members_foreign_root_fq_stays_on_the_bond_which_uses_one_queue(rig):
    rig.node.run(
        ["tc", "qdisc", "add", "dev", "up0b", "root", "tbf", "rate", "1gbit", "burst", "1mb", "limit", "2mb"]
    )
    with shaped(rig, node(rig, [pod(rig, "batch", Level.L2)])):
        send_flows(rig)
        assert (with_fq(rig), busy_queues(rig)) == ({"up0"}, ["up0"])


async def test_fq_follows_the_members_and_their_roots_are_restored(rig):
    rig.node.run(["tc", "qdisc", "add", "dev", "up0a", "root", "handle", "8:", "fq_codel", "target", "7ms"])
    before, desired = roots(rig), node(rig, [pod(rig, "batch", Level.L2)])
    with private_bpffs() as bpffs, rig.node.entered():
        backend = EbpfBackend(make_context(options={"pinPath": str(bpffs / "netqos")}))
        try:
            await backend.probe()
            for change, members in (("up", MEMBERS), ("nomaster down", {"up0a"}), ("master up0", MEMBERS)):
                batch(rig.node, [f"link set up0b {change}"])
                plan = await converge(backend, desired)
                await expect_settled(backend, desired)
                assert with_fq(rig) == members
                assert not any(operation.is_repair for operation in plan.operations)
            await converge(backend, NOTHING)
        finally:
            await backend.close()
    assert roots(rig) == before

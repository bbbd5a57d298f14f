"""A bond whose hash puts a job and a service on one member."""

import contextlib
import time

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import running, workload
from netqos.rig.devices import batch, set_tbf
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.rates import assert_rates, at_least, at_most
from testbed.waiting import wait_until
from tests.kernel.tap import Tap

pytestmark = pytest.mark.kernel("virtual-time", "bond", "tun", "tbf", "htb", "ifb", "nft-fib")

REPORTED_S = 31
CLEARED_S = 41
MEMBER_MBIT = 10
GUARANTEE_BPS = 0.4 * 9.8 * M
"""That of L0, if the total is 98% of one member."""


@pytest.fixture
def rig():
    """Replace the members with tap devices, because a veth's speed cannot be set."""
    with Rig(["web", "batch"], network=NETWORKS["bond"]) as rig, contextlib.ExitStack() as stack:
        batch(rig.node, ["link del up0a", "link del up0b"])
        for name in ("nic0", "nic1"):
            near = stack.enter_context(member(rig.node, name, bond="up0"))
            far = stack.enter_context(member(rig.wire, name, bond="wire0"))
            rig.wire.fork(near.forward_to, far)
            rig.wire.fork(far.forward_to, near)
        set_hash(rig, "layer2")
        # The wire's senders meet a full queue of their own host. TCP aborts after 15 such drops in a row, which take
        # under 8 s (tcp_send_probe0), and one aborted connection ends all bulk flows.
        rig.wire.set_sysctls({"net/ipv4/tcp_retries2": 255})
        yield rig


def member(namespace, name, *, bond):
    tap = Tap(namespace, name)
    tap.set_speed(MEMBER_MBIT)
    batch(namespace, [f"link set {name} master {bond}"])
    set_tbf(namespace, name, MEMBER_MBIT * M, burst_bytes=5 << 10, options="latency 50ms")
    return tap


def set_hash(rig, policy):
    batch(rig.node, [f"link set up0 type bond xmit_hash_policy {policy}"])
    batch(rig.wire, [f"link set wire0 type bond xmit_hash_policy {policy}"])


def document(rig, **node):
    workloads = [workload(rig, "web", Level.L0), workload(rig, "batch", Level.L2)]
    return {"node": node, "policy": {"enable": True}, "workloads": workloads}


def start_flows(rig, flows, direction):
    """Return the service's port."""
    is_download = direction is Direction.RX
    port = flows.open(rig.pod("web"), rig.wire, rig.wire.address, is_download=is_download)
    flows.open(rig.pod("batch"), rig.wire, rig.wire.address, streams=24, is_download=is_download)
    flows.start()
    return port


def full_members(daemon):
    findings = daemon.client.get("/v1/status")["findings"]
    return [finding for finding in findings if finding["code"] == "bond-member-full"]


def test_a_full_member_is_reported_and_the_hinted_total_restores_the_guarantee(rig):
    with running(rig, document(rig)) as daemon, BulkFlows() as flows:
        service = start_flows(rig, flows, Direction.TX)
        time.sleep(REPORTED_S)
        assert_rates(flows.received, {service: at_most(GUARANTEE_BPS / 2)}, windows=1, window_s=3)
        (finding,) = full_members(daemon)
        assert finding["subject"] in {"nic0 egress", "nic1 egress"}
        assert "9.8M" in finding["hint"]

        daemon.configure(document(rig, bandwidth={"tx": "9.8M", "rx": "9.8M"}, allowSmallTotal=True))
        wait_until(lambda: not full_members(daemon))
        assert_rates(flows.received, {service: at_least(GUARANTEE_BPS)}, within_s=20, windows=1, window_s=3)


def test_an_observing_node_reports_a_full_member_until_the_flows_spread(rig):
    with running(rig, document(rig, mode="observe")) as daemon, BulkFlows() as flows:
        start_flows(rig, flows, Direction.RX)
        time.sleep(REPORTED_S)
        (finding,) = full_members(daemon)
        assert finding["subject"] in {"nic0 ingress", "nic1 ingress"}

        set_hash(rig, "layer3+4")
        time.sleep(CLEARED_S)
        assert not full_members(daemon)

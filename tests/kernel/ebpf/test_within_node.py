"""`limits.withinNode`: traffic between pods is charged to both pods' limits, and to no level."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.meter import Meter, Source, udp_framing
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from netqos.testing.states import M
from testbed.bpf.node import deliver
from testbed.rates import GSO_BYTES, about, assert_rates
from tests.kernel.ebpf.shaped import node, pod, shaped

pytestmark = pytest.mark.kernel("veth", "bpf", "bridge", "nft")

TX, RX = Direction


def limited(rig, *, within_node=True):
    """The pod `other` is not listed."""
    pods = [pod(rig, "sender", Level.L2, tx_bps=6 * M), pod(rig, "receiver", Level.L0, rx_bps=4 * M)]
    return replace(node(rig, pods), limits_within_node=within_node)


def towards(rig, name):
    return Traffic(SimpleNamespace(wire=rig.pod(name), place=rig.place))


@pytest.mark.parametrize(("network", "within_node"), [("routed", True), ("bridge", True), ("routed", False)])
def test_only_traffic_between_pods_is_charged_and_only_with_the_option(network, within_node):
    with (
        Rig(pods=("sender", "receiver", "other"), network=NETWORKS[network]) as rig,
        shaped(rig, limited(rig, within_node=within_node)) as backend,
    ):
        sender, receiver, other = rig.pods.values()
        for ends in (
            (sender, receiver),
            (sender, other),
            (other, receiver),
            (sender, rig.node),
            (rig.node, receiver),
        ):
            deliver(*ends)
        charged = [backend.passed_bytes("sender", TX), backend.passed_bytes("receiver", RX)]
        assert charged == pytest.approx([within_node * 40 * 1042] * 2, abs=2000)
        assert sum(backend.level_bytes(TX) + backend.level_bytes(RX)) < 2000
        assert (("within-node-pods-only", "backend ebpf") in backend.codes()) == within_node


@pytest.mark.serial
def test_local_and_remote_traffic_share_one_limit():
    flood = Datagrams(rate_bps=16 * M, segments=2)
    framing = udp_framing(flood.payload)
    with Rig(pods=("sender", "receiver", "other")) as rig, shaped(rig, limited(rig)):
        sender, receiver, other = rig.pods.values()
        sources = {
            "remote": Source(address=sender.address, framing=framing),
            "local": Source(address=sender.address, framing=framing, at=other),
            "received": Source(address=other.address, framing=framing, at=receiver),
        }
        with (
            Traffic(rig) as remote,
            towards(rig, "other") as local,
            towards(rig, "receiver") as received,
            Meter(rig.wire, sources) as meter,
        ):
            for traffic, name in ((remote, "sender"), (local, "sender"), (received, "other")):
                traffic.udp(name, flood).start()
            assert_rates(meter, {("remote", "local"): about(6 * M), "received": about(4 * M)}, settle_s=0.6)


@pytest.mark.serial
@pytest.mark.kernel("fq", "tool:iperf3")
def test_with_fq_a_local_tcp_flow_waits_and_fills_the_lower_limit():
    with Rig(pods=("sender", "receiver")) as rig, shaped(rig, limited(rig)):
        sources = {"local": Source(address=rig.pod("sender").address)}
        with towards(rig, "receiver") as traffic, Meter(rig.pod("receiver"), sources) as meter:
            traffic.tcp("sender").start()
            assert_rates(
                meter, {"local": about(4 * M, burst_bytes=GSO_BYTES)}, settle_s=0.8, windows=1, window_s=1.5
            )

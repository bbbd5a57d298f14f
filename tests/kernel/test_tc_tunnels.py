"""Limits and levels of the tc backend through tunnels that make new packets."""

from dataclasses import replace

import pytest

from netqos.model.desired import NOTHING
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import document, running, workload
from netqos.rig.devices import batch
from netqos.rig.meter import Meter, udp_framing
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from netqos.testing import states
from netqos.testing.states import M
from netqos_tc.model import handles
from testbed.namespaces.tc_node import send, shaped_node
from testbed.rates import about, assert_rates, shares
from testbed.waiting import wait_until
from tests.kernel.ebpf.shaped import REMOTE, towards_remote_pod
from tests.kernel.ebpf.tunnels import MTU, TUNNEL, add_wireguard, process_tunnel, route_pods, tunnel_of

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact", "tbf")

TX, RX = Direction
IPV4 = Network(families=(4,))
FLOOD = Datagrams(rate_bps=12 * M, payload=1360, segments=2)
UDP = udp_framing(FLOOD.payload)
WIREGUARD_BYTES = 60 + 4
"""Its headers over IPv4, and the padding of these datagrams to a multiple of 16 bytes."""


def codes(plan):
    return {finding.code for finding in plan.findings}


@pytest.mark.serial
@pytest.mark.kernel("tun")
def test_limits_hold_through_a_process_and_status_says_that_the_egress_level_does_not():
    with Rig(pods=("batch",), network=IPV4) as rig:
        limited = workload(rig, "batch", Level.L2, limits={"egress": "4M", "ingress": "3M"})
        remote = towards_remote_pod(rig)
        sources = {direction: arriving(remote, "batch", direction, framing=UDP) for direction in Direction}
        with (
            running(rig, document(rig, {}, workloads=[limited])) as daemon,
            process_tunnel(rig),
            Traffic(remote) as traffic,
            Meter(rig.wire, sources) as meter,
        ):

            def not_enforced():
                rows = daemon.client.get("/v1/explain/workload:batch")["enforcement"]
                return [(row["what"], row["direction"]) for row in rows if not row["enforced"]]

            route_pods(rig)
            wait_until(lambda: not_enforced() == [("level", "egress")])
            for towards_pod in (False, True):
                traffic.udp("batch", FLOOD, towards_pod=towards_pod).start()
            assert_rates(meter, {TX: about(4 * M), RX: about(3 * M)}, settle_s=0.6)


@pytest.mark.kernel("tun")
async def test_a_tunnels_root_qdisc_is_restored_and_a_foreign_one_is_reported():
    with shaped_node("web") as node:
        batch(node.rig.node, [f"tuntap add {TUNNEL} mode tun", f"link set {TUNNEL} mtu {MTU} up"])
        before = node.tc("qdisc", "show")
        desired = replace(node.both(node.pod("web", tx_bps=4 * M)), tunnels=(tunnel_of(node.rig, "tun"),))
        assert codes(await node.apply_state(desired)) == {"tunnel-hides-levels"}
        assert "htb 4e51:" in node.tc("qdisc", "show", "dev", TUNNEL)
        await node.apply_state(NOTHING)
        assert node.tc("qdisc", "show") == before
        node.tc(*f"qdisc add dev {TUNNEL} root tbf rate 1gbit burst 1m limit 1m".split())
        assert codes(await node.apply_state(desired)) == {"tunnel-hides-levels", "not-enforced-egress"}


@pytest.mark.kernel("wireguard", "bpf", "cls-bpf")
async def test_wireguards_outer_packets_count_in_the_class_of_the_inner_ones():
    with shaped_node("web", "unlisted", network=IPV4) as node:
        rig = node.rig
        add_wireguard(rig)
        route_pods(rig)
        rig.pod("web").call(send, REMOTE, 1)  # starts the handshake
        before = node.tc("qdisc", "show")
        desired = replace(
            node.both(node.pod("web", Level.L2, families=(4,))), tunnels=(tunnel_of(rig, "wireguard"),)
        )
        assert "tunnel-hides-levels" in codes(
            await node.apply_state(desired)
        )  # before the probe: no programs
        await node.backend.probe()
        assert codes(await node.apply_state(desired)) == set()
        assert not await node.apply_state(desired)
        node.tc("filter", "del", "dev", rig.uplink, "egress")
        assert not await node.backend.is_untouched()
        assert (await node.repair()).applied == 1

        rig.pod("web").call(send, REMOTE, 30)
        rig.pod("unlisted").call(send, REMOTE, 20)
        expected = {await node.minor("web"): 30, handles.UNKNOWN: 20}
        wait_until(lambda: expected.items() <= node.packets().items())
        assert node.packets().get(handles.HOST, 0) < 5  # WireGuard's own messages
        await node.apply_state(NOTHING)
        assert node.tc("qdisc", "show") == before


@pytest.mark.serial
@pytest.mark.kernel("wireguard", "bpf", "cls-bpf")
@pytest.mark.parametrize("direction", Direction)
async def test_limits_and_levels_hold_through_wireguard(direction):
    with shaped_node("web", "limited", "batch", network=IPV4) as node:
        rig, levels = node.rig, states.direction(5 * M)
        add_wireguard(rig)
        route_pods(rig)
        pods = [
            states.pod(name, level, addresses=rig.addresses(name), tx_bps=bps, rx_bps=bps, cgroup=None)
            for name, level, bps in (
                ("web", Level.L0, None),
                ("limited", Level.L1, M),
                ("batch", Level.L2, None),
            )
        ]
        uplink = states.uplink(index=node.ifindex, tx_bps=5 * M, rx_bps=5 * M)
        desired = states.node(pods, uplinks=(uplink,), tx=levels, rx=levels)
        await node.backend.probe()
        await node.apply_state(replace(desired, tunnels=(tunnel_of(rig, "wireguard"),)))
        remote = towards_remote_pod(rig)
        sources = {name: arriving(remote, name, direction, framing=UDP) for name in rig.pods}
        with Traffic(remote) as traffic, Meter(rig.wire, sources) as meter:
            for name in rig.pods:
                traffic.udp(name, replace(FLOOD, rate_bps=4 * M), towards_pod=direction is RX).start()
            # As with VXLAN, the outer headers count on egress.
            inner_bps = M * (UDP.frame / (UDP.frame + WIREGUARD_BYTES) if direction is TX else 1)
            expected = shares({"web": 3 * inner_bps, "batch": inner_bps})
            assert_rates(
                meter, {**expected, "limited": about(inner_bps)}, settle_s=0.8, windows=1, window_s=1.5
            )

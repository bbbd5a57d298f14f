"""Limits and levels through tunnels that make new packets."""

from dataclasses import replace

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import private_bpffs
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import Daemon, document, workload
from netqos.rig.meter import Meter, tcp_framing, udp_framing
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from netqos.testing import states
from netqos.testing.states import M
from testbed.bpf.node import deliver
from testbed.rates import GSO_BYTES, about, assert_rates, shares
from testbed.waiting import wait_until
from tests.kernel.ebpf.shaped import node, pod, shaped, towards_remote_pod
from tests.kernel.ebpf.tunnels import MTU, add_wireguard, process_tunnel, route_pods, tunnel_of

pytestmark = [pytest.mark.kernel("veth", "bpf", "nft"), pytest.mark.serial]

TX, RX = Direction
IPV4 = Network(families=(4,))
FLOOD = Datagrams(rate_bps=12 * M, payload=1300, segments=1)
WIREGUARD_BYTES = 60


@pytest.mark.kernel("tun")
def test_limits_hold_through_a_process_and_status_says_that_levels_do_not():
    with Rig(pods=("batch",), network=IPV4) as rig, private_bpffs() as bpffs:
        settings = document(
            rig,
            {},
            workloads=[workload(rig, "batch", Level.L2, limits={"egress": "4M", "ingress": "3M"})],
            backends=["ebpf"],
            backendOptions={"ebpf": {"pinPath": str(bpffs / "netqos")}},
        )
        daemon, remote = Daemon(rig, settings), towards_remote_pod(rig)
        daemon.start()

        def codes():
            return {
                finding["code"] for finding in daemon.client.get("/v1/status")["backends"]["ebpf"]["findings"]
            }

        sources = {
            direction: arriving(remote, "batch", direction, framing=udp_framing(FLOOD.payload))
            for direction in Direction
        }
        with process_tunnel(rig), Traffic(remote) as traffic, Meter(rig.wire, sources) as meter:
            route_pods(rig)
            wait_until(lambda: "tunnel-hides-levels" in codes())
            for towards_pod in (False, True):
                traffic.udp("batch", FLOOD, towards_pod=towards_pod).start()
            assert_rates(meter, {TX: about(4 * M), RX: about(3 * M)}, settle_s=0.6)


@pytest.mark.kernel("fq", "wireguard")
@pytest.mark.parametrize("direction", Direction)
def test_limits_and_levels_hold_through_wireguard(direction):
    framing, levels = tcp_framing(mtu=MTU), states.direction(20 * M)
    with Rig(pods=("web", "limited", "batch"), network=IPV4) as rig:
        add_wireguard(rig)
        route_pods(rig)
        pods = [
            pod(rig, "web", Level.L0),
            pod(rig, "limited", Level.L1, tx_bps=4 * M, rx_bps=4 * M),
            pod(rig, "batch", Level.L2),
        ]
        desired = node(rig, pods, tx=levels, rx=levels)
        uplink = replace(
            desired.uplinks[0],
            total_bps=desired.directions.map(lambda direction_policy: direction_policy.total_bps),
        )
        desired = replace(desired, uplinks=(uplink,), tunnels=(tunnel_of(rig, "wireguard"),))
        remote = towards_remote_pod(rig)
        deliver(rig.pod("web"), remote.wire, 1)  # waits for the handshake, which is repeated only after 5 s
        sources = {name: arriving(remote, name, direction, framing=framing) for name in rig.pods}
        with shaped(rig, desired) as backend, BulkFlows() as flows, Meter(rig.wire, sources) as meter:
            assert backend.plan.findings == ()
            for name in rig.pods:
                flows.open(rig.pod(name), rig.wire, remote.wire.address, is_download=direction is RX)
            flows.start()
            # The total includes WireGuard's headers. L2's guarantee does so only on egress.
            inner_part = framing.frame / (framing.frame + WIREGUARD_BYTES)
            batch_bps = 4 * M * (inner_part if direction is TX else 1)
            expected = shares(
                {"web": 20 * M * inner_part - 4 * M - batch_bps, "batch": batch_bps}, burst_bytes=GSO_BYTES
            )
            assert_rates(
                meter,
                {**expected, "limited": about(4 * M, burst_bytes=GSO_BYTES)},
                settle_s=1.5,
                windows=2,
                window_s=1,
            )

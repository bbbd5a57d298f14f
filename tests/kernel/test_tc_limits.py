"""A pod's limits hold against real TCP flows and UDP floods."""

from __future__ import annotations

import time
from functools import partial

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.networks import NETWORKS
from netqos.rig.traffic import Datagrams, Traffic
from netqos.testing import states
from netqos.testing.states import M
from netqos_tc.model import handles
from testbed.namespaces.tc_node import shaped_node
from testbed.rates import GSO_BYTES, Bounds, about, assert_rates, at_least
from testbed.waiting import pause, wait_until

pytestmark = [
    pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact", "tool:iperf3"),
    pytest.mark.serial,
]

TX, RX = Direction
TOTAL_BPS = 400 * M
FRAMES_BYTES = 8 * 1514
"""The burst under a low limit, whose leaf splits GSO packets."""
SAVED_BYTES = 25_000
"""What an idle leaf saves up under a limit of 10M, where the others send whole GSO packets: 20 ms of that limit."""


async def limit(node, total_bps=TOTAL_BPS, **limits_bps):
    """Give each pod its egress and ingress limit. Return the minors of the pods' leaves."""
    pods = [
        states.pod(
            f"ns/{name}", Level.L1, addresses=[node.rig.pod(name).address], tx_bps=tx, rx_bps=rx, cgroup=None
        )
        for name, (tx, rx) in limits_bps.items()
    ]
    uplink = states.uplink(index=node.ifindex, tx_bps=total_bps, rx_bps=total_bps)
    levels = states.direction(total_bps)
    await node.apply_state(states.node(pods, uplinks=(uplink,), tx=levels, rx=levels))
    return {name: await node.minor(name) for name in limits_bps}


@pytest.mark.parametrize(("direction", "low", "high"), [(TX, 0.95, 1.05), (RX, 0.97, 1.01)], ids=["tx", "rx"])
async def test_low_and_high_limits_hold_against_tcp_and_udp(direction, low, high):
    limits = {"tcplow": 10 * M, "udplow": 5 * M, "tcphigh": 100 * M, "udphigh": 50 * M}
    is_rx = direction is RX
    with shaped_node(*limits, network=NETWORKS["bridge"]) as node, Traffic(node.rig) as traffic:
        minors = await limit(
            node, **{name: (3 * M, bps) if is_rx else (bps, 3 * M) for name, bps in limits.items()}
        )
        expected = {}
        for name, bps in limits.items():
            if name.startswith("tcp"):
                traffic.tcp(name, towards_pod=is_rx).start()
            else:
                traffic.udp(name, Datagrams(rate_bps=2 * bps), towards_pod=is_rx).start()
            burst_bytes = GSO_BYTES if name.endswith("high") else FRAMES_BYTES
            expected[minors[name]] = Bounds(low_bps=low * bps, high_bps=high * bps, burst_bytes=burst_bytes)
        assert_rates(partial(node.sent_bytes, direction), expected, settle_s=0.7, windows=4)


@pytest.mark.parametrize(
    ("total_bps", "first_burst_bytes"),
    # HTB sends while a class has any token left, so the last frame exceeds the savings.
    [(200 * M, FRAMES_BYTES), (TOTAL_BPS, SAVED_BYTES + 1514)],
    ids=["split", "whole packets"],
)
async def test_the_limit_applies_in_the_first_fifth_of_a_second(total_bps, first_burst_bytes):
    with shaped_node("bulk") as node, Traffic(node.rig) as traffic:
        minor = (await limit(node, total_bps, bulk=(10 * M, None)))["bulk"]
        began_s = time.monotonic()
        traffic.udp("bulk", Datagrams(rate_bps=100 * M)).start()
        wait_until(lambda: node.sent_bytes()[minor])
        pause(0.1)
        # The bytes since the start include the class's first burst.
        assert node.sent_bytes()[minor] < 10 * M / 8 * (time.monotonic() - began_s) + first_burst_bytes
        expected = {minor: about(10 * M, burst_bytes=FRAMES_BYTES)}
        assert_rates(node.sent_bytes, expected, settle_s=0, window_s=0.2)


async def test_a_leaf_without_an_own_rate_reaches_its_low_limit_in_a_full_level():
    """This is why the leaf saves up `SAVED_BYTES`: it waits for six turns of a GSO packet between its own."""
    jobs = {f"job{number}": (None, None) for number in range(6)}
    with shaped_node("limited", *jobs) as node, BulkFlows() as flows:
        minors = await limit(node, limited=(10 * M, None), **jobs)
        for name in minors:
            flows.open(node.rig.pod(name), node.rig.wire, node.rig.wire.address)
        flows.start()
        assert_rates(node.sent_bytes, {minors["limited"]: about(10 * M, burst_bytes=SAVED_BYTES)})


async def test_traffic_within_the_node_is_not_limited():
    """A pod with an ingress limit of 5M receives more than the link capacity from another pod on the node."""
    with shaped_node("web", "bulk") as node, Traffic(node.rig) as traffic:
        minors = await limit(node, web=(5 * M, 5 * M), bulk=(5 * M, 5 * M))
        web = node.rig.pod("web")
        traffic.udp("web", Datagrams(rate_bps=20 * M), towards_pod=True).start()
        # Paced, because an unlimited flow would keep both cores busy.
        web.popen(["iperf3", "--server", "--one-off"])
        wait_until(lambda: web.run(["ss", "--listening", "--tcp", "--no-header"]).stdout)
        node.rig.pod("bulk").popen(["iperf3", "--client", web.address, "--time", "30", "--bitrate", "1G"])
        expected = {minors["web"]: about(5 * M), handles.LOCAL: at_least(1.5 * TOTAL_BPS)}
        assert_rates(partial(node.sent_bytes, RX), expected)


async def test_an_upload_under_a_low_limit_does_not_stall_the_download():
    """With a bfifo of one GSO packet the download gets under a quarter. The targets are in `./dev bench duplex`."""
    with shaped_node("web") as node, Traffic(node.rig) as traffic:
        minors = await limit(node, web=(M, 10 * M))
        for flow in [traffic.tcp("web", towards_pod=towards_pod) for towards_pod in (False, True)]:
            flow.start()
        expected = {minors["web"]: Bounds(low_bps=5 * M, high_bps=10.5 * M)}
        assert_rates(partial(node.sent_bytes, RX), expected, within_s=3, windows=1, window_s=2)

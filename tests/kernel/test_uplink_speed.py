"""The link capacity follows a NIC that renegotiates its speed while pods flood it.

The NIC is a tap, whose speed and carrier can be set. One variant uses a macvlan on it as the uplink. Rates come from
the class counters, which a busy receiver cannot delay.
"""

from __future__ import annotations

import itertools
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

import pytest

from netqos.linux.netlink import open_socket
from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, workload
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, UdpFlood
from netqos_tc.kernel.query import Query
from netqos_tc.kernel.tc import htb
from netqos_tc.model import handles
from testbed.rates import about, assert_rates
from tests.kernel.tap import Tap
from tests.kernel.tree_states import Tree, watch

pytestmark = [pytest.mark.kernel("tun", "htb", "nft", "nft-fib", "nft-socket"), pytest.mark.serial]

PODS = {"web": Level.L0, "batch": Level.L2}
M = 1_000_000
FAST, SLOW = 100, 40
TOTALS = {mbit: mbit * M * 98 // 100 for mbit in (FAST, SLOW)}
BEYOND, NEXT_HOP, NEAR = "192.0.2.9", "198.51.100.1", "198.51.100.2"
WITHIN_S = 2.2
"""The total follows some 20 ms after the kernel reports the carrier: at once, or a second later if it
has just reported many links (net/core/link_watch.c)."""


@contextmanager
def linked(rig: Rig, uplink: str) -> Iterator[Tap]:
    """Route by default through a tap at the higher speed, or through a macvlan on it."""
    with Tap(rig.node, "nic0") as nic:
        nic.set_speed(FAST)
        above = [f"link add {uplink} link nic0 type macvlan", f"link set {uplink} up"]
        for command in (
            "link set nic0 up",
            *(above if uplink != nic.name else []),
            f"addr add {NEAR}/30 dev {uplink}",
            f"neigh add {NEXT_HOP} lladdr 02:00:00:00:00:99 nud permanent dev {uplink}",
            f"route replace default via {NEXT_HOP} dev {uplink}",
        ):
            rig.node.run(["ip", *command.split()])
        yield nic


@contextmanager
def shaped(rig: Rig, uplink: str) -> Iterator[Daemon]:
    """Run the daemon without a configured bandwidth."""
    workloads = [workload(rig, name, level) for name, level in PODS.items()]
    daemon = Daemon(rig, {"node": {"uplinks": [uplink]}, "policy": {"enable": True}, "workloads": workloads})
    daemon.start()
    try:
        yield daemon
    finally:
        daemon.stop()


@contextmanager
def flooded(rig: Rig, nic: Tap) -> Iterator[None]:
    """Flood the uplink from all pods, above its highest speed."""
    ports = itertools.count(9)
    floods = [UdpFlood(rig.pod(name), (BEYOND, next(ports)), Datagrams(rate_bps=120 * M)) for name in PODS]
    with ExitStack() as stack:
        stack.callback(rig.node.fork(nic.take).kill)
        for flood in floods:
            stack.callback(flood.stop)
            flood.start()
        yield


def follow(devices: Sequence[int], total_bps: int) -> list[Tree]:
    """Return the states of the trees until all have the capacity. Runs in a child inside the node."""
    end_s = time.monotonic() + WITHIN_S
    seen: list[Tree] = []
    while time.monotonic() < end_s:
        latest = watch(0.005, devices)
        seen += itertools.chain(*latest)
        if all(trees and trees[-1].total_bps == pytest.approx(total_bps, rel=0.01) for trees in latest):
            return seen
    raise TimeoutError(f"the total is not {total_bps} after {WITHIN_S} s")


@pytest.mark.parametrize("uplink", ["nic0", pytest.param("mac0", marks=pytest.mark.kernel("macvlan"))])
@pytest.mark.real_clock
def test_the_total_follows_the_speed_while_pods_flood(uplink: str) -> None:
    with Rig(pods=tuple(PODS)) as rig, linked(rig, uplink) as nic, shaped(rig, uplink) as daemon:
        with rig.node.entered():
            devices, sock = (socket.if_nametoindex(uplink), handles.IFB_INDEX), open_socket()
        query = Query(sock, [htb.get_class(devices[0], handles.TOTAL)])
        with sock, flooded(rig, nic):
            for mbit in (SLOW, FAST):
                following = rig.node.fork(follow, devices, TOTALS[mbit])
                nic.renegotiate(mbit)
                trees = following.result()
                assert {round(tree.total_bps / M) for tree in trees} <= {98, 39}
                assert [tree for tree in trees if sum(tree.rates_bps.values()) > tree.total_bps] == []
                assert_rates(
                    lambda: {"total": htb.read_class(*query.run()).counters.sent_bytes},
                    {"total": about(TOTALS[mbit])},
                    settle_s=0.1,
                    windows=2,
                )
        direction = daemon.client.get("/v1/status")["directions"]["tx"]
        shown = rig.node.run(["tc", "qdisc", "show", "dev", uplink, "root"]).stdout
    assert (direction["total_bps"], direction["total_source"]) == (TOTALS[FAST], "nic")
    assert "direct_packets_stat 0 " in shown

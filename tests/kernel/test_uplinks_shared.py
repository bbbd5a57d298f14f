"""Two uplinks share one total under the real daemon, while traffic moves between them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, document, running
from netqos.rig.meter import Meter, Source
from netqos.rig.networks import NETWORKS, OUTSIDE, SECOND_WIRE, second_addresses
from netqos.rig.node import Rig
from netqos.rig.traffic import TcpFlow
from testbed.rates import GSO_BYTES, assert_rates, at_most, judge, shares
from testbed.waiting import wait_until

pytestmark = [pytest.mark.kernel("htb", "nft", "bridge", "nft-fib", "nft-socket"), pytest.mark.serial]

TOTAL_BPS = 100_000_000


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig(pods=("web", "batch"), network=NETWORKS["second-uplink"]) as rig:
        yield rig


@contextlib.contextmanager
def shared(rig: Rig) -> Iterator[Daemon]:
    total = {"bandwidth": {"tx": "100M", "rx": "150M"}}
    with running(rig, document(rig, {"web": Level.L0, "batch": Level.L2}, node=total)) as daemon:
        yield daemon


@pytest.fixture
def stack() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as stack:
        yield stack


def flow(rig: Rig, pod: str, port: int, *, second: bool) -> TcpFlow:
    address = SECOND_WIRE.host(OUTSIDE, 4) if second else rig.wire.address
    return TcpFlow(rig.pod(pod), rig.wire, port=port, address=address, congestion="cubic")


def test_shares_follow_traffic_and_guarantees_hold_across_uplinks(rig: Rig, stack) -> None:
    """L0 uses up0, then up1, then both. Finally L0 on up0 (40% guaranteed) competes with L2 on up1 (30%)."""
    places = {
        "first": ("web", False),
        "moved": ("web", True),
        "beside": ("web", False),
        "batch": ("batch", True),
    }
    flows = {
        name: flow(rig, pod, port, second=second)
        for port, (name, (pod, second)) in enumerate(places.items(), 5301)
    }
    sources = {name: Source(port=flow.port) for name, flow in flows.items()}
    with shared(rig), Meter(rig.wire, sources) as meter:
        for stops, starts, parts in (
            (None, "first", {"first": 0.95}),  # the idle uplink keeps 5%
            ("first", "moved", {"moved": 0.95}),
            (None, "beside", {"moved": 0.5, "beside": 0.5}),
            ("moved", "batch", {"beside": 0.7, "batch": 0.3}),
        ):
            if stops is not None:
                flows[stops].stop()
            stack.callback(flows[starts].stop)
            flows[starts].start()
            # Shares move in steps, and each uplink has a demand margin, which the level on it can borrow.
            rates_bps = {name: part * TOTAL_BPS for name, part in parts.items()}
            assert_rates(meter, shares(rates_bps, 0.1, burst_bytes=GSO_BYTES), settle_s=0.8, windows=2)
    judge(meter.series(), (), {tuple(flows): at_most(1.15 * TOTAL_BPS)}, window_s=0.2)


def test_shares_survive_a_restart_and_a_kill(rig: Rig) -> None:
    """Nothing adjusts the shares while the daemon is down, so their sum must never exceed the total."""

    def totals() -> list[str]:
        lines = [
            rig.node.run(["tc", "class", "show", "dev", device, "classid", "4e51:1"]).stdout
            for device in rig.uplinks
        ]
        return [line.split("ceil ")[1].split()[0] for line in lines]

    with shared(rig) as daemon:
        batch = flow(rig, "batch", 5305, second=True)
        batch.start()
        wait_until(lambda: totals() == ["5Mbit", "95Mbit"], 5)
        daemon.kill()
        batch.stop()
        assert totals() == ["5Mbit", "95Mbit"]
        daemon.start()
        wait_until(lambda: totals() == ["50Mbit", "50Mbit"], 5)
        status = daemon.client.get("/v1/status")
        assert status["backends"]["tc"]["repairs"] == 0
        assert {finding["code"] for finding in status["findings"]} == {"uplinks-share-total"}


def test_ingress_on_two_uplinks_is_shaped_to_one_total(rig: Rig, stack) -> None:
    """L0 receives on one uplink and L2 on both. L2 gets its 30 percent once."""
    second = second_addresses(NETWORKS["second-uplink"], rig.number("batch"))[0]
    places = (("web", rig.pod("web").address), ("batch", rig.pod("batch").address), ("batch", second))
    flows = [
        TcpFlow(rig.wire, rig.pod(pod), port=port, address=address, congestion="cubic")
        for port, (pod, address) in enumerate(places, 5301)
    ]
    sources = {str(port): Source(port=port, at=rig.pod(pod)) for port, (pod, _) in enumerate(places, 5301)}
    with shared(rig), Meter(rig.wire, sources) as meter:
        for flow in flows:
            stack.callback(flow.stop)
            flow.start()
        expected = shares({"5301": 0.7 * 150e6, ("5302", "5303"): 0.3 * 150e6}, burst_bytes=GSO_BYTES)
        assert_rates(meter, expected, settle_s=0.8, windows=2)

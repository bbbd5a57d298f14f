"""Bottleneck detection with real traffic and the real daemon, including traffic that only resembles a bottleneck."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Iterator
from typing import Any

import pytest

from netqos.host.network.loss_counter import TABLE, LossCounter
from netqos.linux.nftables import Nftables
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level
from netqos.rig import devices
from netqos.rig.daemon import Daemon, running, workload
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from netqos.testing.states import M
from testbed.rates import assert_rates, at_least
from testbed.setups.bottleneck import (
    GUARANTEES,
    NETWORK,
    PODS,
    TOTAL_BPS,
    Path,
    contended,
    document,
    path_of,
    status_of,
)
from testbed.waiting import eventually

pytestmark = [
    pytest.mark.kernel("htb", "nft", "nft-fib", "nft-socket", "bridge", "tool:iperf3"),
    pytest.mark.serial,
]

NARROW = 0.8


@contextlib.contextmanager
def node(*, auto: bool) -> Iterator[tuple[Rig, Daemon]]:
    with Rig(pods=tuple(PODS), network=NETWORK) as rig, running(rig, document(rig, auto=auto)) as daemon:
        yield rig, daemon


def total_bps(daemon: Daemon, direction: Direction) -> int:
    return int(status_of(daemon)["directions"][direction.value]["total_bps"])


def findings(daemon: Daemon) -> dict[str, Any]:
    return {finding["code"]: finding for finding in status_of(daemon)["findings"]}


def assert_guarantees(meter: Meter, carried_bps: float, *, pause_s: float = 0) -> None:
    """Assert that each level reaches and keeps 90% of its guarantee, apart from one pause of its senders."""
    rates_bps = {name: share * carried_bps for name, share in GUARANTEES.items()}
    expected = {name: at_least(0.9 * bps, burst_bytes=pause_s * bps / 8) for name, bps in rates_bps.items()}
    assert_rates(meter, expected, within_s=20, windows=2, window_s=1)


def is_confirmed(daemon: Daemon, direction: Direction) -> bool:
    """Return whether a lower total will stay. A probe lowers it too, but restores it if the result is unclear."""
    return path_of(daemon, direction).get("limit_bps") is not None


def has_a_probe_helped(daemon: Daemon, direction: Direction) -> bool:
    return any(
        step["reason"] in {"eased-once", "gained"} for step in path_of(daemon, direction).get("steps", ())
    )


def wait_for_lowered_total(daemon: Daemon, direction: Direction) -> int:
    """Wait until the bottleneck is detected and the total is lowered. Return the lowered total."""
    # A limit needs two probes that help, and each of them gets the same time.
    assert eventually(lambda: has_a_probe_helped(daemon, direction), 15)
    assert eventually(lambda: path_of(daemon, direction).get("proposed_bps") is not None, 15)
    assert eventually(lambda: is_confirmed(daemon, direction), 60)
    limit_bps = total_bps(daemon, direction)
    assert 0.7 * TOTAL_BPS <= limit_bps <= 0.82 * TOTAL_BPS
    assert findings(daemon)["total-lowered"]["severity"] == "info"
    return limit_bps


def wait_for_restored_total(daemon: Daemon, direction: Direction) -> None:
    """Wait until a probe tries the configured total, and then until it removes the limit."""
    assert eventually(lambda: total_bps(daemon, direction) == TOTAL_BPS, 60)
    assert eventually(lambda: path_of(daemon, direction)["limit_bps"] is None, 20)


def test_auto_lowers_the_total_keeps_it_across_a_restart_and_raises_it_again() -> None:
    path, direction = Path(direction=Direction.TX, share=NARROW), Direction.TX
    with node(auto=True) as (rig, daemon), contended(rig, path, "cubic") as meter:
        limit_bps = wait_for_lowered_total(daemon, direction)
        assert_guarantees(meter, limit_bps)
        daemon.kill()
        daemon.start()
        assert total_bps(daemon, direction) == limit_bps  # restored from the checkpoint by the first pass
        assert rig.hop is not None
        devices.clear_bottleneck(rig.hop, direction)
        wait_for_restored_total(daemon, direction)
        assert "total-lowered" not in findings(daemon)


def test_auto_tracks_an_ingress_bottleneck() -> None:
    path = Path(direction=Direction.RX, share=NARROW)
    with node(auto=True) as (rig, daemon), contended(rig, path, "cubic"):
        wait_for_lowered_total(daemon, Direction.RX)


def test_three_percent_shortfall_is_corrected_without_auto() -> None:
    path = Path(direction=Direction.TX, share=0.97)
    with node(auto=False) as (rig, daemon), contended(rig, path, "cubic") as meter:
        assert eventually(lambda: is_confirmed(daemon, Direction.TX), 60)
        assert 0.93 * TOTAL_BPS <= total_bps(daemon, Direction.TX) <= path.carries_bps
        assert_guarantees(meter, path.carries_bps)


@pytest.mark.kernel("bbr")
def test_bbr_senders_get_their_guarantees_behind_a_line_at_the_total() -> None:
    path = Path(direction=Direction.RX, share=1.0)
    with node(auto=False) as (rig, daemon), contended(rig, path, "bbr") as meter:
        # The total is lowered only if the senders fill the line's queue, as they nearly always do.
        eventually(lambda: is_confirmed(daemon, Direction.RX), 20)
        # A BBR flow pauses for 0.2 s every 10 s, to measure the round trip.
        assert_guarantees(meter, TOTAL_BPS, pause_s=0.2)


def test_twenty_percent_shortfall_is_only_reported_without_auto() -> None:
    path = Path(direction=Direction.TX, share=NARROW)
    with node(auto=False) as (rig, daemon), contended(rig, path, "cubic"):
        assert eventually(lambda: "total-not-reached" in findings(daemon), 15)
        finding = findings(daemon)["total-not-reached"]
        assert (finding["severity"], finding["subject"]) == ("warning", "up0")
        assert "200M" in finding["message"]
        assert "node.bandwidth: {tx: auto 200M, rx: 200M}" in finding["hint"]
        assert re.search(r"^set node.bandwidth: {tx: 1[56]\d(\.\d)?M, rx: 200M}", finding["hint"])
        measured = path_of(daemon, Direction.TX)["measured_bps"]
        assert isinstance(measured, int)
        assert 0.78 * TOTAL_BPS <= measured <= 0.86 * TOTAL_BPS
        assert total_bps(daemon, Direction.TX) == TOTAL_BPS


def test_traffic_that_resembles_a_bottleneck_changes_nothing() -> None:
    """First a workload at its own limit, then a steady stream beside it, then greedy senders on a wide path."""
    with Rig(pods=tuple(PODS), network=NETWORK) as rig:
        limited = document(rig, auto=True)
        limited["workloads"][2] = workload(rig, "batch", Level.L2, limits={"egress": "110M"})
        with running(rig, limited) as daemon:
            with Traffic(rig) as traffic:
                traffic.tcp("batch", streams=4).start()
                traffic.udp("web", Datagrams(rate_bps=30 * M)).start()
                time.sleep(5)
                assert path_of(daemon, Direction.TX)["steps"] == []
                traffic.tcp("api").start()
                time.sleep(4)
            path = path_of(daemon, Direction.TX)
            assert (path["steps"], path["limit_bps"], path["measured_bps"]) == ([], None, None)
            assert not {"total-not-reached", "total-lowered"} & findings(daemon).keys()


def test_losses_are_counted_by_workload_and_direction_and_cleaned_up() -> None:
    with Rig(pods=("web", "api"), network=NETWORK) as rig:
        assert rig.hop is not None
        with rig.node.entered():
            nft = Nftables()
        counter = LossCounter(nft)
        assert counter.arm([IfName(rig.uplink)])
        devices.set_bottleneck(rig.hop, Direction.TX, 50 * M, latency_ms=5)
        with Traffic(rig) as traffic, Meter(rig.wire, {"web": arriving(rig, "web", Direction.TX)}):
            traffic.tcp("web", streams=4).start()
            time.sleep(1.5)
        losses = counter.read()
        assert losses[Direction.TX].keys() == {rig.pod("web").address}
        assert losses[Direction.TX][rig.pod("web").address] > 0
        assert sum(losses[Direction.RX].values()) < 0.1 * sum(losses[Direction.TX].values())
        assert devices.dropped(rig.hop, Direction.TX) > 0
        nft.close()
        assert TABLE not in rig.node.run(["nft", "list", "tables"]).stdout

"""Two uplinks share one total under the real daemon, while traffic moves between them."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from bench import uplinks
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import Daemon, document, running
from netqos.rig.networks import NETWORKS, OUTSIDE, SECOND_WIRE
from netqos.rig.node import Rig
from netqos.rig.traffic import TcpFlow

pytestmark = [pytest.mark.kernel("htb", "nft", "bridge", "nft-fib", "nft-socket"), pytest.mark.serial]

TOTAL_BPS = 100_000_000
PHASE_S = 1.6
SETTLED_S = 0.8
WINDOW_S = 0.2
FRAMES = 1500 / 1566
"""A veth counts the headers of a GSO packet once, while HTB counts them per segment: 52 and 14 of 1566 bytes."""

Counts = tuple[float, int, int]


def watch(seconds: float) -> list[Counts]:
    """Sample the bytes sent on both uplinks every 10 ms. Runs in a child process inside the node."""
    seen: list[Counts] = []
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        lines = Path("/proc/net/dev").read_text(encoding="ascii").splitlines()[2:]
        sent = {name.strip(): int(rest.split()[8]) for name, _, rest in (one.partition(":") for one in lines)}
        seen.append((time.monotonic(), sent["up0"], sent["up1"]))
        time.sleep(0.01)
    return seen


@dataclass(frozen=True, slots=True)
class Samples:
    counts: list[Counts]

    def rates(self, from_s: float, to_s: float) -> tuple[float, float]:
        """Return each uplink's rate, as HTB counts it, as a fraction of the total."""
        within = [one for one in self.counts if from_s <= one[0] <= to_s]
        (first_s, *first), (last_s, *last) = within[0], within[-1]
        up0, up1 = (
            (now - then) * 8 / (last_s - first_s) / TOTAL_BPS / FRAMES
            for then, now in zip(first, last, strict=True)
        )
        return up0, up1

    def sums(self) -> list[float]:
        """Return the combined rate of both uplinks in each window."""
        start_s, end_s = self.counts[0][0], self.counts[-1][0]
        count = int((end_s - start_s) / WINDOW_S) - 1
        return [
            sum(self.rates(start_s + place * WINDOW_S, start_s + (place + 1) * WINDOW_S))
            for place in range(count)
        ]


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig(pods=("web", "batch"), network=NETWORKS["second-uplink"]) as rig:
        yield rig


@contextlib.contextmanager
def shared(rig: Rig) -> Iterator[Daemon]:
    total = {"bandwidth": {"tx": "100M", "rx": "150M"}}
    with running(rig, document(rig, {"web": Level.L0, "batch": Level.L2}, node=total)) as daemon:
        yield daemon


def flow(rig: Rig, pod: str, port: int, *, second: bool) -> TcpFlow:
    address = SECOND_WIRE.host(OUTSIDE, 4) if second else rig.wire.address
    return TcpFlow(rig.pod(pod), rig.wire, port=port, address=address, congestion="cubic")


def test_shares_follow_traffic_and_guarantees_hold_across_uplinks(rig: Rig) -> None:
    """L0 uses up0, then up1, then both. Finally L0 on up0 (40% guaranteed) competes with L2 on up1 (30%)."""
    with shared(rig):
        first, moved = flow(rig, "web", 5301, second=False), flow(rig, "web", 5302, second=True)
        beside, batch = flow(rig, "web", 5303, second=False), flow(rig, "batch", 5304, second=True)
        watching = rig.node.fork(watch, 4 * PHASE_S + 0.5)
        ends = []
        for stops, starts in ((None, first), (first, moved), (None, beside), (moved, batch)):
            if stops is not None:
                stops.stop()
            starts.start()
            time.sleep(PHASE_S)
            ends.append(time.monotonic())
        seen = Samples(watching.result())
        for one in (beside, batch):
            one.stop()
    alone, elsewhere, both, levels = (seen.rates(end_s - SETTLED_S, end_s) for end_s in ends)
    assert alone[0] == pytest.approx(0.9, abs=0.1)
    assert elsewhere[1] == pytest.approx(0.9, abs=0.1)
    assert list(both) == pytest.approx([0.5, 0.5], abs=0.1)
    assert list(levels) == pytest.approx([0.7, 0.3], abs=0.1)
    assert max(seen.sums()) < 1.15


def test_shares_survive_a_restart_and_a_kill(rig: Rig) -> None:
    """Nothing adjusts the shares while the daemon is down, so their sum must never exceed the total."""

    def totals() -> list[str]:
        lines = [
            rig.node.run(["tc", "class", "show", "dev", device, "classid", "4e51:1"]).stdout
            for device in rig.uplinks
        ]
        return [one.split("ceil ")[1].split()[0] for one in lines]

    with shared(rig) as daemon:
        batch = flow(rig, "batch", 5305, second=True)
        batch.start()
        end_s = time.monotonic() + 5
        while totals() != ["5Mbit", "95Mbit"] and time.monotonic() < end_s:
            time.sleep(0.05)
        daemon.kill()
        batch.stop()
        assert totals() == ["5Mbit", "95Mbit"]
        daemon.start()
        end_s = time.monotonic() + 5
        while totals() != ["50Mbit", "50Mbit"] and time.monotonic() < end_s:
            time.sleep(0.05)
        assert totals() == ["50Mbit", "50Mbit"]
        status = daemon.client.get("/v1/status")
        assert status["backends"]["tc"]["repairs"] == 0
        assert {one["code"] for one in status["findings"]} == {"uplinks-share-total"}


def test_ingress_on_two_uplinks_is_shaped_to_one_total() -> None:
    """L0 and L2 use one uplink each, then all levels send, L2 on both: 40, 30 and 30 percent of 100 Mbit/s."""
    phases = (uplinks.PHASES[3], uplinks.PHASES[5])
    with (
        Rig(pods=tuple(uplinks.PODS), network=uplinks.NETWORK) as rig,
        running(rig, uplinks.document(rig)),
    ):
        seen = uplinks.measure(rig, Direction.RX, phases)
    assert all(one.worst > 0.85 and one.used > 0.9 and one.second < 1.03 for one in seen), seen

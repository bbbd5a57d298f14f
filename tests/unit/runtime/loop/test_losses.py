"""Losses beyond the node are the receivers' loss reports, excluding workloads with local drops."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import pytest

from netqos.backend import LeafCounters
from netqos.engine.capacity.signals import Losses
from netqos.errors import Unsupported
from netqos.host.network.loss_counter import LossCounter
from netqos.model.ids import IfName, PodUid
from netqos.model.levels import Direction, Level, PerLevel
from netqos.runtime.loop.losses import LossTracker
from netqos.testing import states

TX, RX = Direction.TX, Direction.RX
UPLINKS = [IfName("up0")]
WEB = states.pod("web", Level.L0, addresses=("10.0.0.1", "fd00::1"))
DB = states.pod("db", Level.L1, addresses=("10.0.0.2",))
BULK = states.pod("bulk", Level.L2, addresses=("10.0.0.3",))
NODE = states.node((WEB, DB, BULK))
NOTHING = Losses()


class Nft:
    """A fake nftables with set counters that the test controls."""

    def __init__(self) -> None:
        self.sets: dict[str, dict[str, int]] = {}
        self.commands: list[str] = []
        self.refusal: Unsupported | None = None

    def run(self, commands: str) -> None:
        if self.refusal is not None:
            raise self.refusal
        self.commands.append(commands.split(maxsplit=1)[0])

    def check(self, commands: str) -> None:
        raise NotImplementedError(commands)

    def query(self, command: str) -> dict[str, object]:
        counts = self.sets.get(command.rsplit(maxsplit=1)[-1], {})
        elements = [
            {"elem": {"val": address, "counter": {"packets": count}}} for address, count in counts.items()
        ]
        return {"nftables": [{"metainfo": {}}, {"set": {"elem": elements}}]}


class Node:
    """The kernel's counters of each workload, as (direction, packets, drops)."""

    def __init__(self) -> None:
        self.leaves: dict[PodUid, list[tuple[Direction, int, int]]] = {}

    async def counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        return {uid: tuple(_leaf(*leaf) for leaf in leaves) for uid, leaves in self.leaves.items()}


def _leaf(direction: Direction, packets: int, drops: int) -> LeafCounters:
    return LeafCounters(
        direction=direction, sent_bytes=packets * 1500, sent_packets=packets, drops=drops, backlog_bytes=0
    )


class Harness:
    """A loss tracker with its fake counters."""

    def __init__(self) -> None:
        self.nft, self.node = Nft(), Node()
        self.tracker = LossTracker(lambda: LossCounter(self.nft))

    async def arm(self, uplinks) -> None:
        await self.tracker.arm(uplinks, self.node.counters)

    async def read(
        self, leaves: Mapping[PodUid, list[tuple[Direction, int, int]]], **sets: dict[str, int]
    ) -> Mapping[Direction, Losses]:
        self.node.leaves, self.nft.sets = dict(leaves), sets
        return await self.tracker.read(NODE, self.node.counters)


async def test_a_reading_gives_the_losses_since_the_previous_one() -> None:
    harness = Harness()
    await harness.arm(UPLINKS)
    assert await harness.read({WEB.uid: [(TX, 100, 0)]}, tx4={"10.0.0.1": 5}) == {}
    result = await harness.read(
        {WEB.uid: [(TX, 150, 0), (RX, 70, 0)], DB.uid: [(TX, 30, 0)]},
        tx4={"10.0.0.1": 7},
        tx6={"fd00::1": 0},
        rx4={"10.0.0.1": 1, "192.0.2.9": 99},
    )
    assert result == {
        TX: Losses(
            reports=PerLevel(2, 0, 0),
            packets=PerLevel(50, 30, 0),
            workloads=1,
            reports_by_namespace={"web": 2, "db": 0},
            packets_by_namespace={("web", Level.L0): 50, ("db", Level.L1): 30},
        ),
        RX: Losses(
            reports=PerLevel(1, 0, 0),
            packets=PerLevel(70, 0, 0),
            workloads=1,
            reports_by_namespace={"web": 1},
            packets_by_namespace={("web", Level.L0): 70},
        ),
    }


async def test_a_workload_with_local_drops_is_excluded_for_two_readings() -> None:
    harness = Harness()
    harness.node.leaves = {BULK.uid: [(TX, 0, 3)]}
    await harness.arm(UPLINKS)
    seen = []
    for packets, drops in ((0, 3), (10, 3), (20, 4), (30, 4), (40, 4)):
        counts = {"10.0.0.3": packets}
        result = await harness.read({BULK.uid: [(TX, packets, drops)]}, tx4=counts)
        seen.append(result.get(TX))
    counted = Losses(
        reports=PerLevel(0, 0, 10),
        packets=PerLevel(0, 0, 10),
        workloads=1,
        losing_bytes=15_000,
        reports_by_namespace={"bulk": 10},
        packets_by_namespace={("bulk", Level.L2): 10},
    )
    assert seen == [None, counted, NOTHING, NOTHING, counted]


async def test_reports_of_a_local_drop_just_before_the_first_reading_are_not_counted() -> None:
    harness = Harness()
    harness.node.leaves = {BULK.uid: [(TX, 0, 0)]}
    await harness.arm(UPLINKS)
    await harness.read({BULK.uid: [(TX, 300, 1)]})
    result = await harness.read({BULK.uid: [(TX, 600, 1)]}, tx4={"10.0.0.3": 30})
    assert result[TX] == NOTHING


async def test_nftables_is_untouched_until_armed() -> None:
    harness = Harness()
    assert await harness.read({WEB.uid: [(TX, 100, 0)]}) == {}
    await harness.arm([])
    assert harness.nft.commands == []
    await harness.arm(UPLINKS)
    await harness.arm(UPLINKS)
    await harness.arm([])
    assert harness.nft.commands == ["table", "delete"]


async def test_a_counter_failure_is_reported_only_when_needed() -> None:
    harness = Harness()
    harness.nft.refusal = Unsupported("no owned tables")
    await harness.arm(UPLINKS)
    assert await harness.read({WEB.uid: [(TX, 100, 0)]}) == {}
    (result,) = harness.tracker.findings(needed=True)
    assert (result.code, "no owned tables" in result.message) == ("losses-not-counted", True)
    assert harness.tracker.findings(needed=False) == ()
    assert LossTracker(lambda: None).findings(needed=True) == ()


@pytest.mark.parametrize(
    ("waiting", "limited_by_cni", "losing_bytes"),
    [({}, (), 15_000), ({"backlog_bytes": 1}, (), 0), ({"delays": 20}, (), 0), ({}, (BULK.uid,), 0)],
    ids=["free", "tc", "ebpf", "the CNI"],
)
async def test_a_workload_that_waits_on_the_node_is_no_sign_of_a_slow_line(
    waiting, limited_by_cni, losing_bytes
):
    harness = Harness()
    await harness.arm(UPLINKS)
    await harness.read({BULK.uid: [(TX, 10, 0)]})
    harness.nft.sets = {"tx4": {"10.0.0.3": 10}}

    async def counters():
        return {BULK.uid: (replace(_leaf(TX, 20, 0), **waiting),)}

    losses = (await harness.tracker.read(NODE, counters, limited_by_cni=limited_by_cni))[TX]
    assert losses.queued_bytes == (15_000 if waiting else 0)
    assert losses.losing_bytes == losing_bytes

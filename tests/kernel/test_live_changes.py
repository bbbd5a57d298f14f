"""Totals, guarantees and ceilings that change while traffic runs in both directions.

What the kernel has is watched all the time and must be right at every moment; traffic is held to bounds for any
machine. `./dev bench live-changes` has the figures.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import pytest

from bench.livechanges import CHANGES, PODS, START, Change, DirectionPolicy, measure, shaped
from netqos.linux.netlink import open_socket
from netqos.model.levels import Direction, Level
from netqos.model.quantities import bits_per_s
from netqos.rig.node import Rig
from netqos_tc.kernel import htb
from netqos_tc.model import handles
from netqos_tc.sampler import Query

pytestmark = [pytest.mark.kernel("htb", "nft", "nft-fib", "nft-socket"), pytest.mark.serial]

_WATCH_S = 4.2


@dataclass(frozen=True, slots=True)
class Tree:
    """Rates and ceilings of one tree at one moment, bits per second."""

    total_bps: int
    rates_bps: Mapping[Level, int]
    ceilings_bps: Mapping[Level, int]

    def problems(self, before: DirectionPolicy, after: DirectionPolicy) -> list[str]:
        """List the values that lie outside the range between the policies before and after a change."""
        found = []
        if sum(self.rates_bps.values()) > self.total_bps:
            found.append("guarantees add up to more than the total")
        if self.total_bps > max(before.total_bps, after.total_bps):
            found.append("the total is above both")
        for place, level in enumerate((Level.L1, Level.L2)):
            least = min(one.percent(one.guarantees[place]) for one in (before, after))
            most = max(one.percent(one.ceilings[place]) for one in (before, after))
            if self.rates_bps[level] < 0.99 * least:
                found.append(f"{level.name} is guaranteed less than before and after")
            if self.ceilings_bps[level] > most:
                found.append(f"{level.name} may use more than before and after")
        return found


def watch(seconds: float, devices: Sequence[int]) -> list[list[Tree]]:
    """Record each tree's successive states. Runs in a child inside the node."""
    sock = open_socket()
    seen: list[list[Tree]] = [[] for _ in devices]
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        for place, device in enumerate(devices):
            tree = read(sock, device)
            # Read twice, because a read that overlaps a write can mix two states.
            if tree == read(sock, device) and seen[place][-1:] != [tree]:
                seen[place].append(tree)
        time.sleep(0.001)
    return seen


def read(sock: socket.socket, device: int) -> Tree:
    """Read the total and the levels. The reads are not atomic."""
    minors = (handles.TOTAL, *handles.LEVELS.values())
    total, *levels = (
        htb.read_class(one).spec for one in Query(sock, [htb.get_class(device, one) for one in minors]).run()
    )
    named = dict(zip(Level, levels, strict=True))
    return Tree(
        bits_per_s(total.ceil),
        {level: bits_per_s(one.rate) for level, one in named.items()},
        {level: bits_per_s(one.ceil) for level, one in named.items()},
    )


def is_smooth(change: Change) -> bool:
    """Check that traffic neither stalls nor exceeds both its old and its new ceiling."""
    return change.gap > 0.2 and change.over < 1.2


@pytest.mark.parametrize("name", ["total", "guarantees", "ceiling of L1"])
def test_a_change_and_its_reversal_are_safe_at_every_moment(name: str) -> None:
    with Rig(pods=tuple(PODS)) as rig, shaped(rig) as daemon:
        with rig.node.entered():
            uplink = socket.if_nametoindex(rig.uplink)
        watching = rig.node.fork(watch, _WATCH_S, (uplink, handles.IFB_INDEX))
        changes = measure(rig, daemon, name, width_s=0.25)
        seen = dict(zip(Direction, watching.result(), strict=True))
    _levels, setting = CHANGES[name]
    for direction, trees in seen.items():
        before, after = START.promise(direction), setting.promise(direction)
        problems = {problem for tree in trees for problem in tree.problems(before, after)}
        assert (direction, problems) == (direction, set())
        assert max(tree.total_bps for tree in trees) == pytest.approx(before.total_bps, rel=0.01)
        assert any(is_applied(tree, after) for tree in trees)
        assert is_applied(trees[-1], before)
    assert [change for change in changes if not is_smooth(change)] == []


def is_applied(tree: Tree, policy: DirectionPolicy) -> bool:
    """Check whether L1 and L2 have their guarantees and ceilings."""
    expected = [policy.percent(share) for share in (*policy.guarantees, *policy.ceilings)]
    has = [one[level] for one in (tree.rates_bps, tree.ceilings_bps) for level in (Level.L1, Level.L2)]
    return has == pytest.approx(expected, rel=0.01)

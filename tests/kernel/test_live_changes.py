"""Totals, guarantees and ceilings that change while traffic runs in both directions.

What the kernel has is watched all the time and must be right at every moment; traffic stays between its
old and new rates. `./dev bench live-changes` has the figures.
"""

from __future__ import annotations

import socket
import time
from functools import partial

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.meter import Meter, udp_framing
from netqos.rig.node import Rig
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, Traffic, arriving
from netqos_tc.model import handles
from testbed.rates import Bounds, assert_rates, at_most
from testbed.setups.live_changes import ALL, BELOW_L0, CHANGES, PODS, START, DirectionPolicy, shaped
from tests.kernel.tree_states import Tree, watch

pytestmark = [pytest.mark.kernel("htb", "nft", "nft-fib", "nft-socket"), pytest.mark.serial]

_STEP_S = 0.8


@pytest.fixture(scope="module")
def node():
    with Rig(pods=tuple(PODS)) as rig, shaped(rig) as daemon:
        yield rig, daemon


def bounds(direction, levels, before, after):
    """Keep each level from the lower of its rates to the higher of its ceilings, and the sum within the total."""
    policies = (before.promise(direction), after.promise(direction))
    names = {level: f"{pod} {direction.value}" for pod, level in PODS.items() if level in levels}
    total_bps = max(policy.total_bps for policy in policies)
    expected = {tuple(names.values()): at_most(1.05 * total_bps)}
    for level, name in names.items():
        expected[name] = Bounds(
            low_bps=0.95 * min(policy.expected_bps(levels)[level] for policy in policies),
            high_bps=1.05 * max(policy.most_bps().get(level, total_bps) for policy in policies),
            burst_bytes=8 * UDP_PAYLOAD,
        )
    return expected


def change_and_revert(rig, daemon, setting, *, under_traffic):
    """Apply a setting and then the initial one, and check every state of both trees."""
    with rig.node.entered():
        devices = (socket.if_nametoindex(rig.uplink), handles.IFB_INDEX)
    watching = rig.node.fork(watch, 2 * _STEP_S, devices)
    for next_setting in (setting, START):
        daemon.configure(next_setting.document(rig))
        time.sleep(_STEP_S)
    for direction, trees in zip(Direction, watching.result(), strict=True):
        before, after = START.promise(direction), setting.promise(direction)
        # A packet in flight can count as the host's ingress, for which the loop briefly lowers the total and L0.
        is_adjusted = under_traffic and direction is Direction.RX
        levels = BELOW_L0 if is_adjusted else ALL
        problems = {problem for tree in trees for problem in tree.problems(before, after, levels)}
        assert (direction, problems) == (direction, set())
        changed = [place for place, tree in enumerate(trees) if is_applied(tree, after)]
        assert changed, trees
        assert any(is_applied(tree, before) for tree in (trees[changed[-1] :] if is_adjusted else trees[-1:]))


@pytest.mark.real_clock
def test_no_change_takes_a_level_below_both_of_its_guarantees() -> None:
    """Each change is planned over the values that the control loop wrote after the previous one."""
    with Rig(pods=tuple(PODS)) as rig, shaped(rig) as daemon:
        for name in ("total", "guarantees"):
            change_and_revert(rig, daemon, CHANGES[name][1], under_traffic=False)


@pytest.mark.parametrize("name", ["total", "guarantees", "ceiling of L1"])
@pytest.mark.real_clock
def test_a_change_and_its_reversal_are_safe_at_every_moment(node, name: str) -> None:
    rig, daemon = node
    levels, setting = CHANGES[name]
    change = partial(change_and_revert, rig, daemon, setting, under_traffic=True)
    sources, expected = {}, {}
    with Traffic(rig) as traffic:
        for direction in Direction:
            expected |= bounds(direction, levels, START, setting)
            flood = Datagrams(rate_bps=START.promise(direction).total_bps)
            for pod in (pod for pod, level in PODS.items() if level in levels):
                traffic.udp(pod, flood, towards_pod=direction is Direction.RX).start()
                sources[f"{pod} {direction.value}"] = arriving(
                    rig, pod, direction, framing=udp_framing(UDP_PAYLOAD)
                )
        with Meter(rig.wire, sources) as meter:
            assert_rates(meter, expected, during=change, windows=1, window_s=0.25)


def is_applied(tree: Tree, policy: DirectionPolicy) -> bool:
    """Check the total, and the guarantees and ceilings of L1 and L2."""
    expected = [policy.percent(share) for share in (*policy.guarantees, *policy.ceilings)]
    has = [
        by_level[level] for by_level in (tree.rates_bps, tree.ceilings_bps) for level in (Level.L1, Level.L2)
    ]
    return [tree.total_bps, *has] == pytest.approx([policy.total_bps, *expected], rel=0.01)

"""A team's part ends while its pods have packets waiting in it."""

import random
from types import SimpleNamespace

import pytest

from netqos.model.levels import Level, PerDirection
from netqos_ebpf.kernel import datapath
from testbed.bpf.programs import G, M, slot
from testbed.bpf.simulation import GSO
from tests.kernel.ebpf_path.simulated_node import PODS, SERVICE, TX, simulate

QUEUE = 1


class Team:
    """Pods in L2 that share a queue, on a simulated node whose clock the agent reads too."""

    def __init__(self, path, monkeypatch):
        self._path = path
        monkeypatch.setattr(datapath, "time", SimpleNamespace(monotonic_ns=lambda: self.node.now_ns))

    def start(self, total_bps, count, *, shared_bps=None):
        self.node = simulate(self._path, total_bps=total_bps)
        self.heartbeat = self.node.messages(SERVICE, [100], 0.005)
        self.pods = PODS[:count]
        shared = PerDirection(tx=shared_bps, rx=None)
        for pod in self.pods:
            self._path.set_slot(
                pod, slot(Level.L2, shared_queue=QUEUE, may_have_part=True, shared_bps=shared)
            )

    def upload(self, packets, size):
        draw = random.Random(0).random
        return [self.node.window(pod, packets, size, grows=True, start_s=draw() / 10) for pod in self.pods]

    def run(self, part_bps, *, until_s, lifetime_s=5):
        self._path.set_parts({(QUEUE, TX): part_bps} if part_bps else {}, lifetime_s=lifetime_s)
        self.node.run(until_s)


@pytest.fixture
def team(simulated_path, monkeypatch):
    return Team(simulated_path, monkeypatch)


def sum_bps(flows, start_s, end_s):
    return sum(flow.bps(start_s, end_s) for flow in flows)


@pytest.mark.parametrize("is_raised_first", [True, False])
@pytest.mark.parametrize(
    ("total_bps", "count", "packets", "size", "shared_bps"),
    [
        (60 * M, 10, 10, 3028, None),
        (60 * M, 20, 10, 3028, None),
        (60 * M, 10, 4, 15_000, None),
        (60 * M, 10, 10, 3028, 200 * M),
        (G, 10, 6, GSO, None),
    ],
)
def test_the_end_of_a_part_puts_nothing_on_top_of_its_level(
    team, *, total_bps, count, packets, size, shared_bps, is_raised_first
):
    team.start(total_bps, count, shared_bps=shared_bps)
    uploads = team.upload(packets, size)
    team.run(total_bps // 2, until_s=2)
    if is_raised_first:
        team.run(total_bps, until_s=2.75)
    team.run(None, until_s=4)
    assert sum_bps(uploads, 1, 2) == pytest.approx(total_bps / 2, rel=0.05)
    assert team.heartbeat.delay_ms(100, 2) < 3
    assert sum_bps(uploads, 3, 4) > 0.93 * total_bps


def test_floods_under_a_small_part_put_nothing_on_top_of_their_level_when_it_ends(team):
    team.start(60 * M, 10)
    floods = [team.node.messages(pod, [1400], 0.0015, start_s=pod / 10_000) for pod in team.pods]
    team.run(5 * M, until_s=2)
    team.run(60 * M, until_s=2.75)
    team.run(None, until_s=4)
    assert team.heartbeat.delay_ms(100, 2) < 3
    assert sum_bps(floods, 3, 4) > 0.93 * 60 * M


def test_the_long_queue_of_a_tiny_part_does_not_stop_the_other_teams_when_it_expires(team, simulated_path):
    """That queue lasts for about a second, and the level's horizon is 40 ms."""
    team.start(G, 4)
    team.upload(10, 3028)
    simulated_path.set_slot(PODS[30], slot(Level.L2))
    other = team.node.window(PODS[30], 10, grows=True)
    team.run(M, until_s=1.5, lifetime_s=1)
    assert other.bps(1, 1.5) > 0.6 * G

"""A team's part ends while its pods have packets waiting in it."""

import random

import pytest

from netqos.model.levels import Level
from testbed.bpf.programs import G, M, slot
from testbed.bpf.simulation import GSO
from tests.kernel.ebpf_path.simulated_node import PODS, SERVICE, TX, simulate

QUEUE = 1
FOREVER_S = 100_000


def start_team(path, node, count, packets, size):
    draw = random.Random(0).random
    for pod in PODS[:count]:
        path.set_slot(pod, slot(Level.L2, shared_queue=QUEUE, may_have_part=True))
    return [node.window(pod, packets, size, grows=True, start_s=draw() / 10) for pod in PODS[:count]]


@pytest.mark.parametrize(
    ("total_bps", "count", "packets", "size"),
    [(60 * M, 10, 10, 3028), (60 * M, 20, 10, 3028), (60 * M, 10, 4, 15_000), (G, 10, 6, GSO)],
)
def test_the_end_of_a_part_puts_nothing_on_top_of_its_level(simulated_path, total_bps, count, packets, size):
    node = simulate(simulated_path, total_bps=total_bps)
    uploads = start_team(simulated_path, node, count, packets, size)
    heartbeat = node.messages(SERVICE, [100], 0.005)
    simulated_path.set_parts({(QUEUE, TX): total_bps // 2}, lifetime_s=FOREVER_S)
    node.run(2)
    simulated_path.set_parts({}, lifetime_s=FOREVER_S)
    node.run(3.5)
    assert sum(upload.bps(1, 2) for upload in uploads) == pytest.approx(total_bps / 2, rel=0.05)
    assert heartbeat.delay_ms(100, 2) < 3
    assert sum(upload.bps(2.25, 3.25) for upload in uploads) > 0.93 * total_bps


def test_the_long_queue_of_a_tiny_part_does_not_stop_the_other_teams_when_it_ends(simulated_path):
    """That queue lasts for about a second, and the level's horizon is 40 ms."""
    node = simulate(simulated_path, total_bps=G)
    start_team(simulated_path, node, 4, 10, 3028)
    simulated_path.set_slot(PODS[30], slot(Level.L2))
    other = node.window(PODS[30], 10, grows=True)
    simulated_path.set_parts({(QUEUE, TX): M}, lifetime_s=FOREVER_S)
    node.run(1)
    simulated_path.set_parts({}, lifetime_s=FOREVER_S)
    node.run(1.5)
    assert other.bps(1, 1.5) > 0.6 * G

"""The cases that need a budget for skipping the queue, where the other budgets do not cover for it."""

import random

import pytest

from netqos.model.levels import Level
from netqos_ebpf.kernel.values import CONTROL_SLOT, CRITICAL_SLOT
from testbed.bpf.programs import G, M, slot
from tests.kernel.ebpf_path.simulated_node import PODS, RX, SERVICE, TX, simulate


@pytest.mark.parametrize(
    ("sender", "direction"), [(CONTROL_SLOT, TX), (CRITICAL_SLOT, RX)], ids=["control", "critical"]
)
def test_pods_in_l0_cannot_spend_the_budget_that_keeps_the_node_reachable(simulated_path, sender, direction):
    """The ACKs spend the budget of all express packets, and the messages that of all light pods."""
    for pod in PODS:
        simulated_path.set_slot(pod, slot(Level.L0))
    node = simulate(simulated_path, direction, total_bps=20 * M)
    node.window(PODS[50], 10, 15_000, grows=True)
    for number, pod in enumerate(PODS[:12]):
        node.acks(pod, 0.0005, start_s=0.5 + number / 24_000)
    for number, pod in enumerate(PODS[12:50]):
        node.messages(pod, [6000], 0.2, start_s=0.5 + number / 190)
    heartbeat = node.messages(sender, [200], 0.0201, start_s=1.5)
    node.run(3)
    assert heartbeat.drops == 0
    assert all(left == arrived for arrived, left, _through, _size in heartbeat.sent)


def test_hundreds_of_flows_that_each_look_thin_do_not_fill_the_line(simulated_path):
    draw = random.Random(0).random
    node = simulate(simulated_path, total_bps=100 * M)
    for pod in PODS[:4]:
        for _ in range(64):
            node.window(pod, 1, 4500, grows=True, start_s=0.2 + draw() / 4)
    node.window(PODS[4], 20, 15_000)
    heartbeat = node.messages(SERVICE, [200], 0.003)
    node.run(3)
    assert heartbeat.delay_ms(95) < 2


def test_in_a_crowd_fewer_packets_of_starting_pods_skip_the_queue(simulated_path):
    simulated_path.set_slot(SERVICE, slot(Level.L0))
    draw = random.Random(0).random
    node = simulate(simulated_path, total_bps=400 * M)
    for pod in PODS[40:50]:
        node.window(pod, 10, grows=True)
    for burst_s in (1.2, 1.7, 2.2, 2.7):
        for pod in PODS[:40]:
            start_s = burst_s + draw() / 10
            node.window(pod, 3, 15_000, start_s=start_s, end_s=start_s + 0.15)
    heartbeat = node.messages(SERVICE, [666], 0.0004, start_s=1.2)
    node.run(3.2)
    assert heartbeat.delay_ms(95) < 5


def test_thirty_floods_in_step_put_nothing_on_top_of_their_level(simulated_path):
    """Each waits behind its own packets, and so looks like a light pod under a limit."""
    for pod in PODS[:30]:
        simulated_path.set_slot(pod, slot(Level.L2))
    node = simulate(simulated_path, total_bps=G)
    heartbeat = node.messages(SERVICE, [200], 0.0005)
    floods = [node.messages(pod, [1400] * 2, 336e-6) for pod in PODS[:30]]
    node.run(0.2)
    for step in range(18):
        assert sum(flood.bps(step / 100, step / 100 + 0.02) for flood in floods) < 1.02 * G
    assert heartbeat.delay_ms(99) < 1


@pytest.mark.parametrize(("total_bps", "max_ms"), [(40 * M, 125), (G, 10)])
def test_fifty_floods_that_start_at_once_fill_the_line_only_for_a_moment(simulated_path, total_bps, max_ms):
    """The saved-up budgets are spent on top of the departure times that the upload already has."""
    simulated_path.set_slot(SERVICE, slot(Level.L0))
    node = simulate(simulated_path, total_bps=total_bps)
    node.window(PODS[50], max(10, total_bps // (10 * M)))
    gap_s = 50 * 1400 * 8 / (2 * total_bps)
    for number, pod in enumerate(PODS[:50]):
        node.messages(pod, [1400], gap_s, start_s=0.5 + number * gap_s / 50)
    heartbeat = node.messages(SERVICE, [200], 0.003, start_s=0.5)
    recovered_s = 0.5 + 3 * max_ms / 1000
    node.run(recovered_s + 0.2)
    assert heartbeat.delay_ms(100) < max_ms
    assert heartbeat.delay_ms(100, recovered_s) < 1

"""A light pod beside a greedy one in its level, one frame at a time. The greedy pod queues half a second."""

import time

import pytest

from netqos.model.levels import Direction
from testbed.bpf.programs import MS, PASS, M, frame, slot
from tests.kernel.ebpf_path.packets import BARE_ACK, OTHER, POD, THIRD, levels, send

TOTAL_BPS = 40 * M
PACKET_BYTES = 34_300
"""Four of these carry 128 KiB, and take 27 ms."""


@pytest.fixture
def path(path):
    for direction in Direction:
        levels(path, TOTAL_BPS, direction)
    for number in range(OTHER, OTHER + 51):
        path.set_slot(number, slot())
    return path


def wait_ms(path, number, packets, direction=Direction.TX):
    """Send packets, and return how long the last one waits."""
    options = {"direction": direction, "wire_bytes": PACKET_BYTES}
    results = [send(path, number, **options) for _ in range(packets)]
    assert {result.verdict for result in results} == {PASS}
    return (results[-1].tstamp - time.monotonic_ns()) / MS


def fill(path, direction=Direction.TX, *, seconds=0.1):
    """Keep the level full for longer than the greedy pod's own first message counts."""
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        send(path, POD, direction=direction, wire_bytes=PACKET_BYTES, repeat=200)
        time.sleep(0.005)


@pytest.mark.parametrize("direction", Direction)
def test_a_message_of_128_kib_waits_only_for_itself(path, direction):
    fill(path, direction)
    assert wait_ms(path, OTHER, 4, direction) < 28


def test_a_pod_that_exceeded_its_budget_recovers_while_it_keeps_sending(path):
    fill(path)
    assert wait_ms(path, OTHER, 12) > 200
    for _ in range(12):
        fill(path)
        last_ms = wait_ms(path, OTHER, 1)
    assert last_ms < 7


def test_fifty_bursts_skip_the_queue_with_one_message_and_leave_acks_and_small_packets_their_budget(path):
    fill(path)
    waits_ms = [wait_ms(path, number, 1) for number in range(THIRD, THIRD + 50)]
    assert 4 <= sum(waited < 100 for waited in waits_ms) <= 10
    for data in (BARE_ACK, frame(payload=200)):
        assert send(path, OTHER, data)[:2] == (PASS, 0)

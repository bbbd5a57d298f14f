"""A service with large replies beside greedy pods, with simulated senders on a virtual clock."""

import pytest

from netqos.model.levels import Direction, Level
from netqos_ebpf.kernel.values import HOST_SLOT, Mode, Policy
from testbed.bpf.programs import MS, G, M, bands, slot
from testbed.bpf.simulation import GSO
from tests.kernel.ebpf_path.simulated_node import PODS, SERVICE, TX, share_limit, simulate

TOTAL_BPS = 2 * G
REPLY = [GSO] * 16
JOB, OTHER = PODS[:2]


@pytest.fixture
def path(simulated_path):
    return simulated_path


def drops_of_a_steady_window(node, packets=16):
    """The window is too small for the horizon to drop anything."""
    job = node.window(JOB, packets)
    node.run(2)
    assert job.sent
    return job.drops


def with_service(path, direction=TX):
    node = simulate(path, direction, TOTAL_BPS)
    node.messages(SERVICE, REPLY[:6], 0.05)
    return node


@pytest.mark.parametrize("direction", Direction)
def test_large_replies_wait_little_and_cost_another_level_no_delay(path, direction):
    """A reply takes 4.2 ms at the total. The jobs begin with 21 ms of backlog."""
    path.set_slot(PODS[4], slot(Level.L0))
    node = simulate(path, direction, TOTAL_BPS)
    jobs = [node.window(number, 80, 16_000, grows=True) for number in PODS[:4]]
    replies = node.messages(SERVICE, REPLY, 0.047)
    heartbeat = node.messages(PODS[4], [200], 0.001)
    node.run(3)
    assert (replies.drops, heartbeat.drops) == (0, 0)
    assert replies.delay_ms(99, start_s=2) < 8
    assert heartbeat.delay_ms(99, start_s=1) < 1
    assert sum(flow.bps(2, 3) for flow in (replies, *jobs)) > 0.96 * TOTAL_BPS


def test_a_small_reply_does_not_wait_because_its_connection_has_carried_a_large_one(path):
    node = simulate(path, total_bps=TOTAL_BPS)
    node.window(SERVICE, 40)
    node.messages(SERVICE, REPLY, 100, start_s=0.1, flow_hash=7)
    small = node.messages(SERVICE, [1090], 0.02, start_s=0.2, flow_hash=7)
    node.run(0.5)
    assert small.delay_ms(100) < 1


@pytest.mark.parametrize(("level", "has_drops"), [(Level.L0, False), (Level.L1, True), (Level.L2, True)])
def test_a_service_shortens_the_queues_of_its_own_and_lower_levels(path, level, has_drops):
    path.set_slot(JOB, slot(level))
    drops = drops_of_a_steady_window(with_service(path))
    assert bool(drops) == has_drops
    assert drops <= 100  # one in 10 ms, from the service's second second


def test_a_level_that_has_only_its_guarantee_keeps_its_queue(path):
    path.set_slot(JOB, slot(Level.L2))
    node = with_service(path)
    node.window(OTHER, 30)
    assert drops_of_a_steady_window(node) == 0


def test_neither_small_requests_nor_a_starting_transfer_cause_early_drops(path):
    node = simulate(path, total_bps=TOTAL_BPS)
    node.messages(SERVICE, [32_000], 0.01)
    for round_trip in range(5):
        node.messages(OTHER, [GSO] * 2**round_trip, 100, start_s=0.1 * round_trip)
    node.window(OTHER, 16, start_s=0.5)
    assert drops_of_a_steady_window(node) == 0


def test_the_hosts_bursts_cause_no_early_drops(path):
    node = simulate(path, total_bps=TOTAL_BPS)
    node.messages(HOST_SLOT, REPLY[:6], 0.05)
    assert drops_of_a_steady_window(node) == 0


def test_an_overloading_pod_keeps_its_long_queue(path):
    path.set_slot(JOB, slot(is_overloading=True))
    assert drops_of_a_steady_window(with_service(path, Direction.RX)) == 0


def test_a_reply_every_few_seconds_keeps_the_queue_short(path):
    """A reply takes 8.3 ms at this total. The job begins with 16 ms of backlog."""
    node = simulate(path, total_bps=G)
    node.window(JOB, 30, grows=True)
    replies = node.messages(SERVICE, REPLY, 3, start_s=0.1)
    node.run(6.2)
    assert replies.delay_ms(100, start_s=6) < 12


def test_a_pod_is_light_again_soon_after_a_transfer(path):
    node = simulate(path, total_bps=G)
    for number in PODS[:4]:
        node.window(number, 11)
    node.window(SERVICE, 8, end_s=2)
    replies = node.messages(SERVICE, [32_000], 0.01, start_s=2.05)
    node.run(2.2)
    assert replies.delay_ms(100) < 1


def test_an_explicit_horizon_alone_decides_on_drops(path):
    node = with_service(path)
    path.set_policy(
        0, TX, Policy(mode=Mode.EDT, total_bps=TOTAL_BPS, levels=bands(TOTAL_BPS), horizon_ns=40 * MS)
    )
    assert drops_of_a_steady_window(node) == 0


@pytest.mark.parametrize("is_shared", [False, True], ids=["limit", "shared limit"])
def test_the_queue_of_a_limit_is_not_shortened(path, is_shared):
    """The limit is above 7/8 of an equal share, so its pod counts as greedy."""
    if is_shared:
        share_limit(path, 900 * M, [JOB])
    else:
        path.set_slot(JOB, slot(limit_bps=900 * M))
    node = with_service(path)
    node.window(OTHER, 16)
    assert drops_of_a_steady_window(node) == 0

"""Shares and delays within a level and a shared limit, with simulated senders on a virtual clock."""

import itertools
from dataclasses import replace

import pytest

from netqos.model.levels import Direction, Level
from netqos_ebpf.kernel.values import (
    CRITICAL_SLOT,
    DOWNLOADS_SLOT,
    HOST_SLOT,
    Downloads,
    Mode,
)
from netqos_ebpf.plan.objects import FQ_LIMIT
from testbed.bpf.programs import G, M, slot
from testbed.bpf.simulation import FRAME, GSO
from tests.kernel.ebpf_path.simulated_node import (
    PODS,
    RX,
    SERVICE,
    TOTAL_BPS,
    TX,
    set_total,
    share_limit,
    simulate,
)

MESSAGE = (15_140, 18_500)
START_S, END_S = 2, 4


@pytest.fixture
def path(simulated_path):
    return simulated_path


def bps(*flows):
    return sum(flow.bps(START_S, END_S) for flow in flows)


@pytest.mark.parametrize("direction", Direction)
@pytest.mark.parametrize("is_shared", [False, True], ids=["level", "shared limit"])
def test_neither_windows_nor_packet_sizes_decide_a_share(path, direction, is_shared):
    if is_shared:
        share_limit(path, TOTAL_BPS)
    node = simulate(path, direction, 10 * G if is_shared else TOTAL_BPS)
    pods = [
        [node.window(PODS[0], 2, 20_000, grows=True) for _ in range(16)],
        [node.window(PODS[1], 8, grows=True)],
        [node.window(PODS[2], 2)],
        [node.window(PODS[3], 10, FRAME)],
        [node.window(PODS[4], 4, 8000)],
    ]
    node.run(END_S)
    rates = [bps(*flows) for flows in pods]
    assert rates == pytest.approx([TOTAL_BPS / 5] * 5, rel=0.15)
    assert sum(rates) == pytest.approx(TOTAL_BPS, rel=0.02)


def test_limited_pods_get_their_limit_and_the_others_the_rest(path):
    for number in PODS[:10]:
        path.set_slot(number, slot(limit_bps=12 * M))
    node = simulate(path)
    flows = [node.window(number, 3) for number in PODS[:12]]
    node.run(END_S)
    assert [bps(flow) for flow in flows] == pytest.approx([12 * M] * 10 + [40 * M] * 2, rel=0.05)


def test_a_pod_that_waits_for_its_limit_reserves_no_share_of_its_level(path):
    path.set_slot(SERVICE, slot(limit_bps=20 * M))
    node = simulate(path)
    limited, greedy = node.messages(SERVICE, [60_000] * 5, 0.125), node.window(PODS[0], 10)
    node.run(END_S)
    assert bps(limited, greedy) == pytest.approx(TOTAL_BPS, rel=0.03)


def test_a_flood_of_large_packets_gets_no_larger_share_of_a_slow_queue(path):
    share_limit(path, 10 * M)
    node = simulate(path, total_bps=100 * M)
    flood = node.messages(SERVICE, [GSO], 0.005)
    for number in PODS[:9]:
        node.window(number, 10, FRAME)
    node.run(8)
    assert flood.bps(START_S, 8) == pytest.approx(M, rel=0.25)


def test_in_a_full_level_only_a_limit_below_the_share_counts_hits(path):
    low, high = PODS[:2]
    path.set_slot(low, slot(limit_bps=20 * M))
    path.set_slot(high, slot(limit_bps=100 * M))
    node = simulate(path)
    for number in PODS[:6]:
        node.window(number, 4)
    node.run(END_S)
    hits, counters = path.limit_hits(), path.counters()
    assert hits[low, TX] > 0.9 * counters[low, TX].packets
    assert hits.get((high, TX), 0) < 0.05 * counters[high, TX].packets


@pytest.mark.parametrize(
    ("limit_bps", "shares_bps"), [(30 * M, (10 * M, 85 * M)), (150 * M, (40 * M, 40 * M))]
)
def test_pods_under_a_shared_limit_in_a_full_level_get_the_smaller_share(path, limit_bps, shares_bps):
    share_limit(path, limit_bps, PODS[:3])
    node = simulate(path)
    flows = [
        node.window(number, packets, 20_000) for number, packets in zip(PODS, (3, 6, 20, 6, 30), strict=False)
    ]
    node.run(END_S)
    assert [bps(flow) for flow in flows] == pytest.approx([shares_bps[0]] * 3 + [shares_bps[1]] * 2, rel=0.15)
    assert bps(*flows) == pytest.approx(TOTAL_BPS, rel=0.03)


def test_the_hosts_downloads_get_the_share_of_four_pods(path):
    path.set_downloads(Downloads(level=Level.L1))
    node = simulate(path, RX)
    downloads = node.window(DOWNLOADS_SLOT, 8)
    pod = [node.window(PODS[0], 2, 20_000, grows=True) for _ in range(16)]
    node.run(END_S)
    assert (bps(downloads), bps(*pod)) == pytest.approx((0.8 * TOTAL_BPS, 0.2 * TOTAL_BPS), rel=0.05)


@pytest.mark.parametrize("count", [1, 6, 16])
@pytest.mark.parametrize("limit_bps", [None, 50 * M], ids=["unlimited", "limited"])
def test_a_light_pod_waits_neither_in_its_level_nor_on_the_line(path, count, limit_bps):
    """A limit of 50M spaces the message's two packets by 2.4 ms."""
    path.set_slot(SERVICE, slot(limit_bps=limit_bps))
    node = simulate(path)
    service = [node.messages(SERVICE, [1090], 0.011), node.messages(SERVICE, MESSAGE, 0.05)]
    uploads = [node.window(number, max(2, 40 // count), grows=True) for number in PODS[:count]]
    node.run(END_S)
    assert max(flow.delay_ms(95, START_S) for flow in service) < 5
    assert bps(*service, *uploads) == pytest.approx(TOTAL_BPS, rel=0.01)


def test_pods_that_turn_greedy_at_once_put_only_a_few_messages_on_top_of_their_level(path):
    path.set_slot(SERVICE, slot(Level.L2))
    node = simulate(path)
    batch = node.window(SERVICE, 5)
    crowd = [node.window(PODS[0], 10), *(node.window(number, 3, start_s=START_S) for number in PODS[1:51])]
    node.run(END_S)
    for step in range(20):
        window = (START_S + step / 10, START_S + (step + 1) / 10)
        assert sum(flow.bps(*window) for flow in crowd) < 0.7 * TOTAL_BPS + 40 * M
    assert bps(batch) == pytest.approx(0.3 * TOTAL_BPS, rel=0.02)


@pytest.mark.parametrize("packets", [2, 3, 4])
def test_the_line_stays_empty_when_a_crowd_ends(path, packets):
    """The greedy pod's packets were given late departures in the crowd, and still wait after the level's backlog."""
    path.set_slot(SERVICE, slot(Level.L2))
    node = simulate(path, total_bps=98 * M)
    node.window(SERVICE, 5)
    node.window(PODS[0], packets)
    heartbeat = node.messages(PODS[1], [666], 0.005)
    for number in PODS[2:52]:
        node.window(number, 3, 7570, start_s=1, end_s=START_S)
    node.run(START_S + 0.7)
    assert heartbeat.delay_ms(90, START_S) < 5


def test_a_pod_that_had_a_long_queue_is_not_shut_out_by_a_crowd(path):
    """Its first retransmission comes after 200 ms. At its new share, the queue would take a second to pay for."""
    node = simulate(path, total_bps=98 * M)
    node.window(PODS[0], 12, end_s=1)
    retransmissions = node.messages(PODS[0], [3 * FRAME], 0.1, start_s=1.3)
    for number in PODS[1:21]:
        node.window(number, 3, 7570, start_s=1)
    node.run(2)
    assert (len(retransmissions.sent), retransmissions.drops) == (7, 0)


@pytest.mark.parametrize("held_by", ["level", "limit", "shared limit"])
def test_a_thin_flow_passes_the_bulk_flows_of_its_pod_which_keep_their_order(path, held_by):
    rate_bps = TOTAL_BPS if held_by == "level" else 50 * M
    if held_by == "limit":
        path.set_slot(SERVICE, slot(limit_bps=rate_bps))
    elif held_by == "shared limit":
        share_limit(path, rate_bps)
    node = simulate(path)
    bulk = [node.window(SERVICE, 10, 6000, grows=True) for _ in range(64)]
    thin = node.messages(SERVICE, [1090], 0.011, start_s=1)
    node.run(END_S)
    assert all(flow.drops for flow in bulk)
    assert (thin.drops, thin.delay_ms(99) < 2) == (0, True)
    assert all(flow.sent == sorted(flow.sent) for flow in bulk)
    assert bps(thin, *bulk) == pytest.approx(rate_bps, rel=0.02)


@pytest.mark.parametrize("mode", [Mode.EDT, Mode.POLICE])
@pytest.mark.parametrize("sender", [HOST_SLOT, CRITICAL_SLOT], ids=["host", "critical"])
@pytest.mark.parametrize("packet_bytes", [FRAME, 1242, 600])
def test_the_hosts_queries_pass_uploads_that_are_so_many_that_each_is_thin(path, sender, mode, packet_bytes):
    total_bps = 50 * M
    # A policer's first burst would queue in a slower line.
    node = simulate(path, total_bps=total_bps, mode=mode, line_factor=2)
    uploads = [
        node.messages(sender, [packet_bytes], packet_bytes / (30_000 - 15 * number), start_s=number / 6000)
        for number in range(300)
    ]
    queries = node.messages(sender, [120], 0.0101, start_s=1)
    node.run(END_S)
    assert queries.drops == 0
    assert queries.delay_ms(99) < 2
    assert bps(queries, *uploads) == pytest.approx(total_bps, rel=0.05)


def test_the_hosts_queries_pass_after_a_thin_flows_gso_packet_has_overdrawn_the_budget(path):
    node = simulate(path, total_bps=10 * M, mode=Mode.POLICE)
    upload = node.messages(HOST_SLOT, [FRAME], 0.0006)
    for number in range(10):
        node.messages(HOST_SLOT, [30_000], 1, start_s=number / 10)
    queries = node.messages(HOST_SLOT, [120], 0.0101, start_s=1)
    node.run(END_S)
    assert upload.drops
    assert queries.drops == 0


@pytest.mark.parametrize("mode", [Mode.EDT, Mode.POLICE])
@pytest.mark.parametrize("sender", [HOST_SLOT, CRITICAL_SLOT], ids=["host", "critical"])
def test_a_budget_that_was_overdrawn_at_a_tiny_total_recovers_within_ten_seconds(path, sender, mode):
    node = simulate(path, total_bps=M // 10, mode=mode, line_factor=400)
    queries = node.messages(sender, [120], 0.0101)
    node.run(END_S)
    set_total(path, TX, 20 * M, mode)
    recovered_s = END_S + 10
    upload = node.messages(sender, [FRAME], 0.0003, start_s=recovered_s)
    node.run(recovered_s + 1)
    earlier_drops = queries.drops
    node.run(recovered_s + 3)
    assert upload.drops
    assert queries.drops == earlier_drops
    assert queries.delay_ms(99, recovered_s + 1) < 2


@pytest.mark.parametrize("query_hash", [0x0003_0002, 0x0001_0003], ids=["lower half", "upper half"])
def test_the_hosts_queries_pass_an_upload_that_shares_half_of_their_hash(path, query_hash):
    node = simulate(path, total_bps=20 * M, mode=Mode.POLICE)
    upload = node.messages(HOST_SLOT, [FRAME], 0.0003, flow_hash=0x0001_0002)
    queries = node.messages(HOST_SLOT, [120], 0.0101, start_s=1, flow_hash=query_hash)
    node.run(END_S)
    assert queries.drops == 0
    assert bps(queries, upload) == pytest.approx(20 * M, rel=0.05)


@pytest.mark.parametrize(
    "job", [slot(Level.L2), slot(Level.L2, parent=PODS[1]), slot(Level.L1)], ids=["L2", "a rule in L2", "L1"]
)
def test_a_thin_flow_passes_its_pods_downloads_also_while_headroom_is_taken(path, job):
    path.set_slot(PODS[1], slot(Level.L2))
    path.set_slot(PODS[0], job)
    path.set_slot(SERVICE, slot(job.level.rx))
    path.set_headroom(0, 20 * M, lifetime_s=3600)
    node = simulate(path, RX, mode=Mode.EDT)
    downloads = [node.window(PODS[0], 10, 6000, grows=True) for _ in range(16)]
    thin = node.messages(PODS[0], [FRAME] * 3, 0.1, start_s=1)
    light_pod = node.messages(SERVICE, [100], 0.011, start_s=1)
    node.run(END_S)
    assert any(flow.drops for flow in downloads)
    assert thin.drops == 0
    assert thin.delay_ms(50, START_S) < 10
    assert light_pod.delay_ms(50) < 10


@pytest.mark.parametrize("weight", [1.5, 10, 40])
def test_a_pod_gets_a_share_in_proportion_to_its_weight_until_that_is_reset(path, weight):
    node = simulate(path, total_bps=100 * M)
    flows = [node.window(pod, 10, 2 * FRAME, grows=True) for pod in PODS[:11]]
    path.set_weights({(PODS[0], TX): weight})
    node.run(4)
    path.set_weights({})
    node.run(6)
    assert flows[0].bps(2, 4) == pytest.approx(100 * M * weight / (weight + 10), rel=0.1)
    assert flows[0].bps(5, 6) == pytest.approx(100 * M / 11, rel=0.15)


def test_a_new_pod_does_not_inherit_the_weight_of_its_slots_last_pod(path):
    node = simulate(path, total_bps=100 * M)
    path.set_weights({(PODS[0], TX): 10})
    settings = path.slots()[PODS[0]]
    path.delete_slot(PODS[0])
    path.set_slot(PODS[0], settings)
    flows = [node.window(pod, 10, 2 * FRAME, grows=True) for pod in PODS[:11]]
    node.run(2)
    assert flows[0].bps(1, 2) == pytest.approx(100 * M / 11, rel=0.15)


def test_the_acks_of_twenty_pods_leave_an_upload_its_share(path):
    """Their own budgets for skipping the queue add up to more than the level."""
    total_bps = 4 * M
    node = simulate(path, total_bps=total_bps)
    upload = node.window(SERVICE, 4, FRAME)
    for number, pod in enumerate(PODS[:20]):
        node.acks(pod, 0.002, start_s=number / 10_000)
    node.run(3)
    assert upload.bps(1, 3) > total_bps / 21


def test_many_thin_flows_get_their_pod_no_larger_share(path):
    node = simulate(path, total_bps=20 * M)
    bulk, other = node.window(PODS[0], 20, 6000), node.window(PODS[1], 10, 6000)
    thin = [node.messages(PODS[0], [1000], 0.05, start_s=number / 2000) for number in range(100)]
    node.run(END_S)
    assert (bps(bulk, *thin), bps(other)) == pytest.approx((10 * M, 10 * M), rel=0.05)


@pytest.mark.parametrize(("flows", "size"), [(1, GSO), (2, GSO), (2, 15_000), (16, 6000)])
def test_a_flow_with_a_seventh_of_its_pods_rate_is_thin_and_delays_no_other_pod(path, flows, size):
    node = simulate(path)
    for number in (SERVICE, *PODS[:4]):
        for _ in range(flows):
            node.window(number, 4, size, grows=True)
    responses = node.responses(SERVICE, MESSAGE, 0.05, start_s=0.5)
    neighbour = node.messages(PODS[4], [1090], 0.011)
    node.run(8)
    assert responses.delay_ms(95, START_S) < 3
    assert neighbour.delay_ms(95, START_S) < 2


def test_a_light_flow_on_a_fast_link_is_thin_again_after_one_large_message(path):
    """It sends on while its packets wait behind the uploads, so it never pauses."""
    node = simulate(path, total_bps=2 * G)
    node.window(SERVICE, 100)
    node.messages(SERVICE, [GSO], 100, start_s=0.2, flow_hash=7)
    light = node.messages(SERVICE, [1400], 0.005, start_s=0.2, flow_hash=7)
    node.run(2)
    assert light.delay_ms(95, start_s=1.5) < 2


@pytest.mark.parametrize("held_by", ["level", "limit", "shared limit"])
@pytest.mark.parametrize("size", [FRAME, 600])
def test_256_equal_flows_exceed_neither_their_pods_share_nor_its_limits(path, held_by, size):
    """Each has so small a part of the pod's rate that it is thin."""
    rate_bps = 50 * M
    node = simulate(path, total_bps=2 * rate_bps if held_by == "level" else TOTAL_BPS)
    if held_by == "limit":
        path.set_slot(SERVICE, slot(limit_bps=rate_bps))
    elif held_by == "shared limit":
        share_limit(path, rate_bps, [SERVICE])
    flows = [node.window(SERVICE, 1, size, grows=True, start_s=number / 1000) for number in range(256)]
    node.window(PODS[0], 20, 15_000)
    neighbour = node.messages(PODS[1], [200], 0.011)
    node.run(END_S)
    assert bps(*flows) == pytest.approx(rate_bps, rel=0.03)
    assert neighbour.delay_ms(95, START_S) < 2


def most_waiting(flows):
    """Return the largest number of packets that waited for their departure at one time."""
    changes = []
    for flow in flows:
        for arrived, left, _through, _size in flow.sent:
            changes += [(arrived, 1), (left, -1)]
    return max(itertools.accumulate(change for _time, change in sorted(changes)))


@pytest.mark.parametrize(("pods", "limit_bps"), [(1, None), (8, None), (1, 700 * M)])
def test_a_flood_of_small_packets_gets_its_rate_and_leaves_room_in_fq(path, pods, limit_bps):
    """The horizon alone would admit 25,000 of them or more."""
    for number in PODS[:pods]:
        path.set_slot(number, slot(Level.L2, limit_bps))
    node = simulate(path, total_bps=G)
    floods = [node.messages(number, [100] * 25, 10e-6 * pods) for number in PODS[:pods]]
    node.run(0.04)
    assert most_waiting(floods) < 0.7 * FQ_LIMIT
    assert sum(flood.bps(0.02, 0.04) for flood in floods) == pytest.approx(limit_bps or G, rel=0.05)


def test_floods_of_a_whole_node_in_l2_leave_room_in_fq_for_a_busy_pod_in_l0(path):
    flooding = range(SERVICE + 1, SERVICE + 111)
    for number in flooding:
        path.set_slot(number, slot(Level.L2))
    path.set_slot(SERVICE, slot(Level.L0))
    node = simulate(path, total_bps=G)
    floods = [node.messages(number, [60] * 25, 0.001) for number in flooding]
    service = node.window(SERVICE, 400, FRAME, start_s=0.03)
    node.run(0.08)
    assert most_waiting([service, *floods]) < FQ_LIMIT
    assert service.drops == 0


@pytest.mark.parametrize("direction", Direction)
@pytest.mark.parametrize("level", [Level.L1, Level.L2])
def test_small_frames_that_wait_for_low_limits_leave_room_in_fq_for_another_pod(path, direction, level):
    for number in PODS[:10]:
        path.set_slot(number, slot(limit_bps=M))
    path.set_slot(SERVICE, slot(level))
    node = simulate(path, direction, G, mode=Mode.EDT)
    for number in PODS[:10]:
        node.messages(number, [100] * 100, 0.005)
    # The pod's ingress has an fq of its own.
    upload = node.window(SERVICE, 250 if direction is TX else 4000, 500, start_s=0.08)
    node.run(0.11)
    assert upload.sent
    assert upload.drops == 0


def test_a_pod_with_a_short_queue_needs_no_room_that_floods_have_taken(path):
    for number in PODS:
        path.set_slot(number, slot(limit_bps=M))
    node = simulate(path, total_bps=G)
    for number in PODS:
        node.messages(number, [100] * 50, 0.005)
    upload = node.window(SERVICE, 16, 15_000, start_s=0.04)
    node.run(0.08)
    assert len(upload.sent) > 256
    assert upload.drops == 0


def test_a_pod_without_gso_keeps_its_share_of_a_fast_link(path):
    node = simulate(path, total_bps=10 * G)
    frames = node.messages(SERVICE, [FRAME] * 10, 20e-6)
    for number in PODS[:3]:
        node.window(number, 100)
    node.run(0.15)
    assert frames.bps(0.08, 0.15) == pytest.approx(2.5 * G, rel=0.1)


@pytest.mark.parametrize("is_shared", [False, True], ids=["level", "shared limit"])
def test_a_pod_with_a_small_window_keeps_its_share_of_a_fast_link(path, is_shared):
    """Six packets are a millisecond at its share. BBR keeps that little in flight on a short path."""
    if is_shared:
        share_limit(path, 10 * G)
    node = simulate(path, total_bps=12 * G if is_shared else 10 * G)
    node.window(PODS[0], 400)
    node.window(PODS[1], 60)
    small = node.window(SERVICE, 6, start_s=0.1)
    node.run(0.7)
    assert small.bps(0.4, 0.7) == pytest.approx(10 * G / 3, rel=0.05)


def test_only_an_overloading_pod_queues_for_two_horizons(path):
    """Two greedy pods wait for two thirds of the horizon, which is 120 ms."""
    path.set_slot(PODS[0], replace(slot(), is_overloading=True))
    node = simulate(path, RX)
    cause, other = (node.messages(number, [30_000], 0.001) for number in PODS[:2])
    node.run(END_S)
    assert (cause.delay_ms(50, START_S), other.delay_ms(50, START_S)) == pytest.approx((160, 80), rel=0.15)
    assert bps(cause) == pytest.approx(bps(other), rel=0.05)

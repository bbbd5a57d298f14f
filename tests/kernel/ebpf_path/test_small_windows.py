"""A pod with little in flight gets its due beside greedy pods, which hold the next departure times."""

import itertools
from typing import NamedTuple

import pytest

from testbed.bpf.programs import SECOND, G, M, slot
from testbed.bpf.simulation import FRAME, GSO, ROUND_TRIP_NS
from tests.kernel.ebpf_path.simulated_node import PODS, SERVICE, share_limit, simulate


class Sender(NamedTuple):
    """Each flow keeps its packets in flight. With `is_message`, it waits for all of them before it sends again."""

    packets: int
    size: int = GSO
    flows: int = 1
    is_message: bool = False

    @property
    def alone_bps(self):
        return 8 * self.flows * self.packets * self.size * SECOND / ROUND_TRIP_NS


class Neighbours(NamedTuple):
    pods: int
    packets: int


class Result(NamedTuple):
    """What the pod got of the least of its share, its limit and its rate alone, and how much of the level was used."""

    of_due: float
    use: float


MESSAGE = Sender(4, 16_000, is_message=True)
SENDERS = {
    200 * M: [Sender(1), Sender(10, FRAME), Sender(2, 8000, flows=4), MESSAGE],
    G: [Sender(1), Sender(6), Sender(2, 8000, flows=8), MESSAGE],
    10 * G: [Sender(4), Sender(12), Sender(16), Sender(2, 30_000, flows=8)],
}
NEIGHBOURS = {
    200 * M: [Neighbours(1, 6), Neighbours(1, 30), Neighbours(3, 11), Neighbours(16, 2)],
    G: [Neighbours(1, 9), Neighbours(1, 50), Neighbours(3, 18), Neighbours(16, 4)],
    10 * G: [
        Neighbours(1, 92),
        Neighbours(1, 345),
        Neighbours(1, 500),
        Neighbours(3, 179),
        Neighbours(16, 38),
    ],
}
LIMITS = (None, 0.4, 0.95)
"""As parts of the pod's share."""

CASE_S = {200 * M: 5, G: 1.5, 10 * G: 0.8}
PAUSE_S = 11
"""After this long, the programs remember nothing of a case."""


def results(path, total_bps, neighbours, cases):
    """Run each case of a sender and a limit in turn, because loading the programs takes longer than a case."""
    node = simulate(path, total_bps=total_bps)
    share_bps = total_bps / (neighbours.pods + 1)
    seconds = CASE_S[total_bps]
    measured = {}
    for number, (sender, limit) in enumerate(cases):
        start_s = number * (seconds + PAUSE_S)
        end_s = start_s + seconds
        path.set_slot(SERVICE, slot(limit_bps=limit and round(limit * share_bps)))
        greedy = [
            node.window(pod, neighbours.packets, start_s=start_s, end_s=end_s)
            for pod in PODS[: neighbours.pods]
        ]
        times = {"start_s": start_s + seconds / 10, "end_s": end_s}
        small = [
            node.responses(SERVICE, [sender.size] * sender.packets, 0, **times)
            if sender.is_message
            else node.window(SERVICE, sender.packets, sender.size, **times)
            for _ in range(sender.flows)
        ]
        node.run(end_s + 1)
        small_bps, greedy_bps = (
            sum(flow.bps(end_s - seconds / 2, end_s) for flow in flows) for flows in (small, greedy)
        )
        due_bps = min(share_bps * (limit or 1), sender.alone_bps)
        measured[sender, limit] = Result(small_bps / due_bps, (small_bps + greedy_bps) / total_bps)
    return measured


def misses(measured, *, min_of_due, min_use):
    return {
        case: result
        for case, result in measured.items()
        if result.of_due < min_of_due or result.use < min_use
    }


@pytest.mark.parametrize(
    ("total_bps", "neighbours"),
    [(total_bps, neighbours) for total_bps, listed in NEIGHBOURS.items() for neighbours in listed],
    ids=str,
)
def test_a_pod_gets_70_percent_of_its_due_and_the_level_stays_used(simulated_path, total_bps, neighbours):
    measured = results(simulated_path, total_bps, neighbours, itertools.product(SENDERS[total_bps], LIMITS))
    assert misses(measured, min_of_due=0.7, min_use=0.95) == {}


@pytest.mark.parametrize(
    ("total_bps", "neighbours", "sender"),
    [
        (200 * M, Neighbours(1, 6), Sender(4, FRAME)),
        (10 * G, Neighbours(16, 38), Sender(1)),
        (10 * G, Neighbours(1, 345), Sender(8, is_message=True)),
        (10 * G, Neighbours(3, 179), Sender(8, is_message=True)),
    ],
    ids=str,
)
def test_the_worst_known_senders_get_over_half_of_their_due(simulated_path, total_bps, neighbours, sender):
    """docs/limits.md names them. Each has about as much in flight as it needs on an empty link, and no more."""
    measured = results(simulated_path, total_bps, neighbours, itertools.product([sender], LIMITS))
    assert misses(measured, min_of_due=0.55, min_use=0.93) == {}


@pytest.mark.parametrize(
    ("total_bps", "greedy_packets", "count", "sender", "limit_bps"),
    [
        (200 * M, 30, 30, Sender(2, 4000), 4 * M),
        (200 * M, 30, 20, Sender(2, 4000), 5 * M),
        (G, 50, 20, Sender(2, 16_000), 25 * M),
        (10 * G, 345, 20, Sender(4), 250 * M),
    ],
    ids=str,
)
def test_little_is_kept_for_many_pods_near_their_limits(
    simulated_path, *, total_bps, greedy_packets, count, sender, limit_bps
):
    for pod in PODS[:count]:
        simulated_path.set_slot(pod, slot(limit_bps=limit_bps))
    small_bps, use = beside_a_greedy_pod(
        simulated_path, total_bps, greedy_packets, count=count, sender=sender
    )
    assert (small_bps > 0.7 * count * limit_bps, use > 0.93) == (True, True), (small_bps, use)


@pytest.mark.parametrize(
    ("total_bps", "greedy_packets", "count", "sender", "limit_bps"),
    [
        (200 * M, 30, 2, Sender(8), 100 * M),
        (200 * M, 30, 3, Sender(4), 120 * M),
        (G, 50, 3, Sender(8), 600 * M),
        (10 * G, 345, 2, Sender(8), 4 * G),
    ],
    ids=str,
)
def test_pods_get_their_shared_limit_and_nothing_more_is_kept_for_them(
    simulated_path, *, total_bps, greedy_packets, count, sender, limit_bps
):
    share_limit(simulated_path, limit_bps, PODS[:count])
    small_bps, use = beside_a_greedy_pod(
        simulated_path, total_bps, greedy_packets, count=count, sender=sender
    )
    assert (small_bps > 0.7 * limit_bps, use > 0.95) == (True, True), (small_bps, use)


def beside_a_greedy_pod(path, total_bps, greedy_packets, *, count, sender):
    """Return the rate of several equal pods together, and the level's use."""
    node = simulate(path, total_bps=total_bps)
    seconds = CASE_S[total_bps]
    greedy = node.window(SERVICE, greedy_packets)
    small = [node.window(pod, sender.packets, sender.size, start_s=seconds / 10) for pod in PODS[:count]]
    node.run(seconds)
    small_bps = sum(flow.bps(seconds / 2, seconds) for flow in small)
    return small_bps, (small_bps + greedy.bps(seconds / 2, seconds)) / total_bps

"""The netlink requests that a live uplink costs."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from netqos.host.network.pod_traffic import LOOKUP_INTERVAL_S, PodTraffic
from netqos.linux.reader import NetworkReader
from tests.unit.runtime.fake_host import Host

LOOPBACK = 1
DUMP = None


def with_uplink(index):
    return SimpleNamespace(uplinks=[SimpleNamespace(index=index)], pods=(), complete=True)


@pytest.fixture
async def node(monkeypatch):
    """Provide a node whose busy uplink has been read twice."""
    host = Host()
    requests = []

    async def read(_reader, indexes):
        requests.append(indexes)
        host.clock.advance(0.005)
        count = (1_000_000 * len(requests), 1000 * len(requests))
        return dict.fromkeys(indexes or [LOOPBACK], (count, count))

    monkeypatch.setattr(NetworkReader, "traffic", read)
    with closing(PodTraffic(host.clock.monotonic, host.state)) as traffic:
        for _ in range(2):
            await traffic.read(with_uplink(LOOPBACK))
        yield SimpleNamespace(traffic=traffic, requests=requests, clock=host.clock)


async def test_proving_a_counter_live_takes_no_further_dump(node):
    assert node.requests.count(DUMP) == 2


async def test_a_live_uplink_is_not_polled_but_its_successor_is(node):
    before = len(node.requests)
    node.clock.advance(2 * LOOKUP_INTERVAL_S)
    await node.traffic.follow_uplinks(with_uplink(LOOPBACK))
    assert node.requests[before:] == []

    await node.traffic.follow_uplinks(with_uplink(99))
    assert node.requests[-1] == {99}


async def test_a_new_uplink_is_looked_up_at_once(node):
    node.clock.advance(5)
    await node.traffic.follow_uplinks(with_uplink(99))
    assert node.requests.count(DUMP) == 3


@pytest.mark.parametrize("gap_s", [0.002, 0.008, 0.02, 0.04])
async def test_a_late_proof_moves_no_traffic_into_the_next_second(monkeypatch, gap_s):
    """A live counter stands still between two GSO packets, so on a slow line its proof takes many readings."""
    host, bytes_per_s = Host(), 7_500_000
    clock = host.clock
    start_s = clock.monotonic() + 0.3

    async def read(_reader, indexes):
        clock.advance(0.005)
        packets = max(0, int((clock.monotonic() - start_s) / gap_s))
        return {LOOPBACK: ((0, 0), (round(packets * gap_s * bytes_per_s), packets))}

    async def sent():
        _received, (size, _packets) = (await traffic.read_links([LOOPBACK]))[LOOPBACK]
        return size, clock.monotonic()

    monkeypatch.setattr(NetworkReader, "traffic", read)
    with closing(PodTraffic(clock.monotonic, host.state)) as traffic:
        await traffic.read(with_uplink(LOOPBACK))
        clock.advance(1)
        first_bytes, first_s = await sent()
        for _other_monitor in range(3):
            await sent()
        clock.advance(1)
        second_bytes, second_s = await sent()
    assert (second_bytes - first_bytes) / (second_s - first_s) < 1.05 * bytes_per_s

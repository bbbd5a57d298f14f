"""The link's bytes by namespace, from prepared readings that are a second apart."""

from collections import Counter
from dataclasses import replace
from types import SimpleNamespace

import pytest

from netqos.backend import LeafCounters
from netqos.engine.usage.accounts import IDLE_S, MAX_ACCOUNTS, PROTECTED_S, UNKNOWN
from netqos.engine.usage.attribution import WAIT_S
from netqos.host.network.pod_traffic import DeviceReading
from netqos.model.counter_rate import Rate
from netqos.model.evidence import Evidence, TrafficVerdict
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.link_delay import LinkDelay
from netqos.runtime.monitors.usage import UsageMonitor
from netqos.status.rates.means import RateLog
from netqos.status.rates.reading import Reading
from netqos.telemetry.exposition import Sample
from netqos.telemetry.first_scrape import FirstScrapes
from netqos.testing import states
from netqos.testing.clock import FakeClock
from tests.unit.status.sample import DESIRED, view

MB = 1_000_000
PACKET_BYTES = 1000
UPLINK = DESIRED.uplinks[0].index
FULL = DESIRED.directions.rx.total_bps // 8


class Node:
    """The ingress of an enforcing node. `counters` has each pod's bytes and drops, and the pod `shop/web` is idle."""

    def __init__(self):
        self.clock = FakeClock()
        self.monitor = UsageMonitor(RateLog())
        self.desired = replace(DESIRED, uplinks=DESIRED.uplinks[:1], host_ingress=Level.L1)
        self.counters = {"shop/web": Counter()}
        self.device_bytes = {}
        self.link_bytes = 7 * MB
        self.evidence = {}
        self.delay = LinkDelay()
        self.epoch = 0
        self.is_observing = False
        self.reading_age_s = 0

    async def second(self, link_bytes=0, pods=(), *, drops=0, slow_rate=None):
        self.clock.advance(1)
        self.link_bytes += link_bytes
        for name, count in dict(pods).items():
            self.counters.setdefault(name, Counter()).update(bytes=count, drops=drops)
        reading = Reading(
            at_s=self.clock.monotonic() - self.reading_age_s,
            epoch=self.epoch,
            leaves={name: (leaf(counts),) for name, counts in self.counters.items()},
            uplinks={UPLINK: ((self.link_bytes, self.link_bytes // PACKET_BYTES), (0, 0))},
            slow_rates={Direction.RX: slow_rate},
        )

        async def get(_max_age_s, *, with_devices):
            return replace(reading, devices=devices(self.device_bytes)) if with_devices else reading

        pods = [pod(name) for name in self.counters | self.device_bytes if name != DOWNLOADS_UID]
        reconciler = SimpleNamespace(
            composition=SimpleNamespace(desired=replace(self.desired, pods=tuple(pods))),
            mode=SimpleNamespace(is_observing=self.is_observing),
        )
        sources = SimpleNamespace(
            counters=SimpleNamespace(get=get),
            reconciler=reconciler,
            clock=self.clock,
            decisions=lambda _direction: [],
            view=lambda: view(evidence=self.evidence, delays={Direction.RX: self.delay}),
        )
        await self.monitor.refresh(sources, 0)

    async def settled(self, field="all_bytes"):
        for _ in range(round(WAIT_S) + 1):
            await self.second()
        return {
            f"{balance.owner.name} {balance.owner.level.name}": getattr(balance, field)
            for balance in self.monitor.link_bytes.accounts.balances()
            if getattr(balance, field)
        }


def pod(name):
    return replace(states.pod("pod", Level.L2), uid=name, name=name, addresses=("10.0.0.1",))


def devices(bytes_by_pod):
    traffic = {
        index: ((0, 0), (count, count // PACKET_BYTES)) for index, count in enumerate(bytes_by_pod.values())
    }
    own = {name: (index,) for index, name in enumerate(bytes_by_pod)}
    return DeviceReading(at_s=0, traffic=traffic, links={}, uplinks=frozenset(), devices=own)


def leaf(counts):
    return LeafCounters(
        direction=Direction.RX,
        sent_bytes=counts["bytes"],
        sent_packets=counts["bytes"] // PACKET_BYTES,
        drops=counts["drops"],
        backlog_bytes=0,
    )


@pytest.fixture
async def node():
    node = Node()
    await node.second()
    await node.second()
    return node


async def test_the_bytes_before_the_first_list_of_pods_are_not_the_hosts():
    node = Node()
    node.desired, node.counters = replace(node.desired, complete=False), {}
    await node.second()
    await node.second(2 * MB)
    assert await node.settled() == {f"{UNKNOWN} L0": 2 * MB}


async def test_a_job_gets_its_first_and_last_bytes_although_no_counter_showed_them(node):
    await node.second(2 * MB)
    await node.second(2 * MB, {"ci/job": 4 * MB})
    await node.second(2 * MB, {"ci/job": 2 * MB})
    del node.counters["ci/job"]
    await node.second(MB)
    assert await node.settled() == {"ci L2": 7 * MB}


async def test_a_short_job_gets_its_last_bytes_if_its_counters_vanish_before_the_pod(node):
    for _ in range(3):
        await node.second(2 * MB, {"ci/job": 2 * MB})
    del node.counters["ci/job"]
    node.device_bytes["ci/job"] = 0
    await node.second(MB)
    assert await node.settled() == {"ci L2": 7 * MB}


async def test_a_job_gets_the_bytes_from_before_its_class_and_a_pull_beside_it_keeps_its_own(node):
    await node.second(3 * MB)
    for second in range(1, 6):
        node.device_bytes["ci/job"] = 2 * MB * second
        await node.second(3 * MB, {"ci/job": 2 * MB} if second > 3 else {})
    assert await node.settled() == {"ci L2": 10 * MB, "(host) L0": 8 * MB}


async def test_the_host_gets_its_downloads_and_the_rest_but_an_ended_job_takes_only_its_rate(node):
    await node.second(6 * MB, {"ci/job": MB, DOWNLOADS_UID: 2 * MB})
    await node.second(6 * MB, {"ci/job": MB, DOWNLOADS_UID: 2 * MB})
    assert node.monitor.link_bytes.host_rates_bps[Direction.RX] == PerLevel(24 * MB, 16 * MB, 0)
    del node.counters["ci/job"]
    await node.second(4 * MB)
    await node.second(3 * MB)
    assert await node.settled() == {"ci L2": 3 * MB, "(host) L1": 4 * MB, "(host) L0": 12 * MB}


async def test_counters_that_are_older_than_the_agent_or_its_mode_are_not_counted():
    node = Node()
    await node.second(0, {"ci/job": 900 * MB})
    await node.second(MB, {"ci/job": MB, "ci/adopted": 900 * MB})
    node.epoch += 1
    await node.second(0, {"ci/job": 900 * MB})
    node.monitor.reset()
    assert await node.settled() == {"ci L2": MB}


@pytest.mark.parametrize("is_observing", [True, False], ids=["mode", "backend"])
async def test_a_change_of_the_counters_loses_no_bytes(node, is_observing):
    for _ in range(2):
        await node.second(2 * MB, {"ci/job": 2 * MB})
    node.epoch += 1
    node.is_observing = is_observing
    node.counters["ci/job"] = Counter(bytes=900 * MB)
    await node.second(3 * MB)
    node.is_observing = False
    assert await node.settled() == {"ci L2": 6 * MB, "(unknown) L0": MB}


async def test_an_account_is_new_to_a_scrape_between_the_reading_and_its_use(node):
    node.reading_age_s = 0.1
    await node.second(MB, {"ci/job": MB})
    scrape = FirstScrapes()
    list(scrape.apply([], "Prometheus", node.clock.monotonic() - 0.05))
    samples = [
        Sample("netqos_link_bytes", (), balance.all_bytes, balance.opened_s)
        for balance in node.monitor.link_bytes.accounts.balances()
        if balance.all_bytes
    ]
    for expected_bytes in (0, MB):
        node.clock.advance(15)
        (sample,) = scrape.apply(samples, "Prometheus", node.clock.monotonic())
        assert sample.value == expected_bytes


async def test_a_flood_that_the_shaper_drops_is_not_the_hosts(node):
    await node.second(10 * MB, {"shop/web": MB}, drops=9 * MB // PACKET_BYTES)
    assert await node.settled() == {"shop L2": 10 * MB}


async def test_traffic_within_the_node_adds_no_bytes(node):
    await node.second(MB, {"shop/web": 500 * MB})
    assert await node.settled() == {"shop L2": MB}


async def test_a_slow_uplink_counter_does_not_give_a_job_to_the_host(node):
    start_s = node.clock.monotonic()
    for _ in range(10):
        await node.second(0, {"shop/web": MB})
    shown = Rate(start_s=start_s, end_s=node.clock.monotonic(), bps=8 * MB, packets_per_s=1000)
    for _ in range(10):
        await node.second(MB, slow_rate=shown)
    assert await node.settled() == {"shop L2": 10 * MB}


@pytest.mark.parametrize("cause", ["bypassed", "no levels"])
async def test_the_rest_is_unknown_if_it_may_be_a_pods(node, cause):
    if cause == "bypassed":
        node.evidence = {("shop/web", Direction.RX): Evidence(TrafficVerdict.BYPASSED, "")}
    else:
        ingress = replace(node.desired.directions.rx, levels=None)
        node.desired = replace(node.desired, directions=replace(node.desired.directions, rx=ingress))
    await node.second(5 * MB)
    assert Direction.RX not in node.monitor.link_bytes.host_rates_bps
    assert await node.settled() == {"(unknown) L0": 5 * MB}


async def test_only_the_bytes_of_a_full_or_slow_link_count_as_such(node):
    for _ in range(30):
        await node.second(FULL // 2, {"shop/web": FULL // 2})
    await node.second(FULL, {"shop/web": FULL // 10, "ci/job": FULL * 9 // 10})
    node.delay = LinkDelay(is_slow=True)
    await node.second(MB)
    expected = {"shop L2": FULL // 10, "ci L2": FULL * 9 // 10, "(host) L0": MB}
    assert await node.settled("full_or_slow_bytes") == expected


async def test_many_namespaces_have_few_series_and_cannot_hide_a_heavy_one(node):
    await node.second(500 * PACKET_BYTES, {f"tenant-{number}/pod": PACKET_BYTES for number in range(500)})
    await node.second(5 * MB, {"ci/job": 5 * MB})
    counted = await node.settled()
    assert len(counted) == MAX_ACCOUNTS + 1
    assert counted["ci L2"] == 5 * MB
    assert counted["(other) L2"] == (500 - MAX_ACCOUNTS) * PACKET_BYTES


async def test_a_heavy_namespace_keeps_its_account_until_it_is_scraped_and_an_idle_one_ends(node):
    for number in range(MAX_ACCOUNTS + 1):
        await node.second(MB, {f"tenant-{number}/pod": MB})
    counted = await node.settled()
    assert (counted["tenant-0 L2"], counted["(other) L2"]) == (MB, MB)
    node.clock.advance(PROTECTED_S)
    await node.second()
    await node.second(MB, {"ci/job": MB})
    assert (await node.settled()).keys() ^ counted.keys() == {"tenant-0 L2", "ci L2"}
    node.clock.advance(IDLE_S)
    assert await node.settled() == {"(other) L2": MB}

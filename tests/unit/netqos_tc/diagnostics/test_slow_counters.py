"""Whether the comparison of the IFB's classes with the uplinks tells a slow counter from traffic of another origin."""

import asyncio
from types import SimpleNamespace

import pytest

from netqos.linux.traffic_control.tc import Counters
from netqos_tc.diagnostics import checks
from netqos_tc.model.handles import IFB_INDEX
from testbed.nic_counters.drivers import BNXT, IDPF

FRAME_BYTES = 1514
PACKETS_PER_S = 10_000


@pytest.fixture
def is_reported(monkeypatch):
    """Provide a function that polls for 20 s. Each argument gives an uplink's packets at a time."""
    clock = SimpleNamespace(now_s=0)

    async def sleep(seconds):
        clock.now_s += seconds

    async def class_counters(*_):
        packets = round(PACKETS_PER_S * clock.now_s)
        return Counters(sent_bytes=packets * FRAME_BYTES, sent_packets=packets)

    async def get(uplink):
        packets = round(uplink(clock.now_s))
        return SimpleNamespace(body=((packets * FRAME_BYTES, packets), (0, 0)))

    async def poll(uplinks):
        watch = SimpleNamespace(watch=lambda _: None, poll=lambda: sleep(0), problem=None)
        checker = checks.CounterChecks(SimpleNamespace(get=get), watch, watch, lambda: clock.now_s)
        while clock.now_s < 20 and not checker.findings():
            await checker.poll({IFB_INDEX: "ifb"}, uplinks, lambda _: {})
            await sleep(2.1)
        return bool(checker.findings())

    links = SimpleNamespace(get_traffic=lambda uplink: uplink, decode_traffic=lambda body: body)
    monkeypatch.setattr(checks, "links", links)
    monkeypatch.setattr(checks, "asyncio", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(checks.CounterChecks, "_class_counters", class_counters)
    return lambda *uplinks: asyncio.run(poll(uplinks))


@pytest.mark.parametrize("silent_s", [0, 5])
def test_traffic_that_missed_a_live_uplink_is_reported_in_seconds(is_reported, silent_s):
    assert is_reported(lambda at_s: 100 * max(0, at_s - silent_s))


@pytest.mark.parametrize("packets_per_s", [0, 1])
def test_traffic_that_missed_a_nearly_silent_uplink_is_reported_in_seconds(is_reported, packets_per_s):
    assert is_reported(lambda at_s: packets_per_s * at_s)


@pytest.mark.parametrize("driver", [BNXT, IDPF], ids=str)
def test_a_slow_uplink_beside_a_live_one_is_not_reported(is_reported, driver):
    assert not is_reported(lambda at_s: PACKETS_PER_S * driver.updated_s(at_s), lambda at_s: 100 * at_s)

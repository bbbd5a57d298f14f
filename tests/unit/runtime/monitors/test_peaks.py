"""The pods' one-second peaks, on a fake clock."""

import random
from dataclasses import replace

import pytest

from netqos.backend import LeafCounters
from netqos.model.levels import Direction, Level
from netqos.runtime.monitors.usage import UsageMonitor
from netqos.status.rates.means import RateLog
from netqos.testing import states
from netqos.testing.clock import FakeClock
from tests.unit.runtime.monitors.sources import sources

PODS = (replace(states.pod("web", Level.L1), uid="web"),)
KEY = "web", Direction.TX


def leaf(sent_bytes, where="class"):
    return LeafCounters(
        direction=Direction.TX, sent_bytes=sent_bytes, sent_packets=0, drops=0, backlog_bytes=0, where=where
    )


async def peak_after(*readings):
    clock, remaining = FakeClock(), iter(readings)
    monitor = UsageMonitor(RateLog())

    async def counters():
        return {"web": next(remaining)}

    for _ in readings:
        clock.advance(1)
        await monitor.refresh(sources(clock, counters, pods=PODS), 0)
    return monitor.peaks.bps().get(KEY, 0)


@pytest.mark.parametrize(("idle_s", "bps"), [(120, 24_000), (131, 0)])
async def test_a_peak_covers_all_classes_and_lasts_two_minutes(idle_s, bps):
    after = [(leaf(1000), leaf(2000, "rule"))] * (1 + idle_s)
    assert await peak_after((leaf(0), leaf(0, "rule")), *after) == bps


async def test_first_reset_and_replaced_counters_are_no_burst():
    assert await peak_after((leaf(10**9),), (leaf(5),), (leaf(10**9, "device"),), (), (leaf(10**10),)) == 0


@pytest.mark.parametrize(("pods", "readings"), [(110, 1800), (500, 396)])
async def test_a_periodic_burst_is_seen_whole_at_any_size(monkeypatch, pods, readings):
    """4 MB at 30 Mbit/s every 20 s, for half an hour. Each burst starts midway between two whole seconds."""
    clock, peaks = FakeClock(), []
    monitor, start_s, idle = UsageMonitor(RateLog()), clock.monotonic(), dict.fromkeys(range(pods - 1), ())

    async def counters():
        bursts, phase_s = divmod(clock.monotonic() - start_s + 0.5, 20)
        peaks.append(monitor.peaks.bps().get(KEY, 0))
        return {**idle, "web": (leaf(round(bursts * 4e6 + min(4e6, phase_s * 30e6 / 8))),)}

    monkeypatch.setattr(random, "uniform", random.Random(1).uniform)
    while clock.monotonic() - start_s < 1800:
        clock.advance(await monitor.check(sources(clock, counters, pods=PODS)))
    assert max(peaks) == pytest.approx(30e6, rel=0.1)
    assert len(peaks) == pytest.approx(readings, rel=0.05)

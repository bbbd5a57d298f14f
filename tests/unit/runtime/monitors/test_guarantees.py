"""A missed guarantee needs both a low rate and a queue that no limit explains."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.backend import LeafCounters
from netqos.model.composed import AppliedExtra
from netqos.model.health import warning
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import UnitSample
from netqos.runtime.monitors.guarantees import CONFIRMATIONS, GuaranteeMonitor
from netqos.status.findings.guarantees import missed_levels
from netqos.status.rates.means import RateLog
from netqos.testing.clock import FakeClock
from tests.unit.runtime.monitors.sources import sources
from tests.unit.status.sample import CRUNCH, TC, view

M = 1_000_000
TX = Direction.TX
(TICK,) = (context for unit, context in view().loop.newest.items() if unit.direction is TX)
QUEUE = LeafCounters(direction=TX, sent_bytes=1, sent_packets=1, drops=0, backlog_bytes=3000)


def measured(l2_bps, *, limit_bps=0, packet_rate=None, has_backlog=True):
    """Return a view in which L2, guaranteed 200M, sent this rate for a second. CRUNCH is its pod."""
    snapshot, rates = view(), RateLog()
    rates.add(replace(TICK.decision, elapsed_s=1.0, rates_bps=PerLevel(0, 0, l2_bps)), TICK.policy)
    pods = tuple(
        replace(
            pod,
            limits=replace(pod.limits, tx=replace(pod.limits.tx, bps=limit_bps)),
            packet_rates=replace(pod.packet_rates, tx=AppliedExtra(value=packet_rate)),
        )
        for pod in snapshot.composition.pods
    )
    sample = UnitSample(
        unit=TICK.decision.unit, taken_at_s=0, level_bytes=PerLevel(0, 0, 0), backlogged=has_backlog
    )
    newest = {**snapshot.loop.newest, sample.unit: replace(TICK, state=replace(TICK.state, base=sample))}
    composition, loop = replace(snapshot.composition, pods=pods), replace(snapshot.loop, newest=newest)
    return replace(snapshot, rates=rates, composition=composition, loop=loop)


@pytest.mark.parametrize(
    ("l2_bps", "limit_bps", "leaf", "missed"),
    [
        (100 * M, 0, QUEUE, {Level.L2}),
        (100 * M, 300 * M, QUEUE, {Level.L2}),
        (185 * M, 0, QUEUE, set()),
        (100 * M, 100 * M, QUEUE, set()),
        (100 * M, 0, replace(QUEUE, backlog_bytes=0), set()),
        (100 * M, 0, replace(QUEUE, rule=0), set()),
        (100 * M, 0, replace(QUEUE, direction=Direction.RX), set()),
    ],
    ids=["starved", "high limit", "met", "low limit", "no demand", "rule", "other direction"],
)
def test_missed_levels(l2_bps, limit_bps, leaf, missed):
    assert missed_levels(measured(l2_bps, limit_bps=limit_bps), TX, {CRUNCH: (leaf,)}) == missed


@pytest.mark.parametrize(("packet_rate", "missed"), [(3000, set()), (1_000_000, {Level.L2})])
def test_only_a_low_packet_rate_explains_a_queue(packet_rate, missed):
    assert missed_levels(measured(100 * M, packet_rate=packet_rate), TX, {CRUNCH: (QUEUE,)}) == missed


@pytest.mark.parametrize(
    ("l2_bps", "queued_ticks", "policed", "missed"),
    [
        (100 * M, 10, "rx", {Level.L2}),
        (185 * M, 10, "rx", set()),
        (100 * M, 7, "rx", set()),
        (100 * M, 10, "tx", set()),
    ],
    ids=["starved", "met", "pauses", "police mode"],
)
def test_a_levels_own_backlog_counts_where_the_pods_have_none(l2_bps, queued_ticks, policed, missed):
    rates, unit = RateLog(), TICK.decision.unit
    for back in reversed(range(10)):
        queued = PerLevel(False, False, back < queued_ticks)
        changes = {"at_s": TICK.decision.at_s - back / 10, "elapsed_s": 0.1, "backlogged": queued}
        rates.add(replace(TICK.decision, rates_bps=PerLevel(0, 0, l2_bps), **changes), TICK.policy)
    sample = UnitSample(
        unit=unit, taken_at_s=0, level_bytes=PerLevel(0, 0, 0), backlogged=True, level_backlogged=queued
    )
    loop = replace(view().loop, newest={unit: replace(TICK, state=replace(TICK.state, base=sample))})
    backend = replace(TC, name="ebpf", findings=(warning("not-enforced-guarantees", policed, ""),))
    snapshot = view(rates=rates, loop=loop, backends={"ebpf": backend})
    assert missed_levels(snapshot, TX, {CRUNCH: (replace(QUEUE, backlog_bytes=0),)}) == missed


def test_sent_bytes_add_up_the_ticks():
    snapshot = measured(80 * M)
    snapshot.rates.add(replace(TICK.decision, elapsed_s=0.5, rates_bps=PerLevel(0, 0, 16 * M)), TICK.policy)
    assert snapshot.rates.sent_bytes(TX, Level.L2) == 11 * M
    assert snapshot.rates.sent_bytes(Direction.RX, Level.L2) == 0


async def test_the_pods_are_not_read_while_nothing_waits():
    async def all_counters():
        pytest.fail("the pods were read")

    snapshot = measured(100 * M, has_backlog=False)
    assert await GuaranteeMonitor().check(sources(FakeClock(), all_counters, view=snapshot)) == 10


def test_a_backlog_that_is_reported_only_by_level_counts():
    levels = PerLevel(False, False, True)
    assert UnitSample(
        unit=TICK.decision.unit, taken_at_s=0, level_bytes=PerLevel(0, 0, 0), level_backlogged=levels
    ).has_backlog


async def test_only_an_unbroken_series_of_misses_is_a_finding():
    monitor, snapshot = GuaranteeMonitor(), measured(100 * M)

    async def findings_after(*queues):
        for queue in queues:

            async def all_counters(queue=queue):
                return {CRUNCH: (replace(QUEUE, backlog_bytes=queue),)}

            await monitor.check(sources(FakeClock(), all_counters, view=snapshot))
        return [(finding.code, finding.subject) for finding in monitor.findings]

    almost = [3000] * (CONFIRMATIONS - 1)
    assert await findings_after(*almost, 0, *almost) == []
    assert await findings_after(3000) == [("guarantee-missed", "egress L2")]
    assert await findings_after(0) == []

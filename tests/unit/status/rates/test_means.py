"""One-second means, and the sentences that people read."""

from dataclasses import replace

import pytest

from netqos.engine.control.reasons import derive_reasons
from netqos.model.levels import PerLevel
from netqos.status.presentation.summaries import describe_decision, describe_load
from netqos.status.rates.means import RateLog, mean_of_tick
from tests.unit.status.sample import DECISION, QUIET, TX_CONTEXT, UNIT, M


def tick(at_s, l0_bps, elapsed_s=0.02):
    return replace(DECISION, at_s=at_s, elapsed_s=elapsed_s, rates_bps=PerLevel(l0_bps, 0, 0))


def logged(ticks, **options):
    log = RateLog(**options)
    for decision in ticks:
        log.add(decision, TX_CONTEXT.policy)
    return log


def test_bursts_average_out_at_every_tick():
    log = RateLog()
    for number in range(200):
        latest = tick(number * 0.02, 122 * M if number % 2 else 78 * M)
        log.add(latest, TX_CONTEXT.policy)
        mean = log.around(latest)
        if number > 50:
            assert mean.rates_bps.l0 == pytest.approx(100 * M, rel=0.01)
            assert 0.79 <= mean.window_s <= 1.35


def test_ticks_are_weighted_by_their_length():
    ticks = [tick(0.4, 100 * M, 0.4), tick(0.5, 0, 0.1)]
    assert logged(ticks).around(ticks[-1]).rates_bps.l0 == 80 * M


def test_a_past_decision_gets_the_mean_of_its_time():
    ticks = [tick(number * 0.02, (10 if number < 200 else 90) * M) for number in range(400)]
    log = logged(ticks)
    assert [log.around(ticks[index]).rates_bps.l0 for index in (100, 399)] == [10 * M, 90 * M]


def test_a_mean_does_not_reach_across_a_gap():
    ticks = [*(tick(number * 0.02, 10 * M) for number in range(30)), tick(60, 90 * M)]
    assert logged(ticks).around(ticks[-1]).rates_bps.l0 == 90 * M


def test_old_buckets_are_dropped_and_the_series_is_gapless():
    ticks = [tick(number * 0.05, number * M, 0.05) for number in range(2000)]
    log = logged(ticks, max_buckets=64)
    series = log.series(0)[UNIT]
    assert 30 < sum(mean.window_s for mean in series) < 36
    assert series[-1].at_s - series[0].at_s == pytest.approx(sum(mean.window_s for mean in series[1:]))
    assert log.around(ticks[5]) == mean_of_tick(ticks[5])


@pytest.mark.parametrize(
    ("context", "mean_bps", "text"),
    [
        (TX_CONTEXT, 1008 * M, "contention for 2.5s: 1G of 1G used, 100% (1s mean), threshold 90% with L0"),
        (TX_CONTEXT, 1200 * M, "contention for 2.5s: 1.2G of 1G used, 120% (1s mean)"),
        (TX_CONTEXT, 300 * M, "contention for 2.5s: 300M of 1G used, 30% (1s mean), with bursts"),
        (QUIET, 300 * M, "no contention: 300M of 1G used, 30% (1s mean), starts at 95%"),
    ],
)
def test_the_load_is_the_mean_and_a_real_excess_is_not_hidden(context, mean_bps, text):
    why = derive_reasons(context).contention
    assert describe_load(why, mean_of_tick(tick(0, mean_bps))).startswith(text)


def test_a_low_demand_is_not_described_as_an_allocation():
    text = describe_decision(derive_reasons(TX_CONTEXT), mean_of_tick(DECISION))
    assert text.endswith("L0 may use 600M: L1 can reclaim its guarantee and L2 keeps its guarantee of 200M")


def test_means_say_when_the_levels_were_not_enforced():
    log = RateLog()
    for second in range(3):
        log.set_unenforced([DECISION.unit.direction] if second == 1 else [])
        log.add(replace(DECISION, at_s=second + 1.0, elapsed_s=1.0), TX_CONTEXT.policy)
    assert [mean.unenforced for mean in log.series(0)[DECISION.unit]] == [0, 1, 0]

"""Rates from the counters of the modelled drivers."""

import random

import pytest

from netqos.model.counter_rate import POLL_S, Comparison, Count, CounterRate, State
from testbed.nic_counters.drivers import BNXT, IAVF, IDPF, VETH

BPS = 600e6
slow_drivers = pytest.mark.parametrize("driver", [BNXT, IAVF, IDPF], ids=str)


def polls(end_s):
    return [0.013 + step * POLL_S for step in range(round(end_s / POLL_S))]


def rates(driver, times, busy_s=lambda at_s: at_s):
    """Return the rate at each reading, as a fraction of `BPS`. `busy_s` gives the time with traffic so far."""
    counter = CounterRate()
    result = {}
    last_s = last_bytes = 0
    for at_s in times:
        size = round(busy_s(driver.updated_s(at_s)) * BPS / 8)
        counter.add(at_s, Count(size, 0))
        carried = counter.carried(Count(size - last_bytes, 0), at_s - last_s)
        result[at_s] = carried and 8 * carried.bytes / (at_s - last_s) / BPS
        last_s = at_s
        last_bytes = size
    return result


def after(start_s, by_time):
    return [rate for at_s, rate in by_time.items() if at_s > start_s]


@slow_drivers
def test_a_steady_rate_is_approached_from_below(driver):
    measured = rates(driver, polls(20 * driver.period_s))
    assert max(filter(None, measured.values())) <= 1.001
    assert min(after(2.1 * driver.period_s, measured)) > 0.9
    assert min(after(8 * driver.period_s, measured)) > 0.99


@slow_drivers
def test_one_move_gives_no_rate(driver):
    assert set(after(driver.period_s, rates(driver, polls(1.9 * driver.period_s)))) == {None}


@slow_drivers
@pytest.mark.parametrize("periods", [5.01, 5.3, 5.99])
def test_an_idle_link_shows_within_two_periods(driver, periods):
    stop_s = periods * driver.period_s
    measured = rates(driver, polls(10 * driver.period_s), lambda at_s: min(at_s, stop_s))
    assert max(after(stop_s + 2 * driver.period_s, measured)) < 0.02


@pytest.mark.parametrize("stall_s", [0.2, 0.7, 2.5])
def test_a_stalled_reader_never_overestimates(stall_s):
    measured = rates(BNXT, [at_s for at_s in polls(20) if not 5 < at_s < 5 + stall_s])
    assert max(filter(None, measured.values())) <= 1.001
    assert min(after(18, measured)) > 0.98


def test_a_reset_is_no_traffic():
    measured = rates(BNXT, polls(10), lambda at_s: at_s % 6)
    assert all(0.9 < rate <= 1.001 for rate in filter(None, measured.values()))


@pytest.mark.parametrize("period_s", [1.0, 2.0, 10.0])
@pytest.mark.parametrize("burst_s", [0.07, 0.5])
def test_periodic_bursts_on_a_live_counter_keep_their_height(period_s, burst_s):
    def busy_s(at_s):
        return at_s // period_s * burst_s + min(at_s % period_s, burst_s)

    measured = after(4 * period_s, rates(VETH, polls(8 * period_s), busy_s))
    assert min(measured) == 0
    assert max(measured) == pytest.approx(1)


def test_earlier_pauses_do_not_prolong_a_jobs_rate():
    def busy_s(at_s):
        return at_s // 30 * 1e-6 + min(max(0, at_s - 305), 5)

    assert max(after(310 + 2 * BNXT.period_s, rates(BNXT, polls(325), busy_s))) < 0.02


timers = pytest.mark.parametrize("restarts", [True, False], ids=["restarted timer", "fixed timer"])


@timers
@pytest.mark.parametrize(
    "refreshes_s", [[10.2], [11.0], [11.9], [10.1, 10.2, 10.3], [11.2, 11.5, 11.8]], ids=str
)
def test_refreshes_do_not_disturb_a_steady_rate(refreshes_s, restarts):
    measured = after(8, rates(IAVF._replace(refreshes_s=refreshes_s, restarts=restarts), polls(30)))
    assert measured == pytest.approx([1] * len(measured), abs=0.03)


@timers
@pytest.mark.parametrize("refreshed_s", [2.2, 2.6, 3.0, 4.2])
def test_a_refresh_before_the_period_is_known_gives_no_rate_of_zero(refreshed_s, restarts):
    measured = after(2, rates(IAVF._replace(refreshes_s=[refreshed_s], restarts=restarts), polls(12)))
    assert min(rate for rate in measured if rate is not None) > 0.8


@timers
def test_quick_refreshes_before_the_first_period_mislead_only_for_six_periods(restarts):
    driver = IAVF._replace(refreshes_s=[2.1, 2.2, 2.3], restarts=restarts)
    measured = after(15, rates(driver, polls(30)))
    assert measured == pytest.approx([1] * len(measured), abs=0.03)


@pytest.mark.parametrize("agent_s", [1, 5, 15])
def test_a_counter_is_slow_again_after_a_flood_of_refreshes_although_its_load_varies(agent_s):
    refreshes_s = [*polls(5), *range(5, 60, agent_s)]

    def busy_s(at_s):
        return at_s // 6 * 4.2 + min(at_s % 6, 3) + 0.4 * max(0, at_s % 6 - 3)

    measured = after(30, rates(IAVF._replace(refreshes_s=refreshes_s), polls(60), busy_s))
    assert 0.35 < min(measured) < max(measured) < 1.05


@pytest.mark.parametrize("burst_s", [0.001, 0.03, 0.3])
def test_irregular_bursts_leave_a_live_counter_live(burst_s):
    generator = random.Random(0)
    starts_s = [3 * number + generator.uniform(1, 3) for number in range(60)]

    def busy_s(at_s):
        return min(at_s, 0.5) + sum(min(max(0, at_s - start_s), burst_s) for start_s in starts_s)

    times = polls(180)
    expected = [(busy_s(at_s) - busy_s(at_s - POLL_S)) / POLL_S for at_s in times if at_s > 1]
    assert after(1, rates(VETH, times, busy_s)) == pytest.approx(expected, abs=1e-4)


def test_a_live_counter_whose_bursts_looked_like_a_timer_is_live_again_with_its_next_job():
    def busy_s(at_s):
        return 0.02 * min(at_s // 1, 20) + min(max(0, at_s - 20.5), 1)

    measured = rates(VETH, polls(23), busy_s)
    assert max(rate for at_s, rate in measured.items() if 10 < at_s < 20) < 0.03
    assert [rate for at_s, rate in measured.items() if 20.8 < at_s < 21.5] == pytest.approx([1] * 14)
    assert max(after(21.6, measured)) == 0


@pytest.mark.parametrize("driver", [BNXT, IAVF], ids=str)
@pytest.mark.parametrize("every_s", [6, 10, 30])
@pytest.mark.parametrize(("burst_s", "load"), [(0.013, 1), (1, 0.05)], ids=["small bursts", "large bursts"])
def test_earlier_pauses_are_not_taken_for_the_period(driver, every_s, burst_s, load):
    start_s = 8 * every_s + 4
    stop_s = start_s + 8

    def busy_s(at_s):
        return burst_s * min(at_s // every_s, 8) + load * min(max(0, at_s - start_s), 8)

    measured = rates(driver, polls(stop_s + 10), busy_s)
    loaded = [rate for at_s, rate in measured.items() if start_s + 2.1 * driver.period_s < at_s < stop_s]
    assert loaded == pytest.approx([load] * len(loaded), rel=0.1)
    assert max(after(stop_s + 2.2 * driver.period_s, measured)) == 0


def follow_every_second(bytes_at, *, end_s):
    """Read once a second, or every `POLL_S` on request. Return the counter's state by the time of each reading."""
    counter = CounterRate()
    states = {}
    for step, at_s in enumerate(polls(end_s)):
        if counter.needs_polling or step % round(1 / POLL_S) == 0:
            counter.add(at_s, Count(round(bytes_at(at_s)), 0))
            states[at_s] = counter.state
    return states


@pytest.mark.parametrize(
    ("size", "every_s", "trickle_bytes_per_s"),
    [(30_000, 10, 0), (30_000, 1, 0), (10_000_000, 5, 0), (1_000_000, 10, 200)],
)
def test_scrapes_leave_a_live_counter_live_without_further_readings(size, every_s, trickle_bytes_per_s):
    def bytes_at(at_s):
        return min(at_s, 5) * BPS / 8 + at_s // every_s * size + at_s // 1 * trickle_bytes_per_s

    states = after(20, follow_every_second(bytes_at, end_s=200))
    assert states == [State.LIVE] * 180


def test_small_scrapes_need_no_further_readings_after_bursts_that_looked_like_a_timer():
    def bytes_at(at_s):
        return min(at_s, 5) * BPS / 8 + min(at_s // 2, 20) * 10_000_000 + at_s // 10 * 30_000

    states = follow_every_second(bytes_at, end_s=200)
    assert State.SLOW in states.values()
    assert after(60, states) == [State.IDLE] * 140


@timers
@pytest.mark.parametrize("agent_s", [0.7, 1.5, 2.5, 3, 4.5])
def test_a_timer_is_found_under_any_monitoring_agent_and_a_varying_load(agent_s, restarts):
    generator = random.Random(1)
    loads = [generator.uniform(0.4, 0.9) for _ in range(60)]
    refreshes_s = [*polls(5), *(5.3 + number * agent_s for number in range(170))]

    def busy_s(at_s):
        whole, rest_s = divmod(at_s, 2)
        return 2 * sum(loads[: int(whole)]) + rest_s * loads[int(whole)]

    driver = IAVF._replace(refreshes_s=refreshes_s, restarts=restarts)
    measured = after(25, rates(driver, polls(120), busy_s))
    assert 0.35 < min(measured) < max(measured) < 0.95


def test_rare_bursts_soon_show_as_their_mean_again_after_a_job():
    measured = after(55, rates(IAVF, polls(100), lambda at_s: min(at_s, 6) + at_s // 10 * 0.1))
    assert measured == pytest.approx([0.01] * len(measured), rel=0.03)


def test_misses_keep_a_counter_slow_at_a_low_rate_although_it_once_looked_live():
    driver = IAVF._replace(refreshes_s=polls(1))
    counter = CounterRate()
    last_bytes = 0
    for at_s in polls(60):
        size = round(driver.updated_s(at_s) * 50_000)
        own_bytes = 25_000 if 2.9 < at_s < 3.2 else 2500
        counter.add(at_s, Count(size, 0), Comparison(own_bytes, size - last_bytes))
        last_bytes = size
        assert at_s < 4 or counter.state is State.SLOW

"""Properties of a counter's rate, for any timer, phase and refreshes."""

from hypothesis import given
from hypothesis import strategies as st

from netqos.model.counter_rate import POLL_S, Count, CounterRate, State
from testbed.nic_counters.drivers import BNXT, IAVF, IDPF

BYTES_PER_S = 75_000_000
fractions = st.floats(0, 1)


def readings(bytes_at, *, phase, end_s):
    """Yield the time of each reading, and the counter after it."""
    counter = CounterRate()
    for step in range(round(end_s / POLL_S)):
        at_s = (step + phase) * POLL_S
        counter.add(at_s, Count(round(bytes_at(at_s)), 0))
        yield at_s, counter


@st.composite
def refreshed_drivers(draw):
    """Draw a timer with a monitoring agent, and up to three quick refreshes in its eleventh period."""
    driver = draw(st.sampled_from([BNXT, IAVF, IDPF]))
    agent_s = draw(st.sampled_from([1, 5, 15, 600]))
    offset = draw(fractions)
    regular_s = [(number + offset) * agent_s for number in range(160 // agent_s + 1)]
    first_s = (10 + draw(fractions)) * driver.period_s
    spacing_s = draw(st.floats(0.01, 0.35))
    quick_s = [first_s + number * spacing_s for number in range(draw(st.integers(0, 3)))]
    return driver._replace(refreshes_s=regular_s + quick_s, restarts=draw(st.booleans()))


@given(driver=refreshed_drivers(), phase=fractions)
def test_a_steady_load_on_a_slow_counter_reads_as_steady(driver, phase):
    def bytes_at(at_s):
        return BYTES_PER_S * driver.updated_s(at_s)

    for at_s, counter in readings(bytes_at, phase=phase, end_s=15 * driver.period_s):
        assert counter.state is not State.LIVE
        if at_s > 9 * driver.period_s:
            assert 0.9 < counter.between_moves().bps / 8 / BYTES_PER_S < 1.1


@given(
    bursts=st.lists(st.tuples(st.floats(0, 4), st.floats(2 * POLL_S, 1)), min_size=10, max_size=20),
    phase=fractions,
)
def test_pauses_never_make_a_live_counter_slow(bursts, phase):
    busy = [(0, 1)]
    for pause_s, burst_s in bursts:
        busy.append((sum(busy[-1]) + pause_s, burst_s))

    def bytes_at(at_s):
        return BYTES_PER_S * sum(min(max(0, at_s - start_s), burst_s) for start_s, burst_s in busy)

    for at_s, counter in readings(bytes_at, phase=phase, end_s=sum(busy[-1])):
        assert at_s < 1 or counter.state is State.LIVE

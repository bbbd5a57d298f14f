"""The host's traffic as the control loop sees it, on the modelled drivers. Rates are bytes per second."""

import pytest

from netqos.model.counter_rate import Count
from netqos_tc.kernel.received_bytes import ReceivedBytes
from testbed.nic_counters.drivers import BNXT, ENA, IAVF, IDPF, VETH, Driver

RATE = 10_000_000
FRAME_BYTES = 250
WINDOW_S = 0.11
SLOW = [[BNXT], [IAVF], [IDPF], [BNXT, Driver("another timer", period_s=1.1)], [VETH, VETH, BNXT]]


def each_of(cases):
    return pytest.mark.parametrize("drivers", cases, ids=lambda drivers: "+".join(map(str, drivers)))


def steady(at_s):
    return at_s * RATE


def bursts(at_s):
    return (at_s // 7 * 3 + min(at_s % 7, 3)) * RATE


def idle(_at_s):
    return 0


def host_rates(drivers, *, pods, host, has_edge, from_s):
    """Spread the bytes of `pods` and `host` evenly over the NICs, and return the host's rate by the window's end."""

    def counted(driver, at_s):
        updated_s = driver.updated_s(at_s)
        packets = round((pods(updated_s) + host(updated_s)) / FRAME_BYTES / len(drivers))
        return Count(packets * (FRAME_BYTES - driver.missing_bytes), packets)

    received = ReceivedBytes()
    rates = {}
    for step in range(1000):
        start_s = step * WINDOW_S
        end_s = (step + 1) * WINDOW_S
        pod_bytes = pods(end_s) - pods(start_s)
        size = received.in_window(
            start_s,
            end_s,
            own_bytes=round(pod_bytes + has_edge * (host(end_s) - host(start_s))),
            counted_bytes=sum(counted(nic, end_s).bytes - counted(nic, start_s).bytes for nic in drivers),
            nics={index: counted(nic, end_s) for index, nic in enumerate(drivers)},
        )
        if start_s >= from_s:
            rates[end_s] = (size - pod_bytes) / WINDOW_S
    return rates


@each_of([[VETH], *SLOW])
@pytest.mark.parametrize("pods", [steady, bursts])
def test_the_pods_traffic_is_not_taken_for_the_hosts(drivers, pods):
    rates = host_rates(drivers, pods=pods, host=idle, has_edge=False, from_s=2.5)
    assert max(rates.values()) < 0.02 * RATE


@pytest.mark.parametrize(
    ("driver", "has_edge"), [(VETH, False), (VETH, True), (ENA, True), (BNXT, True), (IDPF, True)], ids=str
)
def test_the_hosts_bursts_show_in_their_own_windows(driver, has_edge):
    rates = host_rates([driver], pods=steady, host=bursts, has_edge=has_edge, from_s=0.3)
    true_rates = {end_s: (bursts(end_s) - bursts(end_s - WINDOW_S)) / WINDOW_S for end_s in rates}
    assert rates == pytest.approx(true_rates, abs=0.02 * RATE)


@each_of(SLOW)
def test_traffic_that_only_the_nics_count_is_found(drivers):
    rates = host_rates(drivers, pods=steady, host=steady, has_edge=False, from_s=50)
    assert rates == pytest.approx(dict.fromkeys(rates, RATE), rel=0.03)


def short_bursts(at_s):
    return at_s // 3.3 * 2_000_000


def test_a_pods_burst_within_one_window_is_not_taken_for_the_hosts():
    rates = host_rates([BNXT], pods=short_bursts, host=idle, has_edge=False, from_s=0)
    assert max(rates.values()) < 0.02 * RATE


@each_of(SLOW)
def test_a_jump_beside_idle_pods_is_spread_over_its_period(drivers):
    rates = host_rates(drivers, pods=idle, host=steady, has_edge=False, from_s=0)
    assert max(rates.values()) < 1.03 * RATE
    assert rates[max(rates)] > 0.97 * RATE


@pytest.mark.parametrize("window_s", [WINDOW_S, 0.25], ids=["busy loop", "calm loop"])
def test_bursts_on_another_nic_do_not_hide_a_live_nics_traffic(window_s):
    received = ReceivedBytes()
    nics = {0: Count(0, 0), 1: Count(0, 0)}
    for step in range(100):
        host_bytes = 1_000_000 if step > 50 else 1000
        burst_bytes = 0 if step % 20 else 30_000
        nics = {0: Count(nics[0].bytes + host_bytes, 0), 1: Count(nics[1].bytes + burst_bytes, 0)}
        start_s = step * window_s
        size = received.in_window(
            start_s, start_s + window_s, own_bytes=0, counted_bytes=host_bytes + burst_bytes, nics=nics
        )
        assert size >= host_bytes


REFRESHES_S = {
    "one": [50.1],
    "three quick ones": [50.1, 50.2, 50.3],
    "every second": [second + 0.1 for second in range(110)],
    "a flood": [step * 0.05 for step in range(400)],
}


@pytest.mark.parametrize("restarts", [True, False])
@pytest.mark.parametrize("refreshes", REFRESHES_S)
@pytest.mark.parametrize(("host", "host_rate"), [(idle, 0), (steady, RATE)], ids=["idle", "steady"])
def test_refreshes_do_not_change_the_hosts_traffic(host, host_rate, refreshes, restarts):
    driver = IAVF._replace(refreshes_s=REFRESHES_S[refreshes], restarts=restarts)
    rates = host_rates([driver], pods=steady, host=host, has_edge=False, from_s=45)
    assert rates == pytest.approx(dict.fromkeys(rates, host_rate), abs=0.1 * RATE)

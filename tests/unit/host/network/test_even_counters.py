"""The uplinks' counters as the monitors get them."""

from itertools import pairwise

import pytest

from netqos.host.network.even_counters import EvenCounters
from netqos.linux.network.topology import Device
from netqos.model.counter_rate import POLL_S
from netqos.model.levels import Direction
from testbed.nic_counters.drivers import BNXT, IAVF, IDPF, VETH

MB = 1_000_000
UPLINK = 1


def received(size):
    return (round(size), round(size / 1000)), (0, 0)


def following(kind="", members=()):
    even = EvenCounters()
    devices = {index: Device(name=f"nic{index}", master=UPLINK) for index in members}
    even.set_devices({UPLINK: Device(name="up0", kind=kind), **devices})
    even.follow([UPLINK])
    return even


def received_bytes(even):
    (size, _packets), _sent = even.traffic[UPLINK]
    return size


@pytest.mark.parametrize("driver", [VETH, BNXT, IAVF, IDPF], ids=str)
@pytest.mark.parametrize("offset_s", [0, 0.2, 0.5])
def test_a_bond_rises_evenly_whatever_the_phases_of_its_members(driver, offset_s):
    even = following("bond", members=(2, 3))
    sizes = []
    for step in range(round(60 / POLL_S)):
        at_s = step * POLL_S
        first = 8 * MB * driver.updated_s(at_s)
        second = 2 * MB * driver.updated_s(at_s + offset_s)
        even.add(at_s, {UPLINK: received(first + second), 2: received(first), 3: received(second)})
        sizes.append(received_bytes(even))
    rates = [(after - before) / (10 * POLL_S) for before, after in pairwise(sizes[::10])]
    assert max(rates) < 10.1 * MB
    assert min(rates[len(rates) // 2 :]) > 9.8 * MB


@pytest.mark.parametrize("is_live", [True, False])
def test_the_first_traffic_counts_only_if_quick_readings_prove_the_counter_live(is_live):
    even = following()
    even.add(0, {UPLINK: received(0)})
    even.add(1, {UPLINK: received(MB)})
    for step in range(1, 5):
        assert even.awaits_proof
        even.add(1 + step * 0.005, {UPLINK: received(MB + is_live * step * 5000)})
    assert even.is_known(UPLINK, Direction.RX) == is_live
    assert even.needs_polling != is_live
    assert received_bytes(even) == (MB + 20_000 if is_live else 0)


@pytest.mark.parametrize(("kind", "expected"), [("veth", 10_000), ("vlan", 10_140)])
def test_a_vlan_gets_its_ethernet_headers_back(kind, expected):
    even = following(kind)
    even.add(0, {UPLINK: received(0)})
    even.add(1, {UPLINK: received(10_000)})
    assert received_bytes(even) == expected


@pytest.mark.parametrize(("driver", "peak_bytes"), [(VETH, MB), (IAVF, MB * POLL_S / 2)], ids=str)
def test_a_trickle_in_the_other_direction_tells_short_bursts_from_a_timer(driver, peak_bytes):
    even = following()
    sizes = []
    for step in range(round(20 / POLL_S)):
        updated_s = driver.updated_s(step * POLL_S)
        bursts, _sent = received(MB * (updated_s // 2))
        even.add(step * POLL_S, {UPLINK: (bursts, (round(2000 * updated_s), 0))})
        sizes.append(received_bytes(even))
    assert max(after - before for before, after in pairwise(sizes)) == pytest.approx(peak_bytes, rel=0.01)


def test_rare_bursts_on_a_silent_link_are_counted():
    even = following()
    for at_s in range(150):
        even.add(at_s, {UPLINK: received(10 * MB * (at_s // 15))})
    assert 80 * MB <= received_bytes(even) <= 90 * MB


def follow_like_the_daemon(even, driver, *, every_s, end_s):
    """Read every `every_s`, or every `POLL_S` on request. Return the evened bytes by the time of each reading."""
    sizes = {}
    for step in range(round(end_s / POLL_S)):
        at_s = step * POLL_S
        if even.needs_polling or step % round(every_s / POLL_S) == 0:
            even.add(at_s, {UPLINK: received(MB * driver.updated_s(at_s))})
            sizes[at_s] = received_bytes(even)
    return sizes


@pytest.mark.parametrize(("every_s", "settled_s"), [(1, 25), (5, 85)])
def test_rare_readings_find_the_timer_of_a_counter_that_refreshes_made_look_live(every_s, settled_s):
    driver = IAVF._replace(refreshes_s=[step * POLL_S for step in range(120)])
    sizes = follow_like_the_daemon(following(), driver, every_s=every_s, end_s=100)
    settled = [at_s for at_s in sizes if at_s >= settled_s]
    rates = [(sizes[end_s] - sizes[start_s]) / (end_s - start_s) for start_s, end_s in pairwise(settled)]
    assert rates == pytest.approx([MB] * len(rates), rel=0.03)


def test_a_busy_live_counter_needs_few_further_readings():
    sizes = follow_like_the_daemon(following(), VETH, every_s=1, end_s=300)
    assert len(sizes) <= 300 + 5 * 5

"""What kubectl netqos measure makes of real NICs' counters on a link of 1G, at each offset of their timer."""

from dataclasses import replace

import pytest

from netqos.cli.kubectl.commands.measure import schedule
from netqos.cli.kubectl.commands.measure.advice import advise
from netqos.cli.kubectl.commands.measure.results import direction_result
from netqos.model.levels import Direction
from testbed.nic_counters.drivers import BNXT, ENA, IAVF, IDPF, VETH, Driver
from tests.unit.cli.kubectl.measure_readings import M, readings

STEPS = schedule.plan(["a", "b"])
OFFSETS = [number / 8 for number in range(8)]
TIMES_S = [number * 0.0203 - 1.8 for number in range(1650)]


def nic(driver, offset, *, loaded_bps=1000 * M, idle_bps=M):
    """Return the samples of a NIC whose timer is ahead by the fraction `offset` of its period."""
    offset_s = offset * driver.period_s

    def samples(direction):
        first, *_, last = (step for step in STEPS if step.direction is direction)
        frame_bytes = 1514 - (driver.missing_bytes if direction is Direction.RX else 0)
        for at_s in TIMES_S:
            shown_s = driver.updated_s(at_s + offset_s) - offset_s
            loaded_s = max(0, min(shown_s, last.end_s) - first.start_s)
            packets = int((loaded_bps * loaded_s + idle_bps * (100 + shown_s - loaded_s)) / 8 / 1514)
            yield at_s, packets * frame_bytes, packets

    return {"mtu": 1500} | {direction.value: list(samples(direction)) for direction in Direction}


def results(*nics, own=1000, alone=None):
    uplinks = {"drivers": ["any"], "nics": dict(enumerate(nics))}
    given = replace(readings(own=own, alone=(alone or own,) * 2), uplinks=uplinks)
    return {direction: direction_result(given, direction) for direction in Direction}


def limits(measured):
    return {result["limited_by"] for result in measured.values()}


def assert_finds_the_link(measured):
    assert limits(measured) == {"link"}
    assert [result["carried_bps"] for result in measured.values()] == [pytest.approx(1000 * M, rel=0.015)] * 2


@pytest.mark.parametrize("own", [1000, 600], ids=["quiet", "busy"])
@pytest.mark.parametrize("driver", [VETH, BNXT, IAVF, ENA, Driver("a quick timer", 0.256)], ids=str)
def test_the_rate_is_found_and_so_is_the_traffic_before_the_load(driver, own):
    idle_bps = (1001 - own) * M
    for offset in OFFSETS:
        measured = results(nic(driver, offset, idle_bps=idle_bps), own=own)
        assert_finds_the_link(measured)
        assert measured[Direction.TX]["idle_bps"] == pytest.approx(idle_bps, rel=0.03)


def test_a_counter_that_is_slower_than_a_step_is_named_and_gives_no_total():
    for offset in OFFSETS:
        measured = results(nic(IDPF, offset))
        assert limits(measured) == {"slow-counters"}
        assert measured[Direction.TX]["carried_bps"] == 1000 * M
        advised = advise("node", measured, dict.fromkeys(Direction, "file"))
        assert advised["suggested_bps"] == {"egress": None, "ingress": None}


def test_a_bonds_members_have_timers_of_their_own():
    backup = nic(BNXT, 0, loaded_bps=0, idle_bps=0)
    first = nic(BNXT, 0, loaded_bps=700 * M)
    for offset in OFFSETS:
        assert_finds_the_link(results(first, nic(BNXT, offset, loaded_bps=300 * M), backup, own=600))


@pytest.mark.parametrize("driver", [VETH, BNXT, IAVF], ids=str)
def test_a_load_that_misses_the_uplinks_is_still_noticed(driver):
    assert limits(results(nic(driver, 0, loaded_bps=M))) == {"uplinks"}


def test_the_peers_are_not_blamed_if_the_counters_missed_their_steps():
    measured = [results(nic(IAVF, offset), own=200, alone=100) for offset in OFFSETS]
    assert set().union(*map(limits, measured)) - {"link"} == {"slow-counters"}


def test_one_burst_on_a_silent_nic_does_not_spoil_the_result():
    samples = [(at_s, 30_000, 20) if at_s > 5 else (at_s, 0, 0) for at_s in TIMES_S]
    assert_finds_the_link(results(nic(VETH, 0), {"mtu": 1500, "tx": samples, "rx": samples}))

"""Whether the comparison of the IFB's classes with the uplinks tells a slow counter from traffic of another origin."""

import asyncio
from types import SimpleNamespace

import pytest

from netqos.linux.traffic_control.tc import Counters
from netqos_tc.diagnostics import checks, tree_check
from netqos_tc.kernel.tc import htb
from netqos_tc.model.handles import IFB_INDEX
from testbed.nic_counters.drivers import BNXT, IAVF, IDPF

FRAME_BYTES = 1514
PACKETS_PER_S = 10_000


def steady(at_s):
    return PACKETS_PER_S * at_s


@pytest.fixture
def reports(monkeypatch):
    """Provide a function that polls, and says at each poll whether there is a finding.

    Each uplink is a function that gives its packets at a time, as is `classes`.
    """
    clock = SimpleNamespace(now_s=0)

    async def sleep(seconds):
        clock.now_s += seconds

    async def get(counter):
        packets = round(counter(clock.now_s))
        return SimpleNamespace(packets=packets, body=((packets * FRAME_BYTES, packets), (0, 0)))

    async def poll(uplinks, *, seconds=20, classes=steady, bonds=None):
        def class_counters(reply):
            return Counters(sent_bytes=reply.packets * FRAME_BYTES, sent_packets=reply.packets)

        monkeypatch.setattr(htb, "get_class", lambda *_: classes)
        monkeypatch.setattr(htb, "read_counters", class_counters)
        watch = SimpleNamespace(watch=lambda _: None, poll=lambda: sleep(0), problem=None)
        checker = checks.CounterChecks(SimpleNamespace(get=get), watch, watch, lambda: clock.now_s)
        verdicts = []
        while clock.now_s < seconds:
            await checker.poll({IFB_INDEX: "ifb"}, uplinks, bonds or {}, lambda _: {})
            await sleep(2.1)
            verdicts.append(bool(checker.findings()))
        return verdicts

    links = SimpleNamespace(get_traffic=lambda uplink: uplink, decode_traffic=lambda body: body)
    monkeypatch.setattr(tree_check, "links", links)
    monkeypatch.setattr(tree_check, "asyncio", SimpleNamespace(sleep=sleep))
    return lambda *uplinks, **options: asyncio.run(poll(uplinks, **options))


@pytest.mark.parametrize("silent_s", [0, 5])
def test_traffic_that_missed_a_live_uplink_is_reported_in_seconds(reports, silent_s):
    assert any(reports(lambda at_s: 100 * max(0, at_s - silent_s)))


@pytest.mark.parametrize("packets_per_s", [0, 1])
def test_traffic_that_missed_a_nearly_silent_uplink_is_reported_in_seconds(reports, packets_per_s):
    assert any(reports(lambda at_s: packets_per_s * at_s))


def test_a_single_response_on_a_silent_uplink_does_not_end_the_finding(reports):
    assert all(reports(lambda at_s: 30 * (at_s > 60), seconds=200)[10:])


@pytest.mark.parametrize("driver", [BNXT, IDPF], ids=str)
@pytest.mark.parametrize("counted_part", [1, 0.5])
@pytest.mark.parametrize("is_bond", [False, True])
def test_a_slow_nic_beside_a_live_one_is_reported_only_if_it_misses_traffic(
    reports, driver, counted_part, is_bond
):
    nics = (lambda at_s: counted_part * steady(driver.updated_s(at_s)), lambda at_s: 100 * at_s)

    def bond(at_s):
        return sum(nic(at_s) for nic in nics)

    uplinks = (bond,) if is_bond else nics
    assert any(reports(*uplinks, seconds=300, bonds={bond: nics})) == (counted_part < 1)


@pytest.mark.parametrize("busy_s", [60, 20])
def test_short_bursts_on_a_slow_uplink_are_not_reported(reports, busy_s):
    def bursts(at_s):
        """Send once a second, in the first `busy_s` of each minute."""
        minutes, second = divmod(int(at_s), 60)
        return 2000 * (minutes * busy_s + min(second, busy_s))

    assert not any(reports(lambda at_s: bursts(IDPF.updated_s(at_s)), seconds=300, classes=bursts))


def test_a_slow_uplink_that_refreshes_made_look_live_is_not_reported(reports):
    driver = IAVF._replace(refreshes_s=[step * 0.04 for step in range(53, 250)])
    assert not any(reports(lambda at_s: steady(driver.updated_s(at_s)), seconds=300))

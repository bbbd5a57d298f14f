"""The warning for ENA's allowance counters. tests/kernel/test_ethtool.py reads a real device."""

from itertools import accumulate

import pytest

from netqos.runtime.monitors.allowances import AllowanceMonitor


async def findings_after(name, increases):
    counts = accumulate(increases, initial=5000)
    monitor = AllowanceMonitor(lambda _: {f"{name}_allowance_exceeded": next(counts), "tx_timeout": 1})
    findings = []
    for _ in range(len(increases) + 1):
        await monitor.update(["eth0"])
        findings.append(next(iter(monitor.findings), None))
    assert monitor.packets == {("eth0", name): 5000 + sum(increases)}
    return findings


@pytest.mark.parametrize(
    ("name", "setting"),
    [
        ("bw_in", "node.baseline"),
        ("bw_out", "node.baseline"),
        ("bw_out", "node.pools"),
        ("pps", "txPodPacketRate"),
    ],
)
async def test_a_counter_warns_while_it_keeps_rising(name, setting):
    findings = await findings_after(name, [9] * 4 + [0] * 4)
    assert list(map(bool, findings)) == [False] * 4 + [True] * 4 + [False]
    assert (findings[4].code, findings[4].subject, setting in findings[4].hint) == (
        "allowance-exceeded",
        "eth0",
        True,
    )


async def test_an_old_count_a_probe_a_minute_and_a_reset_do_not_warn():
    assert not any(await findings_after("bw_out", [9, 9, 0, 0, 0, 0] * 3 + [-5000]))


async def test_other_drivers_are_rarely_read():
    reads = []
    monitor = AllowanceMonitor(lambda device: reads.append(device) or {"rx_packets": 1})
    for _ in range(61):
        await monitor.update(["eth0"])
    assert (len(reads), monitor.packets) == (2, {})

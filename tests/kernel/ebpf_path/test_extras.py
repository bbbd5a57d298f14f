"""Packet rates and bursts, one frame at a time. Bounds allow for the time that really passed."""

import time
from dataclasses import replace

import pytest

from netqos.model.levels import Direction, PerDirection
from netqos_ebpf.kernel.values import Mode, Policy, SlotRule
from testbed.bpf.programs import MS, SECOND, M, slot
from tests.kernel.ebpf_path.packets import OTHER, POD, TX, levels, seconds_since, send


def both(value):
    return PerDirection(tx=value, rx=value)


def undelayed(path, number=POD, direction=TX):
    counters = path.counters()[number, direction]
    return counters.packets - counters.delayed


@pytest.mark.parametrize("direction", Direction)
def test_each_segment_counts_towards_the_packet_rate(path, direction):
    path.set_policy(0, direction, Policy(mode=Mode.EDT, horizon_ns=SECOND))
    path.set_slot(POD, replace(slot(), packet_rate=both(1000)))
    send(path, direction=direction, repeat=900)
    first, second = (send(path, direction=direction, wire_bytes=15_140, segments=10).tstamp for _ in range(2))
    assert second - first == 10 * MS


def test_rule_shares_the_packet_rate_of_its_pod_and_its_maximum_has_no_burst(path):
    path.set_policy(0, TX, Policy(mode=Mode.EDT, horizon_ns=SECOND))
    path.set_slot(POD, replace(slot(limit_bps=10 * M), burst_bytes=both(5 * M), packet_rate=both(100)))
    path.set_slot(OTHER, replace(slot(limit_bps=5 * M), parent=POD, direction=TX))
    path.set_rules(POD, TX, [SlotRule(matches=(), slot=OTHER)])
    start_ns = time.monotonic_ns()
    send(path, repeat=5000)
    assert 100 <= path.counters()[OTHER, TX].packets <= 103 + 100 * seconds_since(start_ns)
    path.set_slot(POD, replace(path.slots()[POD], packet_rate=both(None)))
    send(path, repeat=5000)
    assert 500 <= path.counters()[OTHER, TX].packets <= 502 + 500 * seconds_since(start_ns)


@pytest.mark.parametrize("direction", Direction)
def test_burst_passes_at_once_and_an_edit_does_not_refill_it(path, direction):
    path.set_policy(0, direction, Policy(mode=Mode.EDT))
    start_ns = time.monotonic_ns()
    for size in (2_500_000, None, 5_000_000):
        settings = replace(slot(limit_bps=10 * M), burst_bytes=both(size))
        path.set_slot(POD, settings)
        assert path.slots()[POD] == settings
        send(path, direction=direction, repeat=5000)
        assert 2000 <= undelayed(path, direction=direction) <= 2002 + 1000 * seconds_since(start_ns)


def test_burst_waits_in_its_level(path):
    levels(path, 20 * M)
    path.set_slot(POD, replace(slot(limit_bps=10 * M), burst_bytes=both(5 * M)))
    start_ns = time.monotonic_ns()
    send(path, repeat=4000)
    assert undelayed(path) <= 10 + 2000 * seconds_since(start_ns)


@pytest.mark.parametrize(
    ("own", "is_hit"),
    [({"limit_bps": both(M)}, True), ({"packet_rate": both(100)}, True), ({}, False)],
    ids=["limit", "packet rate", "neither"],
)
@pytest.mark.parametrize("has_rule", [False, True])
def test_only_a_pods_own_limits_count_as_hits(path, own, is_hit, has_rule):
    path.set_policy(0, TX, Policy(mode=Mode.EDT))
    path.set_slot(POD, replace(slot(), **own))
    if has_rule:
        path.set_slot(OTHER, replace(slot(limit_bps=5 * M), parent=POD, direction=TX))
        path.set_rules(POD, TX, [SlotRule(matches=(), slot=OTHER)])
    send(path, repeat=5000)
    assert list(path.limit_hits()) == ([(POD, TX)] if is_hit else [])

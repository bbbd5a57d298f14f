"""The shared clocks, while two CPUs charge them at full speed. Most of their stores take no lock."""

import contextlib
import os
import threading
import time

import pytest

from netqos.model.levels import Direction, Level, PerDirection
from netqos_ebpf.kernel.values import FIRST_SLOT, Mode, Policy
from testbed.bpf.programs import MS, PASS, G, bands, frame, run, slot
from testbed.bpf.simulation import FRAME, GSO
from testbed.rates import assert_rates, at_most, shares

CPUS = sorted(os.sched_getaffinity(0))[:2]
pytestmark = [
    pytest.mark.serial,
    pytest.mark.real_clock,
    pytest.mark.skipif(len(CPUS) < 2, reason="this machine has one CPU"),
]

TX = Direction.TX
HORIZON_NS = 40 * MS
PODS = range(FIRST_SLOT, FIRST_SLOT + 6)
SIZES = pytest.mark.parametrize(("total_bps", "size"), [(G, FRAME), (10 * G, GSO)], ids=["1G", "10G"])


def set_total(path, total_bps):
    policy = Policy(mode=Mode.EDT, total_bps=total_bps, levels=bands(total_bps), horizon_ns=HORIZON_NS)
    path.set_policy(0, TX, policy)


def send(path, pods, size, repeat=1):
    return run(path, "random_pod", frame(), wire_bytes=size, mark=len(pods) << 16 | pods[0], repeat=repeat)


@contextlib.contextmanager
def flooding(path, pods, size):
    """Let both CPUs send for all the pods. Afterwards, check that no clock has run away."""
    is_over = threading.Event()

    def flood(cpu):
        os.sched_setaffinity(0, {cpu})
        while not is_over.is_set():
            send(path, pods, size, repeat=5000)

    threads = [threading.Thread(target=flood, args=[cpu]) for cpu in CPUS]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
    assert max(path.lending(0, TX).backlog_ns) < 2 * HORIZON_NS
    for pod in pods:
        time.sleep(2 * HORIZON_NS / 1e9)
        assert send(path, [pod], size)[:2] == (PASS, 0)


def passed_bytes(path):
    return {number: counted.bytes for (number, _direction), counted in path.counters(PODS[-1]).items()}


def assert_shares(path, size, expected_bps):
    with flooding(path, list(expected_bps), size):
        assert_rates(lambda: passed_bytes(path), shares(expected_bps, 0.03), windows=2, window_s=1)


@SIZES
def test_levels_get_their_guarantees_and_their_pods_equal_shares(path, total_bps, size):
    set_total(path, total_bps)
    levels = dict(zip(PODS, [Level.L0, Level.L1, Level.L1, Level.L2, Level.L2, Level.L2], strict=True))
    for pod, level in levels.items():
        path.set_slot(pod, slot(level))
    fractions = [0.5, 0.3 / 2, 0.3 / 2, 0.2 / 3, 0.2 / 3, 0.2 / 3]
    assert_shares(path, size, {pod: total_bps * part for pod, part in zip(PODS, fractions, strict=True)})


@SIZES
def test_a_limit_and_a_shared_limit_hold_in_a_full_level(path, total_bps, size):
    set_total(path, total_bps)
    limited, *sharing, greedy = PODS[:5]
    path.set_slot(limited, slot(limit_bps=total_bps // 10))
    for pod in sharing:
        path.set_slot(pod, slot(shared_bps=PerDirection(tx=total_bps * 3 // 10, rx=None), shared_queue=1))
    path.set_slot(greedy, slot())
    assert_shares(path, size, dict.fromkeys((limited, *sharing), total_bps / 10) | {greedy: 0.6 * total_bps})


@pytest.mark.parametrize("held_by", ["limit", "level"])
def test_a_rate_holds_that_the_cpus_barely_exceed(path, held_by):
    """The queue is then often empty, and both CPUs can find it so at once."""
    pod = PODS[0]

    def offered_bps():
        before, start_s = passed_bytes(path).get(pod, 0), time.monotonic()
        time.sleep(0.5)
        return 8 * (passed_bytes(path)[pod] - before) / (time.monotonic() - start_s)

    set_total(path, 400 * G)
    path.set_slot(pod, slot(limit_bps=400 * G))
    with flooding(path, [pod], 150):
        rate_bps = round(0.8 * offered_bps())
        if held_by == "limit":
            path.set_slot(pod, slot(limit_bps=rate_bps))
        else:
            set_total(path, rate_bps)
        assert_rates(lambda: passed_bytes(path), {pod: at_most(1.03 * rate_bps)}, windows=2, window_s=1)

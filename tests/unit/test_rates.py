"""The rate assertion excuses only the windows that a stall touched."""

import itertools
import os
import signal
import time
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from netqos.rig.analysis import Series
from netqos.rig.stalls import Stall, StallWitness
from testbed import rates
from testbed.rates import (
    STALLED,
    about,
    assert_rates,
    at_least,
    at_most,
    judge,
    shares,
)
from testbed.waiting import wait_until

M = 1_000_000
LIMIT = {"a": about(10 * M)}


def recorded(**mbps):
    """Return a series with one window per second."""
    counts = {
        name: (0, *itertools.accumulate(rate_mbps * M / 8 for rate_mbps in rates_mbps))
        for name, rates_mbps in mbps.items()
    }
    return Series(at_s=tuple(range(len(counts["a"]))), counts=counts)


def stall_at(at_s):
    return [Stall(start_s=at_s, end_s=at_s + 0.05)]


@pytest.mark.parametrize("bad", [9.4, 10.6])
def test_one_bad_window_fails(bad):
    assert judge(recorded(a=[10, 9.6, 10.4, 10]), [], LIMIT, window_s=1)
    with pytest.raises(AssertionError, match="in window 3"):
        judge(recorded(a=[10, 10, bad, 10]), [], LIMIT, window_s=1)


def test_a_stall_excuses_its_window_and_the_next_only():
    assert judge(recorded(a=[10, 2, 12, 10]), stall_at(1.5), LIMIT, window_s=1)
    for mbps in ([2, 10, 10, 10], [10, 10, 10, 2]):
        with pytest.raises(AssertionError):
            judge(recorded(a=mbps), stall_at(1.5), LIMIT, window_s=1)


def test_the_upper_bound_holds_over_a_stalled_run():
    with pytest.raises(AssertionError, match="the whole run"):
        judge(recorded(a=[20, 20]), stall_at(0.5), LIMIT, window_s=1)


def test_a_share_may_borrow_during_a_stall_but_the_total_holds():
    expected = shares({"a": 10 * M, "b": 10 * M})
    assert judge(recorded(a=[0, 10, 10, 10], b=[20, 10, 10, 10]), stall_at(0.5), expected, window_s=1)
    with pytest.raises(AssertionError, match="the whole run"):
        judge(recorded(a=[10, 10, 10, 10], b=[20, 10, 10, 10]), stall_at(0.5), expected, window_s=1)


def test_a_burst_is_allowed_once_and_not_in_every_window():
    expected = {"a": about(10 * M, burst_bytes=M / 8)}
    assert judge(recorded(a=[11, 9, 11, 9]), [], expected, window_s=1)
    for mbps in (9, 11):
        with pytest.raises(AssertionError, match="the whole run"):
            judge(recorded(a=[mbps] * 4), [], expected, window_s=1)


def test_too_few_windows_give_no_verdict_unless_one_fails():
    assert not judge(recorded(a=[10, 2, 2]), stall_at(1.5), LIMIT, window_s=1)
    with pytest.raises(AssertionError):
        judge(recorded(a=[2, 2, 2]), stall_at(1.5), LIMIT, window_s=1)


def test_an_upper_bound_alone_needs_no_window():
    assert judge(recorded(a=[2, 12]), stall_at(0.5), {"a": at_most(10 * M)}, window_s=1)


def test_the_measurement_waits_for_a_rate_that_only_a_burst_would_excuse(monkeypatch):
    recordings = [recorded(a=[9.1]), recorded(a=[10]), recorded(a=[10, 10])]
    monkeypatch.setattr(rates, "_record", lambda *_: recordings.pop(0))
    monkeypatch.setattr(rates, "StallWitness", lambda: nullcontext(SimpleNamespace(stalls=())))
    expected = {"a": about(10 * M, burst_bytes=rates.GSO_BYTES)}
    assert_rates(dict, expected, within_s=60, settle_s=0, windows=2, window_s=1)
    assert recordings == []


@pytest.mark.parametrize(
    ("stalled", "outcome"),
    [([False], AssertionError), ([True, False], AssertionError), ([True, True], pytest.skip.Exception)],
)
def test_a_stalled_measurement_is_repeated_once_and_then_skipped(monkeypatch, stalled, outcome):
    left = list(stalled)

    class Scripted(StallWitness):
        def __enter__(self):
            return self

        def __exit__(self, *_problem):
            self.stalls = (Stall(start_s=0, end_s=time.monotonic()),) if left.pop(0) else ()

    monkeypatch.setattr(rates, "StallWitness", Scripted)
    with pytest.raises((AssertionError, pytest.skip.Exception)) as raised:
        assert_rates(lambda: {"a": 0}, {"a": at_least(M)}, settle_s=0, window_s=0.001)
    assert (raised.type, str(raised.value).startswith(STALLED), left) == (outcome, all(stalled), [])


def voluntary_switches(pid):
    status = Path(f"/proc/{pid}/status").read_text(encoding="utf-8")
    return int(status.split("\nvoluntary_ctxt_switches:")[1].split()[0])


def test_the_witness_sees_a_pause():
    with StallWitness() as witness:
        pid = witness._calls[0].pid
        wait_until(lambda: voluntary_switches(pid) > 20)  # it has begun to watch
        os.kill(pid, signal.SIGSTOP)
        time.sleep(0.05)
        paused_s = time.monotonic()
        time.sleep(0.05)
        os.kill(pid, signal.SIGCONT)
    assert any(stall.start_s < paused_s < stall.end_s for stall in witness.stalls)

"""The rate assertion of all traffic tests. See "Asserting rates" in testbed/namespaces/README.md."""

from __future__ import annotations

import contextlib
import itertools
import math
import time
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace

import pytest

from netqos.rig.analysis import Series
from netqos.rig.meter import Meter
from netqos.rig.readings import TimedReader
from netqos.rig.stalls import Stall, StallWitness, is_disturbed
from testbed.environment import is_virtual_time

STALLED = "the machine stalled"
"""The start of the reason of every skip that a stall caused."""
GSO_BYTES = 64 * 1024

Counters = Callable[[], Mapping[Hashable, float]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Bounds:
    """The range of a rate. A window may be off by a further `burst_bytes`, whatever its length."""

    low_bps: float = 0
    high_bps: float = math.inf
    burst_bytes: float = 0
    can_borrow: bool = False


def about(bps: float, rel: float = 0.05, *, burst_bytes: float = 0) -> Bounds:
    """Expect a limit, a ceiling or a total that the senders fill."""
    return Bounds(low_bps=bps * (1 - rel), high_bps=bps * (1 + rel), burst_bytes=burst_bytes)


def at_most(bps: float, *, burst_bytes: float = 0) -> Bounds:
    return Bounds(high_bps=bps, burst_bytes=burst_bytes)


def at_least(bps: float, *, burst_bytes: float = 0) -> Bounds:
    return Bounds(low_bps=bps, burst_bytes=burst_bytes)


def shares(expected_bps: Mapping[Hashable, float], rel: float = 0.05, *, burst_bytes: float = 0):
    """Expect greedy senders to divide a total. Each may borrow while another is stalled, but their sum may not."""
    rates_by_name = {
        name: replace(about(bps, rel, burst_bytes=burst_bytes), can_borrow=True)
        for name, bps in expected_bps.items()
    }
    names = tuple(itertools.chain(*map(_names, expected_bps)))
    return {**rates_by_name, names: about(sum(expected_bps.values()), rel, burst_bytes=burst_bytes)}


def assert_rates(
    source: Meter | Counters,
    expected: Mapping[Hashable, Bounds],
    *,
    within_s: float = 0,
    settle_s: float = 0.4,
    windows: int = 3,
    window_s: float = 0.5,
    during: Callable[[], object] | None = None,
) -> None:
    """Measure running traffic, and assert that every window without a stall is within the bounds.

    `source` is a running meter, or a function that returns byte counters by name within a few milliseconds. A key of
    `expected` is a name, or a tuple of names whose rates are added. `during` needs a meter: it is called at the start
    of the first window, again if the measurement is repeated, and `windows` more follow after it has returned.
    `within_s` is the time that the rates may take to reach the bounds before the measurement begins.
    """
    __tracebackhide__ = True
    end_s = time.monotonic() + within_s
    # One window's allowance for a burst would let a rate through that is still too far off for the whole run.
    settled = {key: replace(bounds, burst_bytes=0) for key, bounds in expected.items()}
    while time.monotonic() < end_s and _problems(_record(source, 1, window_s), (), settled, window_s):
        pass
    for _ in range(2):
        # Virtual time does not stall.
        with contextlib.nullcontext(StallWitness()) if is_virtual_time() else StallWitness() as witness:
            time.sleep(settle_s)
            series = _record(source, windows, window_s, during)
        if judge(series, witness.stalls, expected, window_s=window_s):
            return
    assert witness.stalls, "the measurement is too short, although the machine did not stall"
    longest_ms = max(stall.seconds for stall in witness.stalls) * 1000
    pytest.skip(f"{STALLED} in both measurements, for up to {longest_ms:.0f} ms in the second")


def judge(
    series: Series, stalls: Sequence[Stall], expected: Mapping[Hashable, Bounds], *, window_s: float
) -> bool:
    """Assert the bounds of a recording. Return whether enough of it was free of stalls: half of its windows."""
    __tracebackhide__ = True
    spans = _spans(series, window_s)
    if not spans:
        return False
    problems = _problems(series, stalls, expected, window_s)
    assert not problems, "rates in Mbit/s are out of bounds:\n" + "\n".join(problems)
    if not any(bounds.low_bps for bounds in expected.values()):
        return True  # upper bounds hold over the whole run, whatever stalled
    return 2 * sum(not is_disturbed(stalls, *span, after_s=window_s) for span in spans) >= len(spans)


def _problems(
    series: Series, stalls: Sequence[Stall], expected: Mapping[Hashable, Bounds], window_s: float
) -> list[str]:
    spans = _spans(series, window_s)
    if not spans:
        return ["no window was measured"]
    kept = [span for span in spans if not is_disturbed(stalls, *span, after_s=window_s)]
    whole = (series.at_s[0], series.at_s[-1])
    problems = []
    for key, bounds in expected.items():
        rates = series.summed("sum", _names(key))
        checks = [(f"window {spans.index(span) + 1}", span, bounds) for span in kept]
        if not is_disturbed(stalls, *whole, after_s=window_s):
            checks.append(("the whole run", whole, bounds))
        elif not bounds.can_borrow:
            checks.append(("the whole run", whole, replace(bounds, low_bps=0)))
        if missed := [text for check in checks if (text := _miss(rates, *check))]:
            listed = ", ".join(
                f"{rates.rate_bps('sum', *span) / 1e6:.3f}{'' if span in kept else ' (stalled)'}"
                for span in spans
            )
            problems.append(f"{key}: {'; '.join(missed)}. All windows: {listed}")
    return problems


def _names(key: Hashable) -> tuple[Hashable, ...]:
    return key if isinstance(key, tuple) else (key,)


def _miss(rates: Series, where: str, span: tuple[float, float], bounds: Bounds) -> str:
    burst_bps = bounds.burst_bytes * 8 / (span[1] - span[0])
    low_bps = bounds.low_bps - burst_bps
    high_bps = bounds.high_bps + burst_bps
    rate_bps = rates.rate_bps("sum", *span)
    if low_bps <= rate_bps <= high_bps:
        return ""
    return f"{rate_bps / 1e6:.3f} in {where} is not from {max(0, low_bps) / 1e6:.3f} to {high_bps / 1e6:.3f}"


def _spans(series: Series, window_s: float) -> list[tuple[float, float]]:
    """Return the windows. Each begins and ends at a reading, because interpolation would hide bursts."""
    edges = list(series.at_s[:1])
    for at_s in series.at_s[1:]:
        if at_s - edges[-1] >= 0.98 * window_s:  # readings are never spaced exactly evenly
            edges.append(at_s)
    return list(itertools.pairwise(edges))


def _record(
    source: Meter | Counters, windows: int, window_s: float, during: Callable[[], object] | None = None
) -> Series:
    if isinstance(source, Meter):
        return _metered(source, windows * window_s, during)
    assert during is None, "only a meter reads the counters while `during` runs"
    return _polled(source, windows, window_s)


def _metered(meter: Meter, seconds: float, during: Callable[[], object] | None) -> Series:
    start_s = time.monotonic()
    if during is not None:
        time.sleep(0.1)  # for a reading from before the call
        during()
    time.sleep(seconds + 0.12)  # the readings do not fall on the ends
    return meter.series().between(start_s, time.monotonic())


def _polled(read: Counters, windows: int, window_s: float) -> Series:
    reader = TimedReader(read)
    readings = [reader.read()]
    for _ in range(windows):
        time.sleep(window_s)
        readings.append(reader.read())
    names = {name for _, counts in readings for name in counts}
    return Series(
        at_s=tuple(at_s for at_s, _ in readings),
        counts={name: tuple(counts.get(name, 0) for _, counts in readings) for name in names},
    )

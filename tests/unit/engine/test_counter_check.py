"""Comparing class and device counters: accounting differences, real mismatches and noise."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.engine import counter_check
from netqos.engine.counter_check import CounterCheck, Gap, Reading
from testbed.nic_counters.drivers import BNXT, IDPF

ZERO = Reading(at_s=0.0, class_bytes=0, class_packets=0, device_bytes=0, device_packets=0)
FRAME = 1514
MB = 1_000_000


def reading(at_s: float, *, classes: tuple[int, int], device: tuple[int, int]) -> Reading:
    return Reading(
        at_s=at_s,
        class_bytes=classes[0],
        class_packets=classes[1],
        device_bytes=device[0],
        device_packets=device[1],
    )


def frames(count: int, *, merged_by: int = 1, tail: int = 0, past: int = 0, size: int = FRAME) -> Reading:
    """Count TCP frames of `size` in HTB and on a device that may merge them, add a trailer or carry more."""
    packets = count // merged_by
    saved = (count - packets) * 66
    return reading(
        2.0,
        classes=(count * size, count),
        device=(count * size - saved + packets * tail + past * FRAME, packets + past),
    )


@pytest.mark.parametrize(
    "met",
    [
        frames(5000),
        frames(5000, tail=4),
        frames(5000, tail=8),
        frames(45_000, merged_by=45),
        frames(40_000, size=66),
        frames(40_000, size=54, tail=10),
    ],
    ids=["same", "checksum", "checksum and tag", "merged", "acknowledgements", "short and filled"],
)
def test_accounting_differences_are_not_a_mismatch(met: Reading) -> None:
    assert counter_check.gap(ZERO, met).unexplained_bytes == 0


def test_bypassing_bytes_are_unexplained() -> None:
    met = counter_check.gap(ZERO, frames(5000, past=300))
    assert met == Gap(
        span_s=2.0,
        class_bytes=5000 * FRAME,
        device_bytes=5300 * FRAME,
        unexplained_bytes=300 * FRAME - 5300 * 8,
    )
    assert met.share == pytest.approx(0.0513, abs=0.0005)


def test_bypassing_packets_are_detected_despite_gso() -> None:
    assert counter_check.gap(ZERO, frames(45_000, merged_by=45, past=6000)).share > 0.02


def test_bytes_lost_by_the_device_are_unexplained() -> None:
    met = counter_check.gap(ZERO, reading(2.0, classes=(5000 * FRAME, 5000), device=(4500 * FRAME, 5000)))
    assert met.share == pytest.approx(-0.1)


def test_a_partly_shaped_device_may_count_more_but_not_less() -> None:
    more = reading(2.0, classes=(4 * MB, 3000), device=(9 * MB, 7000))
    less = reading(2.0, classes=(9 * MB, 7000), device=(4 * MB, 7000))
    assert counter_check.gap(ZERO, more, is_whole=False).unexplained_bytes == 0
    assert counter_check.gap(ZERO, less, is_whole=False).unexplained_bytes == -5 * MB


def walk(windows: Iterable[tuple[int, int]], *, span_s: float = 2.0) -> list[bool]:
    """Return whether a mismatch is reported after each window of shaped and bypassing frames."""
    account, at_s = counter_check.step(CounterCheck(), ZERO), 0.0
    through = past = 0
    reported = []
    for own, others in windows:
        at_s, through, past = at_s + span_s, through + own, past + others
        now = reading(
            at_s, classes=(through * FRAME, through), device=((through + past) * FRAME, through + past)
        )
        account = counter_check.step(account, now)
        reported.append(account.told is not None)
    return reported


def test_a_mismatch_is_raised_after_two_windows_and_cleared_after_three() -> None:
    good, bad, doubtful = (5000, 0), (5000, 500), (5000, 105)
    assert walk([good, bad, bad, bad]) == [False, False, True, True]
    assert walk([bad, bad, good, good, good]) == [False, True, True, True, False]
    assert walk([bad, bad, good, good, doubtful, good, good]) == [False, True, True, True, True, True, True]


def test_noise_is_not_reported() -> None:
    good, bad = (5000, 0), (5000, 500)
    assert not any(walk([bad, good] * 10))


def test_a_window_waits_for_time_and_traffic() -> None:
    assert not any(walk([(5000, 500)] * 3, span_s=0.5))
    assert not any(walk([(100, 100)] * 5))
    assert walk([(100, 100)] * 30)[-1]


def test_a_mismatch_expires_on_an_idle_device() -> None:
    assert walk([(5000, 500)] * 2 + [(1, 0)] * 160)[-1] is False


def test_a_counter_reset_starts_a_new_window() -> None:
    account = CounterCheck(began=frames(5000), suspects=1, side=1)
    assert counter_check.step(account, ZERO) == CounterCheck(began=ZERO)


@given(
    st.lists(st.tuples(st.integers(1500, 9000), st.integers(1, 45), st.sampled_from((0, 4, 8))), max_size=12)
)
def test_accounting_differences_are_never_reported(windows: list[tuple[int, int, int]]) -> None:
    account, at_s = counter_check.step(CounterCheck(), ZERO), 0.0
    total = ZERO
    for count, merged_by, tail in windows:
        at_s += 2.0
        more = frames(count, merged_by=merged_by, tail=tail)
        total = reading(
            at_s,
            classes=(total.class_bytes + more.class_bytes, total.class_packets + more.class_packets),
            device=(total.device_bytes + more.device_bytes, total.device_packets + more.device_packets),
        )
        account = counter_check.step(account, total)
        assert account.told is None


@pytest.mark.parametrize("driver", [BNXT, IDPF], ids=str)
@pytest.mark.parametrize(("device_frames_per_s", "is_reported"), [(1000, False), (1400, True)])
def test_a_slow_counter_is_compared_over_long_windows(driver, device_frames_per_s, is_reported):
    account = CounterCheck(began=ZERO, is_slow=True)
    reports = []
    for step in range(1, 200):
        at_s = 2.1 * step
        shaped = round(1000 * at_s)
        sent = round(device_frames_per_s * driver.updated_s(at_s))
        now = reading(at_s, classes=(shaped * FRAME, shaped), device=(sent * FRAME, sent))
        account = counter_check.step(account, now)
        reports.append(account.told)
    assert any(reports) == is_reported

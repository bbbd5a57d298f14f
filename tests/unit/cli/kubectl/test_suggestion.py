"""The limit that kubectl netqos recommend chooses."""

import pytest

from netqos.cli.kubectl.recommend.suggestion import suggest
from netqos.cli.kubectl.recommend.usage import PodUse, Use

M, DAY_S = 1_000_000, 86_400


@pytest.mark.parametrize(
    ("p95", "peak", "limit", "throttled_s", "expected"),
    [
        (10 * M, 11 * M, None, 0, (15 * M, "set")),
        (10 * M, 101 * M, 500 * M, 0, (130 * M, "lower")),
        (10 * M, 11 * M, 16 * M, 0, (16 * M, "keep")),
        (10 * M, 11 * M, 12 * M, 0, (15 * M, "raise")),
        (0, 0, 5 * M, 0, (M, "lower")),
        (M, M, 500 * M, 1, (500 * M, "keep")),
        (M, M, None, 1, (None, "keep")),
    ],
)
def test_suggestion(p95, peak, limit, throttled_s, *, expected):
    use = Use([PodUse(p95, peak, 1)], observed_s=DAY_S, throttled_s=throttled_s)
    assert suggest(use, limit, 7 * DAY_S) == expected


@pytest.mark.parametrize(
    ("observed_s", "window_s", "bps"), [(DAY_S - 1, 7 * DAY_S, None), (1799, 3600, None), (1800, 3600, 3 * M)]
)
def test_a_suggestion_needs_a_day_or_half_of_the_window(observed_s, window_s, bps):
    assert suggest(Use([PodUse(2 * M, 2 * M, 1)], observed_s=observed_s), None, window_s).bps == bps


@pytest.mark.parametrize(("samples", "p95"), [(4, M), (6, 9 * M)])
def test_a_busy_pod_sets_the_p95_only_if_it_ran_long_enough(samples, p95):
    use = Use([PodUse(M, M, 100 - samples), PodUse(9 * M, 9 * M, samples)])
    assert (use.p95_bps, use.peak_bps) == (p95, 9 * M)

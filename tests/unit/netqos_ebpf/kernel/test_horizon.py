"""The default horizon, which depends on the total."""

from __future__ import annotations

import pytest

from netqos_ebpf.kernel.layout import effective_horizon_ns
from netqos_ebpf.kernel.values import Mode, Policy


@pytest.mark.parametrize("mode", [Mode.EDT, Mode.HOLD])
@pytest.mark.parametrize(
    ("total_mbps", "expected_ms"),
    [(10, 120), (200, 120), (400, 62), (1000, 40), (10_000, 40), (25_000, 21), (400_000, 5)],
)
def test_the_default_is_longer_on_slow_links_and_shorter_on_fast_ones(mode, total_mbps, expected_ms):
    assert effective_horizon_ns(Policy(mode=mode, total_bps=total_mbps * 10**6)) // 10**6 == expected_ms


def test_a_configured_horizon_is_kept_on_a_slow_link():
    assert effective_horizon_ns(Policy(mode=Mode.EDT, total_bps=10**8, horizon_ns=10**7)) == 10**7

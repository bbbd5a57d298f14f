"""A service beside batch downloads with lowered receive windows. The clock is simulated, so times can be asserted."""

from statistics import fmean

import pytest

from bench.rack import running as rack
from bench.rack.cases import BATCH_DOWNLOADS
from bench.rack.loads import Neighbour
from bench.service.shapers import BACKENDS
from bench.windows.cases import DEAF_SENDER, ENDLESS_CONNECTIONS, GROWING_PATH, LIMITS
from bench.windows.running import measure

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

on_both = pytest.mark.parametrize("backend", BACKENDS.values())


@pytest.mark.parametrize("shaper", BACKENDS)
@pytest.mark.parametrize(
    "load", [load for load in BATCH_DOWNLOADS if load.neighbour is not Neighbour.STEADY], ids=str
)
def test_a_service_stays_fast_beside_fetches_and_bursts(load, shaper):
    result = rack.measure(load, shaper, seeds=1)
    for size, target_ms in BATCH_DOWNLOADS[load].items():
        assert result.percentile_ms(size, 99) <= target_ms


@on_both
@pytest.mark.parametrize("case", [GROWING_PATH, LIMITS, ENDLESS_CONNECTIONS, DEAF_SENDER], ids=str)
def test_the_jobs_fill_the_line_in_equal_shares(case, backend):
    (run,) = measure(case, backend, seeds=1)
    unlimited_bps = [rate for pod, rate in zip(case.pods, run.rates_bps, strict=True) if not pod.limit_bps]
    assert min(unlimited_bps) >= 0.9 * fmean(unlimited_bps)
    assert sum(run.rates_bps) >= 0.85 * case.line.rate_bps

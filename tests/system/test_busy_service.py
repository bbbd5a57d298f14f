"""The loads of `./dev bench rack` under ebpf. The clock is simulated, so the tests can assert times."""

import pytest

from bench.rack.cases import LOADS, MIN_USE_PERCENT
from bench.rack.loads import Load, Work
from bench.rack.running import measure
from bench.service.shapers import EBPF
from testbed.namespaces.rack_lines import CLOUD, RACK, RACK_25G

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]


@pytest.mark.parametrize(
    "load",
    [Load(RACK, Work.SENDS), Load(CLOUD, Work.SENDS), Load(RACK, Work.RECEIVES), Load(RACK_25G, Work.SENDS)],
    ids=str,
)
def test_a_service_with_large_messages_does_not_wait_behind_the_jobs_of_its_level(load):
    result = measure(load, EBPF)
    for size, target_ms in LOADS[load].items():
        assert result.percentile_ms(size, 99) <= target_ms
    assert result.use_percent >= MIN_USE_PERCENT

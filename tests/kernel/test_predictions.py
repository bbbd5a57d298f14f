"""The real daemon matches the predictions of `netqosctl simulate`. `./dev bench predictions` runs all scenarios."""

from __future__ import annotations

import pytest

from netqos.simulation.predict import predict
from netqos.simulation.scenario import read_scenario
from testbed.rates import GSO_BYTES, assert_rates, shares
from testbed.setups.simulated_cases import API, BATCH, CASES, RX, TX, WEB, Case, case, pod
from testbed.setups.simulated_traffic import played, pods_of, predicted_bps, text_of

pytestmark = pytest.mark.kernel("veth", "htb", "ifb", "nft", "nft-fib", "nft-socket", "tool:iperf3")

SMALL = (
    case("L0 has a ceiling", TX, "50M", WEB, API, BATCH, l0=(None, 40), l1=(35, None), l2=(15, None)),
    case("a limit", TX, "60M", pod("web", "l0", limit="14M"), pod("api", "l1", "udp 9M"), BATCH),
    case("received: L0 idle", RX, "50M", API, pod("flood", "l2", "udp 70M"), l1=(25, 60), l2=(15, None)),
    case("received: L1 is five", RX, "60M", WEB, pod("api", "l1", count=5), l0=(None, 50), l1=(25, None)),
)


@pytest.mark.serial
@pytest.mark.parametrize("small", SMALL, ids=lambda small_case: small_case.name)
def test_kernel_matches_the_prediction(small: Case) -> None:
    _, predicted = predicted_bps(small)
    expected = shares({pods_of(small, level): bps for level, bps in predicted.items()}, burst_bytes=GSO_BYTES)
    with played(small) as meter:
        assert_rates(meter, expected, settle_s=0.7, windows=2)


def test_every_scenario_in_the_table_is_valid() -> None:
    assert len(CASES) == len({listed_case.name for listed_case in CASES}) == 30
    for listed_case in CASES:
        (prediction,) = predict(read_scenario(text_of(listed_case), listed_case.name))
        assert prediction.direction is listed_case.way
        assert sum(prediction.phases[-1].levels_bps) <= prediction.total_bps * 1.001

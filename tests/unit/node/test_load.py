from __future__ import annotations

import pytest

from tests.node.load import RX, TX, is_close


@pytest.mark.parametrize(
    ("measured", "expected"),
    [
        ((30.0, 10.0), True),
        ((28.0, 9.2), True),  # lower total, correct shares
        ((26.0, 9.0), False),  # under 90 percent of the total
        ((31.5, 10.5), False),  # over 103 percent
        ((27.0, 13.0), False),  # wrong shares
    ],
)
def test_is_close_checks_the_total_and_each_share(measured: tuple[float, float], expected: bool) -> None:
    wanted = {("a", TX): 30.0, ("b", TX): 10.0, ("a", RX): 7.0}
    rates = {("a", TX): measured[0], ("b", TX): measured[1]}
    assert is_close(rates, wanted, TX) is expected
    assert not is_close(rates, wanted, RX)
    assert is_close({**rates, ("a", RX): 7.0}, wanted, RX)

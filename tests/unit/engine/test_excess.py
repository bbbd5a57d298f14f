import pytest

from netqos.engine.excess import Use, exceeding


@pytest.mark.parametrize(
    ("rate", "uplink", "is_reported"),
    [(97, 147, True), (22, 72, False), (97, 66, False)],
    ids=["escapes", "runs 40 percent high", "is dropped or stays on the node"],
)
def test_only_an_excess_that_the_uplinks_carry_is_reported(rate, uplink, is_reported):
    uses = {"limited": Use(rate, 16), "unlimited": Use(50, None)}
    assert exceeding(uses, uplink) == ["limited"] * is_reported

"""What terway-qos's rate rule makes of the files, when it shapes by departure times."""

import math

import pytest

from netqos.testing import states
from netqos_terway import encode
from netqos_terway.rates import desired_rows, nearest_rows
from netqos_terway.saved_policy import desired_policy, from_document
from testbed.terway import rate_rule, reader
from testbed.terway.rate_rule import MEGABYTE

ENFORCED = encode.global_text(nearest_rows(desired_rows(states.node())))
CONFIG = reader.read_global(ENFORCED)["tx"]


def after(seconds, rates, content, demands):
    """Return the rates, and the traffic that they let through, for levels with these demands."""
    assert reader.takes_file(content)

    def traffic():
        return [min(demand, rate or math.inf) for demand, rate in zip(demands, rates, strict=True)]

    for _ in range(seconds):
        rates = rate_rule.adjusted(rates, reader.read_global(content)["tx"], sum(traffic()))
    return rates, traffic()


@pytest.mark.parametrize("demands", [(30, 0, 0), (40, 30, 20), (1000, 1000, 1000)])
def test_no_limits_lets_every_level_have_its_demand(demands):
    demands = [megabytes * MEGABYTE for megabytes in demands]
    enforced, _ = after(5, [0, 0, 0], ENFORCED, [MEGABYTE] * 3)
    assert after(3, enforced, encode.NO_LIMITS_TEXT, demands)[1] == demands
    assert after(100, enforced, encode.NO_LIMITS_TEXT, demands)[1] == demands


def test_levels_return_at_once_on_a_link_that_stays_overloaded():
    demands = [10 * MEGABYTE, 2 * CONFIG.hw, 2 * CONFIG.hw]
    lifted, _ = after(10, [0, 0, 0], encode.NO_LIMITS_TEXT, demands)
    assert sum(after(1, lifted, ENFORCED, demands)[1]) <= CONFIG.hw


def test_the_zeros_that_earlier_releases_saved_mean_no_limits():
    policy = desired_policy(states.node(rx=states.direction(None)))
    text = encode.global_text(policy.asked).decode()
    zeros = "".join(f"{line.split()[0]} 0\n" if "_rx_" in line else f"{line}\n" for line in text.splitlines())
    assert from_document({"uplinks": list(policy.uplinks), "asked": zeros}) == policy

"""Every run has the same property examples and order, unless it explores."""

import re

import pytest

from tests.packaging.suites import run_suite

pytestmark = pytest.mark.extended

SUITE = """
import pytest
from hypothesis import given, settings, strategies

@pytest.mark.parametrize("number", range(12))
@settings(max_examples=5)
@given(strategies.binary(min_size=16))
def test_show(number, example):
    print("drawn", number, example.hex())
"""


def drawn(folder, **variables):
    """Return the tests' numbers and the examples, in the order in which they ran."""
    output = run_suite(folder, SUITE, "-s", **variables).stdout
    return tuple(zip(*re.findall(r"drawn (\d+) (\w+)", output), strict=True))


def test_a_run_is_the_same_with_and_without_ci(tmp_path):
    order, examples = drawn(tmp_path)
    assert len(examples) == 60
    assert drawn(tmp_path, CI="true") == (order, examples)


def test_exploring_draws_a_new_order_and_more_examples_also_in_ci(tmp_path):
    order, examples = drawn(tmp_path, NETQOS_EXPLORE="3", CI="true")
    next_order, next_examples = drawn(tmp_path, NETQOS_EXPLORE="3", CI="true")
    assert len(examples) == 180
    assert order != next_order
    assert set(examples) != set(next_examples)

"""Property tests try the same examples on every CI run, and new ones elsewhere."""

import os
import subprocess
import sys

import pytest

from tests.environment import ROOT

PRINT_EXAMPLES = """
import tests.conftest
from hypothesis import given, settings, strategies

@settings(max_examples=20, database=None)
@given(strategies.binary(min_size=16))
def show(example):
    print(example.hex())

show()
"""


def examples(ci):
    env = {name: value for name, value in os.environ.items() if name != "CI"}
    if ci is not None:
        env["CI"] = ci
    return subprocess.check_output([sys.executable, "-c", PRINT_EXAMPLES], cwd=ROOT, env=env).split()


@pytest.mark.parametrize(("ci", "is_repeated"), [("true", True), ("false", False), (None, False)])
def test_examples_repeat_only_in_ci(ci, is_repeated):
    first = examples(ci)
    assert len(first) == 20
    assert (first == examples(ci)) is is_repeated

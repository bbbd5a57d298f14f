"""A documented function, constructor or method accepts every call that the latest release accepted."""

import json
import re
import subprocess
import sys

import pytest

from tests.compat import signatures
from tests.compat.release import LATEST, offered_interface
from tests.compat.signatures import Parameter, breaks, parameters_of

WITHDRAWN = re.compile(
    r"\.(glance|set_parts|has_one_total|DesiredPod\.(team|levels)) is gone"
    r"|merge_json_tables: (found is gone|\w+ is required)"
)
"""The changelog names each of them."""


def released_signatures(names, folder):
    command = [sys.executable, signatures.__file__]
    output = subprocess.check_output(command, input=" ".join(names), env=LATEST.unpack(folder), text=True)
    return {name: [Parameter(*fields) for fields in listed] for name, listed in json.loads(output).items()}


def test_documented_names_accept_the_released_parameters(tmp_path):
    rows = (line.split() for line in offered_interface() if line.startswith("python "))
    names = sorted(f"{module}.{name}" for _, module, *listed in rows for name in listed)
    before = released_signatures(names, tmp_path)
    current = signatures.read(names)
    assert before.keys() >= {"netqos.backend.Backend.apply", "netqos.model.plan.Plan"}
    broken = [f"{name} is gone" for name in before.keys() - current.keys()]
    for name in before.keys() & current.keys():
        broken += (f"{name}: {reason}" for reason in breaks(before[name], current[name]))
    assert [change for change in broken if not WITHDRAWN.search(change)] == []


@pytest.mark.parametrize(
    ("before", "after", "reasons"),
    [
        ("a", "a=0, b=0, *, c=0", []),
        ("a, /", "b", []),
        ("*, a, b", "b, a", []),
        ("*a, **b", "*c, **d", []),
        ("a", "b=0, *, a=0", []),
        ("a", "b", ["a is gone", "b is required"]),
        ("a", "b, *, a=0", ["b is required"]),
        ("a=0", "a=0, /", ["a is gone"]),
        ("a", "*, a", ["a has moved"]),
        ("a, b", "b, a", ["a has moved", "b has moved"]),
        ("a=0", "b=0, a=0", ["a has moved"]),
        ("a=0", "a", ["a is required"]),
        ("a", "a, *, b", ["b is required"]),
        ("*a", "b=0, *a", ["a has moved"]),
        ("*a, **b", "", ["a is gone", "b is gone"]),
    ],
)
def test_a_change_is_a_break_only_if_it_affects_a_call(before, after, reasons):
    old, new = (parameters_of(eval(f"lambda {text}: None")) for text in (before, after))
    assert list(breaks(old, new)) == reasons

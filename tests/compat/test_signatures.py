"""A documented function, constructor or method accepts every call that a release accepted."""

import json
import subprocess
import sys
from collections.abc import Iterable

import pytest

from testbed.environment import ROOT
from testbed.releases import unpack
from tests.apiserver.fixtures import needed
from tests.compat import interface, signatures
from tests.compat.release import RELEASES, Release, each_of
from tests.compat.signatures import Parameter, breaks, parameters_of, resolve
from tests.compat.test_interface import WITHDRAWN


def dotted_names(lines: Iterable[str]) -> set[str]:
    rows = (line.split() for line in lines if line.startswith("python "))
    return {f"{module}.{name}" for _, module, *names in rows for name in names} - WITHDRAWN


def documented_names(released: Release) -> list[str]:
    """Return a release's paths of the names that any version of the manual lists.

    The first release offered whole packages, without a list. Its other names only have to import.
    """
    lines = [line for release in RELEASES[1:] for line in release.interface]
    listed = {id(resolve(name)) for name in dotted_names([*lines, *interface.python_names(ROOT / "docs")])}
    offered = dotted_names([*released.interface, *(f"python {line}" for line in interface.ADAPTER_NAMES)])
    return sorted(name for name in offered if id(resolve(name)) in listed)


@pytest.mark.filterwarnings("ignore:netqos.* is deprecated:DeprecationWarning")
@each_of(RELEASES)
def test_documented_names_accept_the_released_parameters(released, tmp_path):
    names = documented_names(released)
    env = needed("released source", lambda: unpack(released.commit, tmp_path, whole=True))
    command = [sys.executable, signatures.__file__]
    before = json.loads(subprocess.check_output(command, input=" ".join(names), env=env, text=True))
    current = signatures.read(names)
    assert before.keys() >= {
        "netqos.backend.Backend.apply",
        "netqos.model.plan.Plan",
        "tests.bench.baseline.batch",
    }
    assert before.keys() - current.keys() == set()
    broken = [
        f"{name}: {reason}"
        for name, parameters in before.items()
        for reason in breaks([Parameter(*fields) for fields in parameters], current[name])
    ]
    assert broken == []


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

"""A documented function, constructor or method accepts every call that a release accepted."""

import json
import struct
import subprocess
import sys
from collections.abc import Iterable

import pytest

from netqos.deprecated.aliases import RENAMED_KEYWORDS
from netqos.rig.devices import End
from netqos.rig.node import Rig
from testbed.environment import ROOT
from testbed.releases import unpack
from tests.apiserver.fixtures import needed
from tests.compat import interface, signatures
from tests.compat.release import RELEASES, WITHDRAWN, Release, each_of
from tests.compat.signatures import Parameter, breaks, parameters_of, resolve

pytestmark = pytest.mark.filterwarnings("ignore:netqos.* is deprecated:DeprecationWarning")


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


def released_signatures(released, names, folder):
    env = needed("released source", lambda: unpack(released.commit, folder, whole=True))
    command = [sys.executable, signatures.__file__]
    found = json.loads(subprocess.check_output(command, input=" ".join(names), env=env, text=True))
    return {name: [Parameter(*fields) for fields in parameters] for name, parameters in found.items()}


@each_of(RELEASES)
def test_documented_names_accept_the_released_parameters(released, tmp_path):
    names = documented_names(released)
    before = released_signatures(released, names, tmp_path)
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
        for reason in breaks(parameters, current[name])
    ]
    assert broken == []


def test_the_upgrade_page_lists_the_first_releases_other_changed_signatures(tmp_path):
    names = sorted(dotted_names(RELEASES[0].interface))
    current = signatures.read(names)
    page = (ROOT / "docs/install/upgrade.md").read_text(encoding="utf-8")
    unlisted = []
    for name, parameters in released_signatures(RELEASES[0], names, tmp_path).items():
        renamed = RENAMED_KEYWORDS.get(name.rpartition(".")[0], {})
        passed = [old._replace(name=renamed.get(old.name, old.name)) for old in parameters]
        has_changed = name not in current or any(breaks(passed, current[name]))
        module_and_name = ".".join(name.split(".")[2:4])
        if has_changed and f"{module_and_name}`" not in page:
            unlisted.append(name)
    assert unlisted == []


@pytest.mark.parametrize("keyword", ["payload", "body"])
def test_the_first_releases_decoders_take_either_keyword(keyword):
    link = memoryview(struct.pack("=4xi8x", 7))
    assert resolve("netqos.host.rtwire.link_index")(**{keyword: link}) == 7
    assert resolve("netqos.host.rtwire.decode_link")(**{keyword: link}).index == 7
    qdisc = memoryview(struct.pack("=4xi12xHH4s", 7, 8, 1, b"htb"))
    assert resolve("netqos.host.tcwire.decode_qdisc")(**{keyword: qdisc}).kind == "htb"


@pytest.mark.kernel("veth")
def test_the_first_releases_rig_functions_take_the_keyword_one():
    between = resolve("netqos.testing.paths.between")
    with Rig(("web", "db")) as rig:
        assert between(rig, one="web", other="db") == between(rig, "web", "db")
        resolve("netqos.testing.cabling.cable")(
            one=End(rig.node, "near9", "02:00:00:00:09:01"), other=End(rig.wire, "far9", "02:00:00:00:09:02")
        )
        assert "near9" in rig.node.run(["ip", "link"]).stdout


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

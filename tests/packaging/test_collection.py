"""Every test file is collected, and each test belongs to the right size of run."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from testbed.environment import ROOT
from tests.compat.release import LATEST, RELEASES, each_of
from tests.sizes import MAIN_PATHS

pytestmark = [pytest.mark.extended, pytest.mark.xdist_group("collection"), pytest.mark.timeout(300)]

_RUN_BY_ANOTHER_TEST = "tests/data/police/tests/test_police.py"
"""The test of an example backend, which test_backend_examples.py installs and runs."""

_COLLECT = """
import json, sys, pytest

class Lister:
    def pytest_collection_finish(self, session):
        with open(sys.argv[1], "w") as file:
            json.dump({test.nodeid: [mark.name for mark in test.iter_markers()] for test in session.items}, file)

sys.exit(pytest.main(["--collect-only", "-qqq", "-p", "no:randomly"], plugins=[Lister()]))
"""


@pytest.fixture(scope="module")
def markers(tmp_path_factory):
    """The marker names of every test that pytest finds by itself."""
    file = tmp_path_factory.mktemp("collection") / "tests.json"
    command = ["env", "-u", "NETQOS_TALLY", sys.executable, "-c", _COLLECT, str(file)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(file.read_text(encoding="utf-8"))


def test_every_test_file_is_collected(markers):
    folders = [entry for entry in ROOT.iterdir() if entry.is_dir() and not entry.name.startswith(".")]
    files = {str(path.relative_to(ROOT)) for folder in folders for path in folder.rglob("test_*.py")}
    assert files - {name.partition("::")[0] for name in markers} == {_RUN_BY_ANOTHER_TEST}


def test_a_folder_name_does_not_take_unit_tests_out_of_the_default_run(markers):
    mirrored = ("tests/unit/netqos_tc/kernel/", "tests/unit/cluster/model/", "tests/unit/bench/")
    for start in mirrored:
        marker_sets = [names for name, names in markers.items() if name.startswith(start)]
        assert marker_sets, start
        assert all({"kernel", "extended"}.isdisjoint(names) for names in marker_sets), start


@pytest.mark.parametrize("path", MAIN_PATHS)
def test_the_default_run_has_a_real_test_of_each_main_path(markers, path):
    marker_sets = [names for name, names in markers.items() if name.startswith(MAIN_PATHS[path])]
    assert marker_sets, f"{MAIN_PATHS[path]} does not exist: update tests/sizes.py"
    assert all({"extended", "node"}.isdisjoint(names) and "real_processes" in names for names in marker_sets)


@each_of(RELEASES)
def test_the_default_run_upgrades_a_node_only_from_the_newest_release(markers, released):
    upgrades = [names for name, names in markers.items() if released.commit in name and "kernel" in names]
    assert {"extended" in names for names in upgrades} == {released != LATEST}


def test_the_folders_that_dev_does_not_collect_for_a_stage_have_none_of_its_tests(markers):
    for name, names in markers.items():
        if name.startswith(("tests/unit/", "tests/property/")):
            assert {"extended", "kernel", "serial", "real_processes"}.isdisjoint(names), name
        assert "node" not in names or name.startswith("tests/node/"), name

"""Divide the tests between `./dev test` and `./dev test --extended`.

A test that needs network namespaces, an upstream program or a node is extended, unless it is one of `MAIN_PATHS`
or `_CONTRACTS` and involves no release older than the newest. Any other test is extended only if it is marked so.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

from testbed.environment import ROOT
from tests.apiserver.fixtures import own_timeout
from tests.compat.release import LATEST, Release

MAIN_PATHS = {
    "guarantees": "tests/system/test_networks.py::test_three_greedy_levels_get_their_guarantees[routed-",
    "limits": "tests/kernel/test_tc_limits.py::test_low_and_high_limits_hold_against_tcp_and_udp[tx",
    "annotation to kernel": "tests/kube/test_daemon.py::test_pods_nodeslo_and_node_of_the_api_server_are_enforced",
    "ebpf": "tests/kernel/ebpf/test_daemon.py::test_limits_hold_through_a_restart_that_attaches_nothing[auto",
    "admission": "tests/cluster/admission/test_grants.py::test_no_road_leads_to_an_ungranted_level_at_creation",
    "quota": "tests/cluster/quota/test_races.py::test_exactly_20_of_50_are_admitted",
    "placement": "tests/cluster/placement/test_placement.py::test_two_racks_with_room_for_six_take_six_each",
    "changes": "tests/kube/changes/test_walk.py::test_a_short_walk",
    "upgrade": f"tests/compat/test_upgrade.py::test_the_state_folder_is_read_whole[{LATEST.commit}",
}
"""The real test of each main path, by the start of its ID."""

_CONTRACTS = ("tests/kernel/test_tc_contract.py", "tests/kernel/ebpf/test_contract.py", "tests/compat/")
"""The contract tests of the real backends, and the tests of the released interfaces."""

_LACKED_IN_VIRTUAL_TIME = {
    "flowtable",
    "ip-vs",
    "ip6tables-legacy",
    "iptables-legacy",
    "openvswitch",
    "xt-classify",
}
"""The features that testbed/vm/uml.config leaves out. A test that needs one would be skipped there."""

_NAMESPACE_FOLDERS = ("kernel", "system")
_EXTENDED_FOLDERS = ("cluster", "kube", "monitoring", "node")
_PROGRAM_FOLDERS = ("compat", "packaging", "release")
"""Their tests run programs, even those that need no namespace or server."""
_GROUP_FIXTURES = ("controllers", "bare_apiserver")
"""Fixtures that are costly to start, so that all their tests form one group. Any other group is one file."""


def suite_of(path: Path) -> str:
    """Return the folder directly below tests/. Deeper folders, such as tests/unit/cluster, mirror the source."""
    return path.relative_to(ROOT / "tests").parts[0] if path.is_relative_to(ROOT / "tests") else ""


def _release_of(item: pytest.Function) -> Release:
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    return parameters.get("released", LATEST)


def _runs_by_default(item: pytest.Function) -> bool:
    """Check whether a test with namespaces or servers belongs to `./dev test`, which must not grow with a release."""
    return _release_of(item) == LATEST and item.nodeid.startswith((*MAIN_PATHS.values(), *_CONTRACTS))


def _suits_virtual_time(item: pytest.Function) -> bool:
    """Check whether a test runs in virtual time: an extended one that measures, or one that needs that kernel.

    An API server would hang there.
    """
    markers = {marker.name for marker in item.iter_markers()}
    features = {feature for marker in item.iter_markers("kernel") for feature in marker.args}
    has_servers = "apiserver_programs" in item.fixturenames or suite_of(item.path) == "node"
    if has_servers or "real_clock" in markers or features & _LACKED_IN_VIRTUAL_TIME:
        return False
    measures = {"kernel", "serial", "extended"} <= markers
    return measures or not features.isdisjoint({"fq", "fq_codel", "virtual-time"})


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> Generator[None]:
    for item in items:  # before `-m` selects
        suite = suite_of(item.path)
        if suite in _NAMESPACE_FOLDERS:
            item.add_marker("kernel")
        fixtures = getattr(item, "fixturenames", ())
        is_real = (
            suite in _EXTENDED_FOLDERS
            or item.get_closest_marker("kernel") is not None
            or "apiserver_programs" in fixtures
        )
        if (is_real or suite in _PROGRAM_FOLDERS) and not is_hypothesis_test(item.obj):
            item.add_marker("real_processes")
        if not is_real:
            continue
        if _runs_by_default(item):
            group = "main-paths"
        else:
            item.add_marker("extended")
            release = _release_of(item).commit  # so that the long tests of several releases run side by side
            file = f"{item.path.parent.name}-{item.path.stem}-{release}"
            group = next((fixture for fixture in _GROUP_FIXTURES if fixture in fixtures), file)
        if _suits_virtual_time(item):
            item.add_marker("virtual_time")
        # The tests of a group run on one worker, and so share their servers and their module's fixtures.
        if not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(group))
    result = yield
    if hasattr(config, "workerinput"):
        _start_long_groups_first(items)
    return result


def _start_long_groups_first(items: list[pytest.Function]) -> None:
    """Order the groups by their longest time limit and then by size, so that no worker ends long after the others."""
    groups = defaultdict(list)
    for item in items:
        marker = item.get_closest_marker("xdist_group")
        groups[marker.args[0] if marker else item.nodeid].append(item)
    ordered = sorted(
        groups.values(), key=lambda group: (max(map(own_timeout, group)), len(group)), reverse=True
    )
    items[:] = itertools.chain(*ordered)

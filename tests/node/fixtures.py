"""Fixtures for tests that need a real node; see testbed/node/README.md."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from testbed.node.programs import NodePrograms, find_node_programs
from testbed.node.real_node import RealNode
from testbed.node.scene import Scene, warm_up
from tests.apiserver.fixtures import needed, own_timeout

FIXTURES = frozenset({"node_programs", "image_archive"})
SHARED_NODES = frozenset({"realnode", "cluster"})
"""Most tests on these nodes measure rates or losses, so all of them are serial."""
KERNEL = ("veth", "bridge", "htb", "tbf", "ifb", "u32", "nft", "nft-fib", "nft-socket")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark node tests, and exclude downloads, image builds and startup from their time limit."""
    for item in items:
        if isinstance(item, pytest.Function) and not FIXTURES.isdisjoint(item.fixturenames):
            item.add_marker("node")
            if not SHARED_NODES.isdisjoint(item.fixturenames):
                item.add_marker("serial")
            item.add_marker(pytest.mark.kernel(*KERNEL))
            item.add_marker(pytest.mark.timeout(own_timeout(item), func_only=True), append=False)


@pytest.fixture(scope="session")
def node_programs() -> NodePrograms:
    """The programs of a node. The test is skipped if one is unavailable."""
    return needed("node to test with", find_node_programs)


@pytest.fixture(scope="session")
def realnode(node_programs: NodePrograms) -> Iterator[RealNode]:
    """Start the session's node. Tests must leave it running, healthy and without pods."""
    with RealNode(node_programs) as node:
        warm_up(node)
        yield node


@pytest.fixture
def scene(realnode: RealNode, request: pytest.FixtureRequest) -> Iterator[Scene]:
    """Provide the test's resources on the shared node, which must be unchanged afterwards."""
    with Scene(realnode, request.node.name) as scene:
        yield scene

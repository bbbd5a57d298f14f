import contextlib

import pytest

from tests.kube.changes.node import kube_node


@pytest.fixture
def make_node(apiserver, kube):
    """Provide a factory for a node with one of the rig's networks. Its daemon has not been started."""
    with contextlib.ExitStack() as stack:
        yield lambda network="routed": stack.enter_context(kube_node(apiserver, kube, network))

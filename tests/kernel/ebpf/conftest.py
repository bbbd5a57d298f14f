import pytest

from testbed.bpf.programs import compiled
from testbed.pod_networks.cilium import SOURCE


@pytest.fixture(scope="session")
def cilium_object(tmp_path_factory):
    return compiled(SOURCE, tmp_path_factory.mktemp("bpf"))

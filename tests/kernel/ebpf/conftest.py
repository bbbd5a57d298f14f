import pytest

from tests.kernel.ebpf.cilium import SOURCE
from tests.kernel.ebpf_path.programs import compiled


@pytest.fixture(scope="session")
def cilium_object(tmp_path_factory):
    return compiled(SOURCE, tmp_path_factory.mktemp("bpf"))

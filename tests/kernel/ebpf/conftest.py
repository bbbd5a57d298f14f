from pathlib import Path

import pytest

from tests.kernel.ebpf_path.programs import compiled


@pytest.fixture(scope="session")
def cilium_object(tmp_path_factory):
    return compiled(Path(__file__).with_name("cilium.bpf.c"), tmp_path_factory.mktemp("bpf"))

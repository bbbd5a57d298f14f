"""The backend contract suite, run against the ebpf backend on a real kernel."""

from __future__ import annotations

import pytest

from netqos.testing.contract import BackendContract
from netqos.testing.strategies import desired_states
from tests.kernel.ebpf.host import UPLINK, Host, at_uplink

pytestmark = pytest.mark.kernel("veth", "bpf")


class TestEbpfBackend(BackendContract):
    first = at_uplink(BackendContract.first)
    second = at_uplink(BackendContract.second)
    max_examples = 8

    def make(self):
        return Host()

    def desired_states(self):
        return desired_states(UPLINK)

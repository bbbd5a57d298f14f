"""The backend contract suite, run against the tc backend on a real kernel."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis.strategies import SearchStrategy

from netqos.model.desired import DesiredState
from netqos.testing.contract import BackendContract
from netqos.testing.harness import Harness
from netqos.testing.strategies import desired_states
from testbed.namespaces.tc_host import UPLINK, UplinkHost

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket")


def at_uplink(state: DesiredState) -> DesiredState:
    return replace(state, uplinks=tuple(replace(uplink, index=UPLINK.index) for uplink in state.uplinks))


class TestTcBackend(BackendContract):
    first = at_uplink(BackendContract.first)
    second = at_uplink(BackendContract.second)
    max_examples = 15

    def make(self) -> Harness:
        return UplinkHost()

    def desired_states(self) -> SearchStrategy[DesiredState]:
        return desired_states(UPLINK)

    @pytest.mark.kernel("nft-dscp")
    def test_any_states_in_any_order_converge(self) -> None:
        super().test_any_states_in_any_order_converge()

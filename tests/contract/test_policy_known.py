"""The terway backend while a source is missing: the limits follow a known policy and wait for an unknown one."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from netqos.testing import states
from netqos.testing.harness import converge
from netqos.testing.states import M
from netqos_terway import create
from testbed.terway import reader
from tests.contract.terwayhost import TerwayHost


@pytest.fixture
def host() -> Iterator[TerwayHost]:
    harness = TerwayHost()
    yield harness
    harness.close()


@pytest.mark.parametrize("is_policy_known", [True, False])
async def test_a_new_total_is_written_or_reported(host: TerwayHost, is_policy_known: bool) -> None:
    backend = create(host.context())
    await converge(backend, states.node())
    early = states.node((states.pod("dev/new"),), tx=states.direction(400 * M), complete=False)
    early = replace(early, is_policy_known=is_policy_known)
    await converge(backend, early)
    deferred = backend.plan(early, await backend.observe()).deferred
    await backend.close()
    assert (b"hw_tx_bps_max 50000000\n" in host.global_file.read_bytes()) is is_policy_known
    assert len(reader.read_pods(host.pod_file.read_bytes())) == 4
    assert f"file {host.pod_file}" in {operation.subject for operation in deferred}
    assert {direction for operation in deferred for direction in operation.concerns} == (
        set() if is_policy_known else {"tx", "rx"}
    )

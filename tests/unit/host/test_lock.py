from __future__ import annotations

import os
import socket
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from netqos.errors import Fatal
from netqos.host.lock import BACKLOG, InstanceLock


@pytest.fixture
def name() -> str:
    return f"\0netqos-test-{uuid.uuid4()}"


@pytest.fixture
def claim(name: str) -> Iterator[InstanceLock]:
    claim = InstanceLock(name)
    yield claim
    claim.close()


def test_a_second_lock_fails_and_names_the_holder(name: str, claim: InstanceLock) -> None:
    with pytest.raises(Fatal, match=f"process {os.getpid()}"):
        InstanceLock(name)
    assert claim.findings == ()


def test_the_holder_is_named_after_many_checks(name: str, claim: InstanceLock) -> None:
    for _ in range(3 * BACKLOG):
        with pytest.raises(Fatal, match=f"process {os.getpid()}"):
            InstanceLock(name)
        claim.answer()


def test_a_full_backlog_does_not_block_startup(name: str) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as squatter, ExitStack() as waiting:
        squatter.bind(name)
        squatter.listen(0)
        for _ in range(4):
            client = waiting.enter_context(
                socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
            )
            client.connect_ex(name)
        assert [finding.code for finding in InstanceLock(name).findings] == ["claim-taken"]


def test_the_lock_ends_with_its_process(name: str) -> None:
    code = (
        f"import os; from netqos.host.lock import *; lock = InstanceLock({name!r}); os.kill(os.getpid(), 9)"
    )
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == -9
    InstanceLock(name).close()


def test_a_released_lock_can_be_taken_again(name: str) -> None:
    InstanceLock(name).close()
    InstanceLock(name).close()


def test_an_unprivileged_holder_does_not_block_startup(
    name: str, claim: InstanceLock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("netqos.host.lock._holder", lambda _name: (4711, os.geteuid() + 1))
    assert [finding.code for finding in InstanceLock(name).findings] == ["claim-taken"]

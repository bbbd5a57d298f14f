"""Status and the plan of a real daemon report repairs in backoff and failed writes."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, document, running
from netqos.rig.node import Rig
from testbed.waiting import wait_until

pytestmark = pytest.mark.kernel("htb", "nft")

NONE = {"deferred": 0, "backoff": 0, "failed": 0}


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig(pods=("web",)) as rig:
        yield rig


@pytest.fixture
def daemon(rig: Rig) -> Iterator[Daemon]:
    with running(rig, document(rig, {"web": Level.L2})) as daemon:
        yield daemon


def backend(daemon: Daemon, name: str) -> dict:
    return daemon.client.get("/v1/status")["backends"][name]


def plan_codes(daemon: Daemon, name: str) -> set[str]:
    (plan,) = [
        backend_plan
        for backend_plan in daemon.client.get("/v1/plan")["plans"]
        if backend_plan["backend"] == name
    ]
    assert plan["operations"]
    return {finding["code"] for finding in plan["findings"]}


def test_a_repair_in_backoff_is_pending(rig: Rig, daemon: Daemon) -> None:
    assert backend(daemon, "tc")["pending"] == NONE
    change = "tc class change dev up0 parent 4e51:1 classid 4e51:12 htb rate 9mbit ceil 9mbit"

    def is_in_backoff() -> bool:
        rig.node.run(change.split())
        return backend(daemon, "tc")["pending"] == {**NONE, "backoff": 1}

    wait_until(is_in_backoff)
    assert "repair-backoff" in plan_codes(daemon, "tc")
    assert daemon.client.get("/v1/status")["directions"]["tx"]["enforced_by"] == []
    wait_until(lambda: backend(daemon, "tc")["pending"] == NONE)


def test_a_failed_write_is_pending(daemon: Daemon) -> None:
    path = daemon.paths.net / "node"
    daemon.stop()
    path.unlink()
    path.mkdir()
    daemon.start()
    assert backend(daemon, "files")["pending"] == {**NONE, "failed": 1}
    assert "not-applied" in plan_codes(daemon, "files")
    path.rmdir()
    wait_until(lambda: backend(daemon, "files")["pending"] == NONE)

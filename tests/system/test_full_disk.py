"""The real daemon with its state folder on a small tmpfs that is full."""

from __future__ import annotations

import contextlib
import json
import subprocess
from collections.abc import Iterator

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, document, netqosctl
from netqos.rig.node import Rig
from testbed.waiting import wait_until

pytestmark = pytest.mark.kernel("htb", "nft")


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig(pods=("web",)) as rig:
        rig.node.run(["tc", "qdisc", "add", "dev", rig.uplink, "root", "handle", "9:", "pfifo_fast"])
        yield rig


@pytest.fixture
def daemon(rig: Rig) -> Iterator[Daemon]:
    daemon = Daemon(rig, document(rig, {"web": Level.L1}))
    daemon.paths.state.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256k", "tmpfs", daemon.paths.state], check=True)
    try:
        yield daemon
    finally:
        subprocess.run(["umount", "--lazy", daemon.paths.state], check=True)


def fill(daemon: Daemon) -> None:
    with pytest.raises(OSError, match="No space left"):
        (daemon.paths.state / "filler").write_bytes(bytes(1 << 20))


def make_room(daemon: Daemon) -> None:
    (daemon.paths.state / "filler").unlink()
    wait_until(lambda: not errors(daemon))


def errors(daemon: Daemon) -> set[tuple[str, str]]:
    status = daemon.client.get("/v1/status")
    findings = [*status["findings"], *status["backends"]["tc"]["findings"]]
    prefix = f"{daemon.paths.state}/"
    return {
        (finding["code"], finding["subject"].removeprefix(prefix))
        for finding in findings
        if finding["severity"] == "error"
    }


def ctl(daemon: Daemon, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(netqosctl(daemon, words), capture_output=True, text=True, check=False, timeout=60)


def root_qdisc(rig: Rig) -> list[str]:
    return rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink, "root"]).stdout.split()[1:3]


def overrides(daemon: Daemon) -> list[int]:
    return [override["egress_bps"] for override in daemon.client.get("/v1/overrides")["overrides"]]


@contextlib.contextmanager
def started(daemon: Daemon) -> Iterator[None]:
    """Run the daemon and end it with SIGKILL, so that nothing is written at exit."""
    daemon.start()
    try:
        yield
    finally:
        daemon.kill()


def test_an_unsaved_deletion_is_reported_and_saved_later(daemon: Daemon) -> None:
    with started(daemon):
        assert daemon.client.put("/v1/overrides?pod=web", {"egress": "7M", "ttl": "1h"})["survives_restart"]
        fill(daemon)
        done = ctl(daemon, "limits", "--delete", "web", "--json")
        assert (done.returncode, json.loads(done.stdout)["saved"]) == (1, False)
        assert "not saved" in done.stderr
        assert overrides(daemon) == []
        assert ("state-not-kept", "overrides.json") in errors(daemon)
        make_room(daemon)
    with started(daemon):
        assert overrides(daemon) == []


def test_an_unsaved_override_that_was_deleted_is_never_written(daemon: Daemon) -> None:
    with started(daemon):
        daemon.client.put("/v1/overrides?pod=web", {"egress": "7M", "ttl": "1h"})
        assert ctl(daemon, "limits", "--delete", "web").returncode == 0
        fill(daemon)
        answer = daemon.client.put("/v1/overrides?pod=web", {"egress": "8M", "ttl": "1h"})
        assert not answer["survives_restart"]
        assert ctl(daemon, "limits", "--delete", "web").returncode == 0
        make_room(daemon)
    with started(daemon):
        assert overrides(daemon) == []


def test_a_start_on_a_full_disk_reports_the_root_qdisc_and_saves_everything_later(
    rig: Rig, daemon: Daemon
) -> None:
    documents = {"configuration", "configuration-owner", "backends-used", "last-good", "mode", "overrides"}
    documents |= {"first-choice", "backends/tc/root-up0", "backends/tc/rules"}
    fill(daemon)
    with started(daemon):
        daemon.client.put("/v1/overrides?pod=web", {"egress": "7M", "ttl": "1h"})
        expected = {("state-not-kept", f"{name}.json") for name in documents}
        wait_until(lambda: errors(daemon) == {*expected, ("root-qdisc-not-saved", "root qdisc of up0")})
        assert root_qdisc(rig) == ["htb", "4e51:"]
        assert daemon.client.get("/v1/status")["directions"]["tx"]["enforced_by"] == ["tc"]
        make_room(daemon)
    assert [name for name in documents if not (daemon.paths.state / f"{name}.json").exists()] == []
    daemon.configure(document(rig, {"web": Level.L1}, onExit="restore"))
    with started(daemon):
        assert overrides(daemon) == [7_000_000]
        daemon.stop(timeout_s=60)
    assert root_qdisc(rig) == ["pfifo_fast", "9:"]


def test_an_unsaved_root_qdisc_is_restored_from_memory(rig: Rig, daemon: Daemon) -> None:
    fill(daemon)
    daemon.configure(document(rig, {"web": Level.L1}, onExit="restore"))
    with started(daemon):
        daemon.stop(timeout_s=60)
    assert root_qdisc(rig) == ["pfifo_fast", "9:"]


def test_a_single_pass_on_a_full_disk_fails(rig: Rig, daemon: Daemon) -> None:
    fill(daemon)
    process = rig.node.popen([*daemon.command, "--once"], stdout=subprocess.PIPE, own_sysfs=True)
    printed = process.communicate(timeout=60)[0].decode()
    assert process.returncode == 1
    assert "error: root qdisc of up0" in printed
    assert "last-good.json" in printed

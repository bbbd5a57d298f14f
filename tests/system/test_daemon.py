"""Run netqosd in a namespace node, and observe it through the kernel, its files and its socket."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from netqos.errors import Rejected
from netqos.model.levels import Level
from netqos.rig import daemon as daemons
from netqos.rig.daemon import Daemon, DaemonFailed, replace_text
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, UdpFlood
from testbed.namespaces.ruleset import without_flows
from testbed.waiting import eventually, wait_until

pytestmark = pytest.mark.kernel("htb", "nft")

M = 1_000_000


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig(pods=("web", "batch")) as rig:
        yield rig


def document(rig: Rig, **more: Any) -> dict[str, Any]:
    return daemons.document(rig, {"web": Level.L0, "batch": Level.L2}, **more)


@pytest.fixture
def daemon(rig: Rig) -> Iterator[Daemon]:
    with daemons.running(rig, document(rig)) as daemon:
        yield daemon


@pytest.fixture
def daemon_on_tmpfs(rig: Rig) -> Iterator[Daemon]:
    """Run a daemon whose saves never wait for a busy disk."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        daemon = Daemon(rig, document(rig), folder=Path(folder))
        daemon.start()
        yield daemon
        daemon.stop()


IFB = "netqos-ifb"


def classes(rig: Rig, *devices: str) -> str:
    """List the classes without leaf qdisc handles and without L0, whose ceiling the loop adjusts."""
    lines = [
        line
        for device in devices or (rig.uplink, IFB)
        for line in rig.node.run(["tc", "class", "show", "dev", device], check=False).stdout.splitlines()
        if not line.startswith(("class htb 4e51:10 ", "class htb 4e52:10 ", "class tbf ", "class fq_codel "))
    ]
    return "\n".join(sorted(re.sub(r"leaf \S+ ", "", line) for line in lines))


def table(rig: Rig) -> str:
    return without_flows(rig.node.run(["nft", "list", "table", "inet", "netqos"]).stdout)


def files(daemon: Daemon) -> dict[str, tuple[int, int]]:
    """Return the inode and mtime of every file that the daemon writes."""
    wait_until((daemon.paths.state / "last-good.json").exists)  # saved after the daemon has become ready
    paths = [*daemon.paths.net.iterdir(), *daemon.paths.state.rglob("*.json")]
    return {str(path): (path.stat().st_ino, path.stat().st_mtime_ns) for path in paths}


def netqosd(rig: Rig, *arguments: str) -> subprocess.CompletedProcess[str]:
    process = rig.node.popen(
        [*Daemon(rig, document(rig)).command, *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        own_sysfs=True,
    )
    stdout, stderr = process.communicate(timeout=30)
    return subprocess.CompletedProcess(arguments, process.returncode, stdout.decode(), stderr.decode())


@pytest.mark.real_start
def test_the_node_is_shaped_and_the_files_are_written(rig: Rig, daemon: Daemon) -> None:
    status = daemon.client.get("/v1/status")
    tx, rx = status["directions"]["tx"], status["directions"]["rx"]
    assert (status["ready"], status["enabled"], status["node"]) == (True, True, "rig")
    assert (tx["total_bps"], tx["total_source"], tx["devices"]) == (200 * M, "file", ["up0"])
    assert [tx["levels"][name]["guarantee_bps"] for name in ("L0", "L1", "L2")] == [80 * M, 60 * M, 60 * M]
    assert [tx["levels"][name]["pods"] for name in ("L0", "L1", "L2")] == [1, 0, 1]
    assert tx["levels"]["L0"]["enforced"] is True
    assert (rx["total_bps"], rx["room_bps"], rx["enforced_by"]) == (150 * M, 150 * M, ["tc"])
    assert [rx["levels"][name]["guarantee_bps"] for name in ("L0", "L1", "L2")] == [60 * M, 45 * M, 45 * M]
    assert rx["levels"]["L0"]["enforced"] is True
    node = json.loads((daemon.paths.net / "node").read_text())
    assert (node["hw_tx_bps_max"], node["hw_rx_bps_max"]) == (25 * M, 150 * M // 8)
    pods = json.loads((daemon.paths.net / "pods").read_text())
    assert pods["workload:web"]["priority"] == 0
    assert "rate 200Mbit ceil 200Mbit" in classes(rig, rig.uplink)
    assert "rate 150Mbit ceil 150Mbit" in classes(rig, IFB)


def test_host_ingress_traffic_is_reserved_across_a_restart(rig: Rig, daemon: Daemon) -> None:
    def room_bps() -> int:
        return int(daemon.client.get("/v1/status")["directions"]["rx"]["room_bps"])

    assert "class htb 4e52:1 root rate 150Mbit ceil 150Mbit" in classes(rig, IFB)
    flood = UdpFlood(rig.wire, (rig.node.address, 9), Datagrams(rate_bps=60 * M, segments=1))
    flood.start()
    assert eventually(lambda: 70 * M < room_bps() < 110 * M)
    daemon.stop()
    ((rate, prefix),) = re.findall(r"4e52:1 root rate (\d+)([KM])bit", classes(rig, IFB))
    before_bps = int(rate) * {"K": 1000, "M": M}[prefix]
    assert daemon.start()["backends"]["tc"]["applied_age_s"] is None, "the start changed a kernel object"
    # Only the first decision precedes the first measurement. Later ones follow the flood, which varies.
    history = daemon.client.wait_until("/v1/history?direction=rx", lambda response: response["decisions"])
    assert history["decisions"][0]["room_bps"] == pytest.approx(before_bps, abs=1000)
    assert eventually(lambda: 70 * M < room_bps() < 110 * M)
    flood.stop()
    assert daemon.client.get("/v1/status")["directions"]["tx"]["room_bps"] == 200 * M


def test_total_raised_during_host_traffic_applies_once_the_traffic_stops(rig: Rig, daemon: Daemon) -> None:
    """Guarantees and the ceilings of L1 and L2 are absolute here, so only classes that the loop adjusts change."""
    own = {f"{side}{bound}": bps for side in ("tx", "rx") for bound, bps in (("Min", "20M"), ("Max", "90M"))}
    policy = {"enable": True, "levels": {"l1": own, "l2": own}}
    daemon.configure(document(rig, policy=policy))
    assert eventually(lambda: "rate 20Mbit ceil 90Mbit" in classes(rig, IFB))
    flood = UdpFlood(rig.wire, (rig.node.address, 9), Datagrams(rate_bps=60 * M, segments=1))
    flood.start()
    assert eventually(lambda: "4e52:1 root rate 150Mbit" not in classes(rig, IFB))
    daemon.configure(document(rig, policy=policy, node={"bandwidth": {"tx": "200M", "rx": "300M"}}))
    assert eventually(lambda: daemon.client.get("/v1/status")["directions"]["rx"]["total_bps"] == 300 * M)
    flood.stop()
    assert eventually(lambda: "class htb 4e52:1 root rate 300Mbit ceil 300Mbit" in classes(rig, IFB))


@pytest.mark.real_start
def test_shaping_survives_a_stop_and_a_kill_and_the_next_start_writes_nothing(
    rig: Rig, daemon: Daemon
) -> None:
    before = (classes(rig), table(rig), files(daemon))
    daemon.signal(signal.SIGHUP)
    assert daemon.client.get("/v1/status")["ready"] is True
    assert daemon.stop() == 0
    assert not daemon.paths.socket.exists()
    assert (classes(rig), table(rig)) == before[:2]
    assert daemon.start()["backends"]["tc"]["state"] == "ok"
    assert (classes(rig), table(rig), files(daemon)) == before
    daemon.kill()
    assert (classes(rig), table(rig)) == before[:2]
    daemon.start()
    assert (classes(rig), table(rig)) == before[:2]


def test_a_second_daemon_refuses_to_start_whatever_its_paths(
    rig: Rig, daemon: Daemon, tmp_path: Path
) -> None:
    before = (classes(rig), table(rig), files(daemon))
    refused = netqosd(rig)
    assert refused.returncode == 1
    assert f"process {daemon.pid}" in refused.stderr
    assert "Traceback" not in refused.stderr
    with pytest.raises(DaemonFailed, match=f"process {daemon.pid}"):
        Daemon(rig, document(rig), folder=tmp_path).start()
    assert (classes(rig), table(rig), files(daemon)) == before
    assert daemon.client.get("/v1/status")["ready"] is True


def test_override_is_applied_before_the_response_and_survives_a_restart(rig: Rig, daemon: Daemon) -> None:
    limits = {"egress": "7M", "ingress": "9M", "ttl": "10m", "reason": "test"}
    daemon.client.put("/v1/overrides/workload:web", limits)

    def applied() -> tuple[bool, ...]:
        return tuple(
            f"ceil {limit}bit" in classes(rig, device)
            for device in (rig.uplink, IFB)
            for limit in ("7M", "9M")
        )

    assert applied() == (True, False, False, True)
    daemon.kill()
    daemon.start()
    assert applied() == (True, False, False, True)
    assert [override["uid"] for override in daemon.client.get("/v1/overrides")["overrides"]] == [
        "workload:web"
    ]
    daemon.client.request("DELETE", "/v1/overrides/workload:web")
    assert applied() == (False,) * 4


def test_override_expires(rig: Rig, daemon_on_tmpfs: Daemon) -> None:
    daemon_on_tmpfs.client.put("/v1/overrides/workload:web", {"egress": "7M", "ttl": "3s"})
    assert "ceil 7Mbit" in classes(rig)
    assert eventually(lambda: "ceil 7Mbit" not in classes(rig))


def test_invalid_override_changes_nothing(rig: Rig, daemon: Daemon) -> None:
    before = classes(rig)
    for body in (
        {"egress": "10Mbps", "ttl": "10m"},
        {"egress": "-1", "ttl": "10m"},
        {"ttl": "10m"},
        {"egress": "10M"},
        {"egress": "10M", "ttl": "25h"},
        {"egress": "10M", "ttl": "10m", "color": "red"},
        {"level": "l7", "ttl": "10m"},
    ):
        with pytest.raises(Rejected, match="status 4"):
            daemon.client.put("/v1/overrides/workload:web", body)
        assert (classes(rig), daemon.client.get("/v1/overrides")["overrides"]) == (before, []), body


def test_an_edited_file_takes_effect_and_a_broken_one_changes_nothing(rig: Rig, daemon: Daemon) -> None:
    daemon.configure(document(rig, node={"bandwidth": {"tx": "100M", "rx": "80M"}}))
    assert eventually(lambda: "rate 100Mbit ceil 100Mbit" in classes(rig, rig.uplink))
    assert eventually(lambda: "rate 80Mbit ceil 80Mbit" in classes(rig, IFB))
    before = classes(rig)
    replace_text(daemon.paths.config, "node: {bandwidth: {tx: [")
    assert eventually(
        lambda: any(
            finding["code"] == "configuration-invalid"
            for finding in daemon.client.get("/v1/status")["findings"]
        )
    )
    assert classes(rig) == before
    assert daemon.client.get("/v1/status")["sources"]["file"]["state"] == "stale"


@pytest.mark.parametrize(
    "mistake", [{"backends": ["tc", "zap"]}, {"backendOptions": {"tc": {"zap": 1}}}, {"backends": ["ct"]}]
)
def test_invalid_backend_settings_keep_the_running_backends(
    rig: Rig, daemon: Daemon, mistake: dict[str, Any]
) -> None:
    before = classes(rig)
    daemon.configure(document(rig, **mistake))
    assert eventually(lambda: "configuration-invalid" in {finding["code"] for finding in _findings(daemon)})
    rig.node.run(["tc", "qdisc", "del", "dev", "up0", "root"])
    assert eventually(lambda: classes(rig) == before)
    daemon.configure(document(rig))
    assert eventually(lambda: _findings(daemon, severity="error") == [])


def test_invalid_file_at_startup_falls_back_to_the_last_good_configuration(rig: Rig, daemon: Daemon) -> None:
    before = classes(rig)
    daemon.kill()
    good = daemon.paths.config.read_text()
    daemon.paths.config.write_text(good.replace('"enable": true', '"enable": perhaps'))
    daemon.start()
    assert classes(rig) == before
    codes = {finding["code"] for finding in daemon.client.get("/v1/status")["findings"]}
    assert {"configuration-invalid", "configuration-remembered"} <= codes


def test_configuration_applied_just_before_a_kill_is_persisted(rig: Rig, daemon_on_tmpfs: Daemon) -> None:
    """The daemon applies a configuration unsaved if the disk takes more than a second."""
    daemon = daemon_on_tmpfs
    daemon.configure(document(rig, policy={"enable": False}))
    assert eventually(lambda: classes(rig) == "")
    daemon.kill()
    good = daemon.paths.config.read_text()
    daemon.paths.config.write_text(good.replace('"enable": false', '"enable": perhaps'))
    daemon.start()
    assert classes(rig) == ""


@pytest.mark.real_start
def test_invalid_file_without_saved_state_exits_5_and_changes_nothing(rig: Rig, tmp_path: Path) -> None:
    daemon = Daemon(rig, document(rig), folder=tmp_path)
    daemon.paths.config.write_text("workloads: 7\nnods: {}\n")
    with pytest.raises(DaemonFailed, match=r"with 5\b"):
        daemon.start()
    assert "Traceback" not in daemon.log_end(100)
    assert "nods" in daemon.log_end(100)
    assert "4e51" not in rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout


def test_disabling_removes_all_managed_objects(rig: Rig, daemon: Daemon) -> None:
    daemon.configure(document(rig, policy={"enable": False}))
    assert eventually(lambda: classes(rig) == "")
    assert eventually(lambda: list(daemon.paths.net.iterdir()) == [])
    assert "netqos" not in rig.node.run(["nft", "list", "tables"]).stdout


@pytest.mark.serial
def test_deleted_kernel_objects_are_repaired(rig: Rig, daemon: Daemon) -> None:
    before = (classes(rig), table(rig))
    for repairs, harm in enumerate(("tc qdisc del dev up0 root", "nft flush ruleset"), 1):
        rig.node.run(harm.split())
        assert eventually(
            lambda repairs=repairs: daemon.client.get("/v1/status")["backends"]["tc"]["repairs"] == repairs
        )
        assert (classes(rig), table(rig)) == before


@pytest.mark.real_start
def test_restore_on_exit_restores_the_original_state(rig: Rig) -> None:
    before = rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout
    daemon = Daemon(rig, document(rig, onExit="restore"))
    daemon.start()
    assert "4e51" in rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout
    assert daemon.stop() == 0
    assert rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout == before
    assert rig.node.run(["nft", "list", "tables"]).stdout == ""
    assert list(daemon.paths.net.iterdir()) == []


def test_shaping_resumes_when_a_missing_uplink_returns(rig: Rig, daemon: Daemon) -> None:
    before = classes(rig)
    rig.node.run(["ip", "link", "set", "up0", "down"])
    assert eventually(lambda: "uplink-down" in {finding["code"] for finding in _findings(daemon)})
    rig.node.run(["ip", "link", "set", "up0", "name", "gone0"])
    assert eventually(lambda: "uplink-missing" in {finding["code"] for finding in _findings(daemon)})
    rig.node.run(["ip", "link", "set", "gone0", "name", "up0"])
    rig.node.run(["ip", "link", "set", "up0", "up"])
    assert eventually(lambda: classes(rig) == before and not _findings(daemon, severity="error"))


def _findings(daemon: Daemon, severity: str = "") -> list[dict[str, str]]:
    findings: list[dict[str, str]] = daemon.client.get("/v1/status")["findings"]
    return [finding for finding in findings if not severity or finding["severity"] == severity]


def test_dry_run_prints_the_plan_and_changes_nothing(rig: Rig) -> None:
    result = netqosd(rig, "--dry-run")
    assert result.returncode == 0
    assert "tc: create" in result.stdout
    assert "files: create" in result.stdout
    assert "4e51" not in rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout


@pytest.mark.real_start
def test_once_applies_the_plan_and_exits(rig: Rig) -> None:
    done = netqosd(rig, "--once")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.startswith("tc: "), "stdout has the result and no log lines"
    assert "rate 200Mbit ceil 200Mbit" in classes(rig)
    assert "nothing to change" in netqosd(rig, "--dry-run").stdout

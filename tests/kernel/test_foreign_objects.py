"""The daemon, --once, cleanup and restore on exit leave foreign kernel objects untouched."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import DEADLINE_S, Daemon, workload
from netqos.rig.node import Rig
from testbed.namespaces import foreign
from testbed.waiting import eventually

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "clsact", "cls-bpf", "tbf", "ifb")


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig(pods=("web", "batch")) as rig:
        foreign.limit_as_cni(rig, "batch", tx="7mbit", rx="9mbit")
        with foreign.everything(rig, "web"):
            yield rig


def document(rig: Rig, **more: Any) -> dict[str, Any]:
    return {
        "node": {"bandwidth": {"tx": "200M", "rx": "150M"}},
        "policy": {"enable": True},
        "workloads": [workload(rig, "web", Level.L0, limits={"egress": "30M", "ingress": "20M"})],
        **more,
    }


def run(rig: Rig, module: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", f"netqos.cli.{module}", *arguments]
    return rig.node.run(command, check=False, timeout_s=DEADLINE_S)


def lost(rig: Rig, before: frozenset[str]) -> frozenset[str]:
    return before - foreign.seen(rig)


def test_foreign_objects_survive_start_change_kill_stop_and_cleanup(rig: Rig) -> None:
    before = foreign.seen(rig)
    daemon = Daemon(rig, document(rig))
    daemon.start()
    assert "htb 4e51:" in str(foreign.seen(rig))
    reported = {finding["code"] for finding in daemon.client.get("/v1/status")["findings"]}
    assert {"limited-by-cni", "program-may-bypass", "xdp-may-bypass"} & reported == {"limited-by-cni"}
    assert lost(rig, before) == {f"qdisc noqueue 0: dev {rig.uplink} root"}
    doctor = json.loads(run(rig, "ctl", "doctor", "--json", "--config", str(daemon.paths.config)).stdout)
    texts = " ".join(check["text"] for check in doctor["checks"] if check["name"] == "neighbours")
    assert all(words in texts for words in ("a CNI limits", "XDP program", "eBPF program"))
    batch = workload(rig, "batch", Level.L2, limits={"egress": "5M", "ingress": "6M"})
    daemon.configure(document(rig, workloads=[batch], node={"bandwidth": {"tx": "100M", "rx": "90M"}}))
    daemon.kill()
    daemon.start()
    # The links of the window programs come a moment later, and end with the daemon.
    running = {line for line in foreign.seen(rig) if " tcx " not in line or line in before}
    assert before - running == {f"qdisc noqueue 0: dev {rig.uplink} root"}
    daemon.stop()
    assert foreign.seen(rig) == running
    done = run(rig, "ctl", "cleanup", "--config", str(daemon.paths.config))
    assert (done.returncode, foreign.seen(rig)) == (0, before), done.stderr


def test_foreign_objects_survive_once_and_restore_on_exit(rig: Rig) -> None:
    before = foreign.seen(rig)
    daemon = Daemon(rig, document(rig, onExit="restore"))
    done = run(rig, "daemon", "--once", "--config", str(daemon.paths.config))
    assert done.returncode == 0, done.stdout + done.stderr
    assert lost(rig, before) == {f"qdisc noqueue 0: dev {rig.uplink} root"}
    daemon.start()
    daemon.stop()
    assert foreign.seen(rig) == before


def test_foreign_objects_survive_disabling_and_a_removed_uplink(rig: Rig) -> None:
    rig.node.run(["ip", *["link", "add", "spare0", "type", "veth", "peer", "name", "spare1"]])
    rig.node.run(["ip", *["link", "set", "spare0", "up"]])
    totals = {"bandwidth": {"tx": "100M", "rx": "90M"}}
    both = [{"name": name, **totals} for name in ("spare0", rig.uplink)]
    before = foreign.seen(rig)
    daemon = Daemon(rig, document(rig, node={"uplinks": both}))
    daemon.start()
    assert lost(rig, before) == {f"qdisc noqueue 0: dev {name} root" for name in ("spare0", rig.uplink)}
    daemon.configure(document(rig, node={"uplinks": both[:1]}))
    assert eventually(lambda: lost(rig, before) == {"qdisc noqueue 0: dev spare0 root"})
    daemon.configure(document(rig, policy={"enable": False}, workloads=[]))
    assert eventually(lambda: foreign.seen(rig) == before)
    daemon.stop()


def test_switching_backends_removes_only_managed_objects(rig: Rig) -> None:
    net_cls = rig.folder / "cgroup" / "net_cls"
    net_cls.mkdir(parents=True)
    (net_cls / "net_cls.classid").write_text("0\n")
    more = {
        "backendOptions": {"terway": {"folder": str(rig.folder / "qos")}},
        "paths": {"cgroup": str(rig.folder / "cgroup")},
    }
    before = foreign.seen(rig)
    daemon = Daemon(rig, document(rig, **more))
    daemon.start()
    assert lost(rig, before)
    daemon.configure(document(rig, backends=["terway"], **more))
    assert eventually(lambda: not lost(rig, before))
    assert eventually(lambda: all("table inet netqos_meter" in line for line in foreign.seen(rig) - before))
    daemon.stop()

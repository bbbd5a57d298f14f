"""netqos deployed from its image and manifests: privileges, probes, and packet loss during updates."""

from __future__ import annotations

import base64
import json
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from netqos import __version__
from netqos.model.levels import Direction
from testbed.manifests import kustomize
from testbed.node.cluster import NAMESPACE, Cluster
from testbed.node.load import Load
from testbed.node.pods import Pods
from testbed.node.real_node import wait_until
from tests.losses import assert_no_loss
from tests.node.agent_state import BPF, NET_ADMIN, PERFMON, managed_objects, status_of

ACCOUNT = "/run/secrets/kubernetes.io/serviceaccount"
LEVELS = {"quiet": "L1", "bulk": "L2"}

KUBELET_MOUNTS = ("/etc/hosts", "/dev/termination-log")
PSEUDO_FILESYSTEMS = {"proc", "sysfs", "tmpfs", "devpts", "mqueue", "cgroup", "cgroup2"}
"""With cgroup v1, each hierarchy is a separate mount that stays writable below a read-only /sys/fs/cgroup."""


def test_container_has_only_its_declared_capabilities(deployed: Cluster) -> None:
    status = status_of(deployed.pid())
    sets = {int(status[name], 16) for name in ("CapEff", "CapPrm", "CapBnd")}
    assert sets == {NET_ADMIN | BPF | PERFMON}
    assert (status["NoNewPrivs"], status["Seccomp"]) == ("1", "2")


def test_container_can_write_only_to_its_own_folders(deployed: Cluster) -> None:
    lines = Path(f"/proc/{deployed.pid()}/mountinfo").read_text(encoding="utf-8").splitlines()
    mounts = {words[4]: (words[5].split(",")[0], rest.split()[0]) for words, rest in map(split_mount, lines)}
    assert (mounts["/"][0], mounts["/sys/fs/cgroup"][0]) == ("ro", "ro")
    writable = {
        place for place, (mode, kind) in mounts.items() if mode == "rw" and kind not in PSEUDO_FILESYSTEMS
    }
    folders = {"/run/bpffs", "/run/koordinator/net", "/run/netqos", "/var/lib/netqos", "/var/lib/terway/qos"}
    assert writable == {*folders, *KUBELET_MOUNTS}


def split_mount(line: str) -> tuple[list[str], str]:
    words, _, rest = line.partition(" - ")
    return words.split(), rest


def test_daemon_authenticates_with_an_expiring_service_account_token(deployed: Cluster) -> None:
    token = Path(f"/proc/{deployed.pid()}/root{ACCOUNT}/token").read_text(encoding="ascii")
    claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    assert claims["sub"] == f"system:serviceaccount:{NAMESPACE}:netqos"
    assert claims["kubernetes.io"]["pod"]["name"] == deployed.pod()["metadata"]["name"]
    assert claims["exp"] > claims["iat"]
    sources = deployed.client.get("/v1/status")["sources"]
    assert {sources[name]["state"] for name in ("pods", "nodeslo", "node")} == {"fresh"}


def test_probes_pass_and_metrics_are_served_on_the_node_address(deployed: Cluster) -> None:
    # After a kubelet's restart, a container is not ready until its next probe.
    wait_until(lambda: deployed.pod()["status"]["containerStatuses"][0]["ready"], "the probes pass", 30)
    (status,) = deployed.pod()["status"]["containerStatuses"]
    assert (status["ready"], status["started"], status["restartCount"]) == (True, True, 0)
    ask = ["busybox", "wget", "-q", "-O", "-", f"http://{deployed.node.node.address}:9469/metrics"]
    assert "netqos_source_state" in deployed.node.machine.run(ask).stdout
    assert "403" in deployed.node.wire.run(ask, check=False).stderr


def test_daemon_pod_is_in_l0(deployed: Cluster) -> None:
    meta = deployed.pod()["metadata"]
    assert deployed.ask("explain", f"{meta['namespace']}/{meta['name']}")["pod"]["level"] == "L0"


def test_limit_can_be_set_from_inside_the_container(deployed: Cluster, pods: Pods) -> None:
    quiet = pods["quiet"].full_name
    deployed.ctl("limit", quiet, "--egress", "10M", "--for", "10m", "--reason", "test")
    explained = deployed.ask("explain", quiet)
    assert explained["pod"]["limits"]["egress"]["bps"] == 10_000_000
    deployed.ctl("limits", "--delete", quiet)


def roll_out(deployed: Cluster, image: str) -> None:
    old = deployed.container()
    deployed.kubectl("set", "image", "daemonset/netqos", f"netqosd={image}")
    deployed.wait_rolled_out()
    time.sleep(1)  # for the first passes of the new daemon
    assert deployed.container() != old


def test_update_from_the_previous_image_loses_no_packets_and_keeps_every_class(
    deployed: Cluster, pods: Pods, previous_archive: Path
) -> None:
    deployed.node.containerd.import_image(previous_archive)
    before = deployed.classes()
    roll_out(deployed, "netqos:previous")
    with assert_no_loss(pods["quiet"].inside, pods.wire):
        roll_out(deployed, f"netqos:{__version__}")
    assert deployed.classes() == before
    assert {
        pod["name"]: pod["level"] for pod in deployed.ask("pods")["pods"] if pod["name"] in LEVELS
    } == LEVELS


def kernel_state(deployed: Cluster) -> list[str]:
    """Return the HTB qdiscs, the HTB classes and the address-to-class map."""
    node = deployed.node
    commands = [["tc", "class", "show", "dev", device] for device in (node.uplink, "netqos-ifb")]
    classes = "".join(node.node.run(command).stdout for command in commands)
    qdiscs = node.node.run(["tc", "qdisc", "show"]).stdout
    htb_objects = re.findall(
        r"^(?:qdisc htb|class htb) \S+ (?:dev \S+ )?(?:root|parent \S+)", qdiscs + classes, re.MULTILINE
    )
    return [*htb_objects, *node.node.run(["nft", "list", "map", "inet", "netqos", "tx4"]).stdout.splitlines()]


@contextmanager
def without_daemonset(deployed: Cluster, renderer: Path) -> Iterator[None]:
    """Run `kubectl delete daemonset netqos`, and reapply the DaemonSet afterwards."""
    deployed.delete_daemonset()
    try:
        yield
    finally:
        deployed.deploy(kustomize(renderer, "plain"))


@pytest.mark.timeout(300)
def test_shaping_survives_deleting_the_daemonset(deployed: Cluster, pods: Pods, renderer: Path) -> None:
    limited = {("limited", Direction.TX): 12_000_000.0}
    with Load(pods) as load, assert_no_loss(pods["quiet"].inside, pods.wire):
        limit = {"koordinator.sh/egress-bandwidth": "12M"}
        pods.start("limited", annotations=limit, command=load.receive_command("limited", 5301))
        load.expect(limited)
        classes, before = deployed.classes(), kernel_state(deployed)
        with without_daemonset(deployed, renderer):
            load.expect(limited, within_s=0)
            assert kernel_state(deployed) == before
        load.expect(limited, within_s=0)
    assert deployed.classes() == classes


@pytest.mark.timeout(300)
def test_cleanup_removes_everything_after_the_daemonset_is_deleted(deployed: Cluster, renderer: Path) -> None:
    with without_daemonset(deployed, renderer):
        assert managed_objects(deployed) != []
        deployed.node.machine.run([sys.executable, "-m", "netqos.cli.ctl", "cleanup"])
        assert managed_objects(deployed) == []


@pytest.mark.timeout(240)
def test_documented_kustomize_removal_restores_the_node(deployed: Cluster, renderer: Path) -> None:
    plain = kustomize(renderer, "plain")
    (settings,) = (manifest for manifest in kustomize(renderer, "plain") if manifest["kind"] == "ConfigMap")
    settings["data"]["netqos.yaml"] += "\nonExit: restore\n"
    deployed.apply([settings])
    wait_until(
        lambda: "restore" in deployed.run("cat", "/etc/netqos/netqos.yaml"),
        "the pod sees the new configuration",
        120,
    )
    time.sleep(2)
    assert managed_objects(deployed) != []
    try:
        deployed.remove(plain)
        assert managed_objects(deployed) == []
    finally:
        deployed.deploy(plain)

"""The daemon classifies host services by systemd unit or cgroup path, including nested and recreated cgroups."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from netqos.rig.daemon import Daemon, document, running
from netqos.rig.node import Rig, cgroup_tree, remove_cgroup

pytestmark = pytest.mark.kernel("htb", "nft", "nft-socket")

WITHIN_S = 1.0
"""The documented time to detect a cgroup change. The tests allow twice that, for loaded machines."""

SLICE = f"netqostest{os.getpid()}.slice"
UNIT = f"netqos-test-{os.getpid()}.service"
DEEP = "/".join("abcdef")


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig() as rig:
        yield rig


@pytest.fixture
def tree() -> Iterator[Path]:
    """Create a private slice in the real cgroup hierarchy, and remove it recursively afterwards."""
    top = cgroup_tree() / SLICE
    try:
        top.mkdir()
    except OSError as problem:
        pytest.skip(f"cannot create a cgroup: {problem}")
    yield top
    for folder in sorted(top.rglob("*"), key=lambda path: -len(path.parts)):
        if folder.is_dir():
            remove_cgroup(folder)
    remove_cgroup(top)


def run_daemon(rig: Rig, workloads: list[dict[str, Any]]) -> AbstractContextManager[Daemon]:
    return running(rig, document(rig, {}, workloads=workloads))


def leaf_packets(rig: Rig) -> dict[str, int]:
    """Return the packet counts of the workloads' leaf classes and the host's class, by minor."""
    lines = rig.node.run(["tc", "-s", "class", "show", "dev", "up0"]).stdout.splitlines()
    sent = {
        line.split()[2].split(":")[1]: int(lines[place + 1].split()[3])
        for place, line in enumerate(lines)
        if line.startswith("class htb")
    }
    sent["10f"] += sent["10d"]  # its thin flows
    return {minor: count for minor, count in sent.items() if len(minor) == 4 or minor == "10f"}


def send(address: str, cgroup: Path, *, moves_late: bool) -> None:
    """Join a cgroup and send ten datagrams. With `moves_late`, the socket is opened before joining."""
    sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM) if moves_late else None
    (cgroup / "cgroup.procs").write_text(str(os.getpid()), encoding="ascii")
    with sender or socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as opened:
        for _ in range(10):
            opened.sendto(b"x", (address, 9))


def sent_from(rig: Rig, cgroup: Path, *, moves_late: bool = False) -> set[str]:
    """Send ten datagrams from a cgroup and return the leaves that counted them, ignoring background packets."""
    before = leaf_packets(rig)
    rig.node.call(send, rig.wire.address, cgroup, moves_late=moves_late)
    return {minor for minor, count in leaf_packets(rig).items() if 10 <= count - before.get(minor, 0) < 20}


def is_classified_as(rig: Rig, cgroup: Path, leaf: str) -> bool:
    return sent_from(rig, cgroup) == {leaf}


def table(rig: Rig) -> str:
    return rig.node.run(["nft", "-n", "list", "table", "inet", "netqos"]).stdout


def wait_for(check: Callable[[], bool]) -> None:
    """Poll until `check` passes; fail after twice `WITHIN_S`."""
    start_s = time.monotonic()
    while not check():
        assert time.monotonic() - start_s < 2 * WITHIN_S
        time.sleep(0.02)


@pytest.mark.serial
def test_a_unit_is_matched_by_name_in_any_slice(rig: Rig, tree: Path) -> None:
    """The unit's cgroup and its descendants are matched once it exists, and again after it is recreated."""
    with run_daemon(rig, [{"name": "web", "match": {"unit": UNIT}, "level": "l2"}]) as daemon:
        explained = daemon.client.get("/v1/explain/workload:web")
        assert "workload-pending" in str(explained)
        service = tree / UNIT
        for _ in range(3):
            service.mkdir()
            wait_for(lambda: "workload:web" in table(rig))
            inode = service.stat().st_ino
            (leaf,) = sent_from(rig, service)
            assert len(leaf) == 4
            nested = service / "init.scope/deeper"
            nested.mkdir(parents=True)
            assert sent_from(rig, nested) == {leaf}
            for folder in (nested, nested.parent, service):
                remove_cgroup(folder)
            service.mkdir()
            assert service.stat().st_ino != inode
            wait_for(partial(is_classified_as, rig, service, leaf))
            remove_cgroup(service)
            wait_for(lambda: "workload:web" not in table(rig))


def test_a_packet_belongs_to_the_cgroup_in_which_its_socket_was_opened(rig: Rig, tree: Path) -> None:
    """Moving a process does not change the cgroup of its open sockets; see docs/configuration.md."""
    service = tree / UNIT
    service.mkdir()
    match = {"cgroup": f"/{SLICE}/{UNIT}"}
    with run_daemon(rig, [{"name": "web", "match": match, "level": "l2"}]):
        assert sent_from(rig, service, moves_late=True) == {"10f"}
        assert sent_from(rig, service) != {"10f"}


def test_a_too_deep_cgroup_is_reported_and_classified_as_host_traffic(rig: Rig, tree: Path) -> None:
    deep = tree / DEEP
    deep.mkdir(parents=True)
    with run_daemon(rig, [{"name": "web", "match": {"cgroup": f"/{SLICE}/{DEEP}"}, "level": "l2"}]) as daemon:
        explained = daemon.client.get("/v1/explain/workload:web")
        assert "depth 7; allowed: 1 to 6" in str(explained)
        assert sent_from(rig, deep) == {"10f"}


@pytest.mark.kernel("ifb", "nft-egress")
def test_a_host_service_is_enforced_in_both_directions(rig: Rig, tree: Path) -> None:
    (tree / UNIT).mkdir()
    limits = {"egress": "50M", "ingress": "20M"}
    with run_daemon(
        rig, [{"name": "web", "match": {"unit": UNIT}, "level": "l2", "limits": limits}]
    ) as daemon:
        daemon.client.wait_until("/v1/status", lambda response: len(response["loop"]["units"]) == 2)
        explained = daemon.client.get("/v1/explain/workload:web")
        enforced_by = {(entry["what"], entry["direction"]): entry["by"] for entry in explained["enforcement"]}
        assert enforced_by == {
            ("level", "egress"): ["tc"],
            ("limit", "egress"): ["tc"],
            ("level", "ingress"): ["tc"],
            ("limit", "ingress"): ["tc"],
        }
        assert [entry["direction"] for entry in explained["now"]] == ["egress", "ingress"]

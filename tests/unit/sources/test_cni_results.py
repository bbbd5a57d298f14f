"""Which of libcni's results give a pod its addresses."""

import json
import os
import threading
from contextlib import closing
from unittest.mock import Mock, patch

import pytest

from netqos.kube.cni_result import parse_result
from netqos.kube.pods import parse_pod
from netqos.sources import cni_results
from netqos.sources.cni_results import CniResults
from testbed.waiting import wait_until
from tests.kube.changes.kubelet import cached_result

NODE_ADDRESS = "10.88.0.1"


def pod(uid, *, phase="Pending", addresses=(), host_network=False, annotations=None):
    metadata = {"uid": uid, "name": uid, "namespace": "default", "annotations": annotations or {}}
    status = {"phase": phase, "podIPs": [{"ip": address} for address in addresses]}
    return parse_pod({"metadata": metadata, "spec": {"hostNetwork": host_network}, "status": status})[1]


class Folder:
    def __init__(self, path):
        self.path, self.changed = path, threading.Event()
        self.results = CniResults(path, self.changed.set)
        self._written = 0

    def write(self, uid, *addresses, devices=("lo",), interface="eth0"):
        self._written += 1
        file = self.path / f"pods-{100 - self._written}-{interface}"
        file.write_text(json.dumps(cached_result(uid, addresses, devices=devices, interface=interface)))
        os.utime(file, (self._written, self._written))
        return file

    def addresses(self, *pods):
        resolved_pods = self.results.resolve_addresses(pods, node_addresses=frozenset({NODE_ADDRESS}))
        return {pod.facts.uid: pod.facts.addresses for pod in resolved_pods}


@pytest.fixture
def folder(tmp_path):
    folder = Folder(tmp_path)
    with closing(folder.results):
        yield folder


def test_a_pending_pod_gets_the_addresses_of_its_newest_result(folder):
    folder.write("a", "10.88.0.5")
    folder.write("a", "10.88.0.6", "FD00:0::6")
    folder.write("a", "10.90.0.6", interface="net1")
    (started,) = folder.results.resolve_addresses([pod("a")], node_addresses=frozenset())
    assert (started.facts.addresses, started.facts.is_starting) == (("10.88.0.6", "fd00::6"), True)


def test_a_result_that_outlived_its_device_counts_for_nothing_and_revives_no_older_one(folder):
    folder.write("a", "10.88.0.5")
    folder.write("a", "10.88.0.6", devices=("lo", "veth-gone"))
    assert folder.addresses(pod("a")) == {"a": ()}


def running(uid, *addresses, **options):
    return pod(uid, phase="Running", addresses=addresses, **options)


@pytest.mark.parametrize(
    ("status", "result", "expected", "is_starting"),
    [
        ([], ["10.88.0.6"], ["10.88.0.6"], True),
        (["10.88.0.5"], ["10.88.0.6"], ["10.88.0.6"], True),
        (["10.88.0.6", "fd00::5"], ["10.88.0.6", "fd00::6"], ["10.88.0.6", "fd00::6"], True),
        (["10.88.0.6"], ["10.88.0.6", "10.88.0.7"], ["10.88.0.6"], False),
        (["fd00::6", "10.88.0.6"], ["10.88.0.6"], ["fd00::6", "10.88.0.6"], False),
        (["10.88.0.5"], [], ["10.88.0.5"], False),
    ],
)
def test_a_result_replaces_the_status_of_an_earlier_sandbox(folder, *, status, result, expected, is_starting):
    folder.write("a", *result)
    (resolved_pod,) = folder.results.resolve_addresses([running("a", *status)], node_addresses=frozenset())
    assert (list(resolved_pod.facts.addresses), resolved_pod.facts.is_starting) == (expected, is_starting)


def test_the_status_stands_without_a_usable_result(folder):
    folder.write("a", "10.88.0.6", devices=("veth-gone",))
    folder.write("host", "10.88.0.7")
    pods = running("a", "10.88.0.5"), running("b", "10.88.0.6"), pod("host", host_network=True)
    assert folder.addresses(*pods) == {"a": ("10.88.0.5",), "b": ("10.88.0.6",), "host": ()}


# Calico gives a pod's next sandbox the same device name, so the old result can look alive.
@pytest.mark.parametrize("old_devices", [None, ("veth-gone",), ("lo",), ()], ids=str)
@pytest.mark.parametrize("status", [[], ["10.88.0.4"], ["10.88.0.5"]], ids=str)
@pytest.mark.parametrize(("service", "job"), ["ab", "ba"])
def test_after_a_reboot_an_address_goes_to_the_newest_result(folder, *, old_devices, status, service, job):
    if old_devices is not None:
        folder.write(job, "10.88.0.5", devices=old_devices)
    folder.write(service, "10.88.0.5")
    pods = running(service, *status), running(job, "10.88.0.5")
    owner, other = folder.results.resolve_addresses(pods, node_addresses=frozenset())
    assert (owner.facts.addresses, owner.facts.findings) == (("10.88.0.5",), ())
    assert (other.facts.addresses, [finding.code for finding in other.facts.findings]) == (
        (),
        ["address-conflict"],
    )


def test_two_pods_can_swap_their_addresses(folder):
    folder.write("a", "10.88.0.6")
    folder.write("b", "10.88.0.5")
    addresses = folder.addresses(running("a", "10.88.0.5"), running("b", "10.88.0.6"))
    assert addresses == {"a": ("10.88.0.6",), "b": ("10.88.0.5",)}


def test_no_address_of_a_newer_result_or_the_node_is_taken(folder):
    folder.write("old", "10.88.0.7", "10.88.0.9")
    folder.write("new", "10.88.0.7", NODE_ADDRESS)
    folder.write("owner", "10.88.0.9")
    addresses = folder.addresses(pod("old"), pod("new"), running("owner", "10.88.0.9"))
    assert addresses == {"old": (), "new": ("10.88.0.7",), "owner": ("10.88.0.9",)}


@pytest.mark.parametrize(("status", "owner"), [([], "b"), (["10.88.0.5"], "a")])
def test_a_result_without_a_device_needs_its_own_status_to_outrank_another(folder, status, owner):
    folder.write("a", "10.88.0.5", devices=())
    addresses = folder.addresses(running("a", *status), running("b", "10.88.0.5"))
    assert addresses == {"a": (), "b": (), owner: ("10.88.0.5",)}


def test_a_static_pod_keeps_its_address_against_an_older_result(folder):
    folder.write("a", "10.88.0.5")
    folder.write("static", "10.88.0.5")
    mirror = running("mirror", "10.88.0.5", annotations={"kubernetes.io/config.mirror": "static"})
    assert folder.addresses(pod("a"), mirror) == {"a": (), "mirror": ("10.88.0.5",)}


def test_leaked_files_are_neither_read_nor_kept(folder, monkeypatch):
    monkeypatch.setattr(cni_results, "MAX_FILES", 10, raising=False)
    monkeypatch.setattr(cni_results, "parse_result", parse := Mock(wraps=parse_result))
    for number in range(50):
        folder.write(f"leaked-{number}", "10.88.0.5")
    folder.write("a", "10.88.0.5")
    assert folder.addresses(pod("a")) == {"a": ("10.88.0.5",)}
    assert parse.call_count == len(folder.results.newest_first()) == 10


def test_newer_files_do_not_displace_the_result_of_a_listed_pod(folder, monkeypatch):
    monkeypatch.setattr(cni_results, "MAX_FILES", 10, raising=False)
    folder.write("a", "10.88.0.5")
    for number in range(30):
        folder.write("b", address := f"10.88.1.{number}")
        expected = {"a": ("10.88.0.5",), "b": (address,)}
        wait_until(lambda expected=expected: folder.addresses(pod("a"), pod("b")) == expected)


@pytest.mark.parametrize("watch_error", ["", "inotify watch limit reached"])
def test_a_poll_without_a_change_reads_neither_the_folder_nor_devices(folder, monkeypatch, watch_error):
    monkeypatch.setattr(cni_results.FolderWatch, "set_folders", lambda *_: watch_error)
    folder.write("a", "10.88.0.5")
    pods = (running("a", "10.88.0.5"),)
    folder.addresses(*pods)
    with patch("os.scandir") as scan, patch("socket.if_nametoindex") as lookup:
        (resolved_pod,) = folder.results.resolve_addresses(pods, node_addresses=frozenset())
    assert resolved_pod is pods[0]
    assert scan.call_count == lookup.call_count == 0


def test_without_inotify_a_new_sandbox_is_found_by_polling(folder, monkeypatch):
    monkeypatch.setattr(cni_results.FolderWatch, "set_folders", lambda *_: "inotify watch limit reached")
    assert folder.addresses(running("a", "10.88.0.5")) == {"a": ("10.88.0.5",)}
    file = folder.write("a", "10.88.0.6")
    whole = file.read_text()
    file.write_text(whole[:40])
    assert folder.addresses(running("a", "10.88.0.5")) == {"a": ("10.88.0.5",)}
    file.write_text(whole)
    assert folder.addresses(running("a", "10.88.0.5")) == {"a": ("10.88.0.6",)}


def test_a_mirror_annotation_does_not_borrow_another_pods_result(folder):
    folder.write("victim", "10.88.0.5")
    assert folder.addresses(pod("a", annotations={"kubernetes.io/config.mirror": "victim"})) == {"a": ()}


def test_a_partial_file_is_read_again_once_it_is_whole(folder):
    file = folder.write("a", "10.88.0.5")
    whole = file.read_text()
    file.write_text(whole[:40])
    assert folder.addresses(pod("a")) == {"a": ()}
    file.write_text(whole)
    assert folder.changed.wait(60)
    assert folder.addresses(pod("a")) == {"a": ("10.88.0.5",)}


def test_the_largest_annotations_do_not_hide_a_result(folder):
    document = cached_result("a", ["10.88.0.5"], devices=[]) | {
        "capabilityArgs": {"big": "\x01" * (256 << 10)}
    }
    (folder.path / "pods-1-eth0").write_text(json.dumps(document))
    assert folder.addresses(pod("a")) == {"a": ("10.88.0.5",)}


def test_other_entries_of_the_folder_are_skipped(folder):
    os.mkfifo(folder.path / "fifo-eth0")
    (folder.path / "folder-eth0").mkdir()
    (folder.path / "dangling-eth0").symlink_to("absent")
    folder.write("a", "10.88.0.5")
    folder.write("b", "10.88.0.6", devices=("a\0b", "x" * 300))
    assert folder.addresses(pod("a"), pod("b")) == {"a": ("10.88.0.5",), "b": ()}


def test_a_folder_that_appears_later_is_used(tmp_path):
    folder = Folder(tmp_path / "results")
    with closing(folder.results):
        assert folder.addresses(pod("a")) == {"a": ()}
        folder.path.mkdir()
        folder.write("a", "10.88.0.5")
        assert folder.addresses(pod("a")) == {"a": ("10.88.0.5",)}


@pytest.mark.parametrize(
    ("result", "expected"),
    [
        # Older Calico names only the node's end.
        (
            {"interfaces": [{"name": "cali1"}], "ips": [{"address": "10.0.0.1/32"}]},
            (("10.0.0.1",), ("cali1",)),
        ),
        # EKS adds an interface that does not exist, and one for IPv4 egress.
        (
            {
                "interfaces": [
                    {"name": "eni1"},
                    {"name": "eth0", "sandbox": "/run/netns/a"},
                    {"name": "dummy1", "mac": "0", "sandbox": "0"},
                    {"name": "v4if0", "sandbox": "/run/netns/a"},
                ],
                "ips": [
                    {"address": "fd00::1/128", "interface": 1},
                    {"address": "169.254.172.2/22", "interface": 3},
                ],
            },
            (("fd00::1",), ("eni1",)),
        ),
        # With security groups for pods, that interface has no sandbox.
        (
            {
                "interfaces": [{"name": "vlan1"}, {"name": "dummy1", "mac": "3"}],
                "ips": [{"address": "10.0.0.1/32"}],
            },
            (("10.0.0.1",), ("vlan1",)),
        ),
        ({"ips": [{"address": "no address"}]}, ((), ())),
    ],
)
def test_the_results_of_other_plugins(result, expected):
    parsed = parse_result(json.dumps(cached_result("a", [], devices=[]) | {"result": result}).encode())
    assert (parsed.addresses, parsed.devices) == expected


@pytest.mark.parametrize(
    "change", [{"kind": "cniCacheV2"}, {"cniArgs": []}, {"cniArgs": None}, {"result": []}, {"ifName": "net1"}]
)
def test_other_documents_are_no_result(change):
    assert parse_result(json.dumps(cached_result("a", ["10.0.0.1"], devices=[]) | change).encode()) is None


def test_without_devices_a_superseded_status_does_not_keep_its_address(folder):
    folder.write("service", "10.88.0.5", devices=())
    folder.write("job", "10.88.0.9", devices=())
    addresses = folder.addresses(running("job", "10.88.0.5"), running("service", "10.88.0.7"))
    assert addresses == {"job": ("10.88.0.9",), "service": ("10.88.0.5",)}

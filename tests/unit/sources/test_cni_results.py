"""Which of libcni's results give a starting pod its addresses."""

import json
import os
import threading
from contextlib import closing

import pytest

from netqos.kube.cni_result import parse_result
from netqos.kube.pods import parse_pod
from netqos.sources.cni_results import CniResults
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
        found = self.results.add_addresses(pods, node_addresses=frozenset({NODE_ADDRESS}))
        return {pod.facts.uid: pod.facts.addresses for pod in found}


@pytest.fixture
def folder(tmp_path):
    folder = Folder(tmp_path)
    with closing(folder.results):
        yield folder


def test_a_pending_pod_gets_the_addresses_of_its_newest_result(folder):
    folder.write("a", "10.88.0.5")
    folder.write("a", "10.88.0.6", "FD00:0::6")
    folder.write("a", "10.90.0.6", interface="net1")
    (started,) = folder.results.add_addresses([pod("a")], node_addresses=frozenset())
    assert (started.facts.addresses, started.facts.is_starting) == (("10.88.0.6", "fd00::6"), True)


def test_a_result_that_outlived_its_device_counts_for_nothing_and_revives_no_older_one(folder):
    folder.write("a", "10.88.0.5")
    folder.write("a", "10.88.0.6", devices=("lo", "veth-gone"))
    assert folder.addresses(pod("a")) == {"a": ()}


def test_the_status_wins_and_only_pending_pods_with_a_network_are_looked_up(folder):
    for number, uid in enumerate("abcd"):
        folder.write(uid, f"10.88.1.{number}")
    pods = pod("a", addresses=["10.88.0.9"]), pod("b", phase="Running"), pod("c", host_network=True), pod("d")
    assert folder.addresses(*pods) == {"a": ("10.88.0.9",), "b": (), "c": (), "d": ("10.88.1.3",)}


def test_no_address_of_another_pod_or_the_node_is_taken(folder):
    folder.write("old", "10.88.0.7")
    folder.write("new", "10.88.0.7", "10.88.0.9", NODE_ADDRESS)
    found = folder.addresses(pod("old"), pod("new"), pod("owner", addresses=["10.88.0.9"]))
    assert found == {"old": (), "new": ("10.88.0.7",), "owner": ("10.88.0.9",)}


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

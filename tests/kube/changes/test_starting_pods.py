"""A pod is shaped from the end of its CNI chain, and gets no qdisc before."""

import contextlib
import json
import time

import pytest

from netqos.backend.new_devices import FRESH_S, MIN_SENT_PACKETS
from netqos.model.levels import Direction, Level
from testbed.waiting import wait_until
from tests.kube.changes.kubelet import Connection, Stage
from tests.kube.changes.node import KERNEL, LIMITED

pytestmark = pytest.mark.kernel(*KERNEL)

BACKENDS = {
    "tc": {"backends": ["tc"]},
    "ebpf": {"backends": ["ebpf"]},
    "ebpf-clsact": {"backends": ["ebpf"], "backendOptions": {"ebpf": {"attach": "clsact"}}},
}


def start(make_node, network, backend, **sections):
    """Start a node with the running pod `web`."""
    node = make_node(network)
    node.configure(**BACKENDS[backend], **sections)
    node.kubelet.create("web", annotations=LIMITED, until=Stage.RUNNING)
    node.start()
    return node


def qdiscs(node, name):
    return {line.split()[1] for line in node.run(f"tc qdisc show dev {node.rig.pod(name).link}").splitlines()}


def let_the_daemon_act(node):
    """Wait until a new device is no longer fresh, and the daemon has applied a change since."""
    time.sleep(FRESH_S + 1)
    limit = node.pods()["web"]["limits"]["egress"]["bps"] + 1_000_000
    node.kube.annotate_pod("web", dict.fromkeys(LIMITED, f"{limit // 1_000_000}M"))
    wait_until(lambda: node.pods()["web"]["limits"]["egress"]["bps"] == limit and node.is_enforced("web"))


def l1_ingress_bps(node):
    return node.daemon.status()["directions"][Direction.RX.value]["levels"][Level.L1.name]["mean_rate_bps"]


@pytest.mark.parametrize("backend", ["tc", "ebpf"])
@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_a_pod_is_limited_before_the_kubelet_reports_its_address(make_node, network, backend):
    node = start(make_node, network, backend)
    node.kubelet.create("job", annotations=LIMITED, until=Stage.CONNECTED)
    wait_until(lambda: "job" in node.pods())
    assert not node.is_enforced("job")
    node.kubelet.advance("job", Stage.CACHED)
    wait_until(lambda: node.is_enforced("job"), 30)
    node.assert_limited("job")
    assert "not for the log" not in node.daemon.paths.log.read_text()


@pytest.mark.parametrize("backend", BACKENDS)
@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_a_slow_chain_can_still_add_its_qdiscs(make_node, network, backend):
    node = start(make_node, network, backend, limits={"withinNode": True})
    node.kubelet.create("job", has_bandwidth_plugin=True, until=Stage.CONNECTED)
    let_the_daemon_act(node)
    node.daemon.kill()
    node.start()
    assert qdiscs(node, "job") == {"noqueue"}
    node.kubelet.advance("job", Stage.CACHED)
    assert qdiscs(node, "job") == {"tbf", "ingress"}


def test_after_a_reboot_a_stale_address_does_not_end_the_wait(make_node):
    node = start(make_node, "bridge", "tc")
    node.kube.create_pod("job", ips=["10.88.0.200"])
    wait_until(lambda: "job" in node.pods())
    node.rig.add_pod("job")
    let_the_daemon_act(node)
    assert qdiscs(node, "job") == {"noqueue"}


@pytest.mark.parametrize("backend", ["tc", "ebpf"])
def test_a_recreated_sandbox_is_limited_at_an_address_that_another_status_lists(make_node, backend):
    node = start(make_node, "routed", backend)
    node.kubelet.create("job", annotations=LIMITED, until=Stage.CONNECTED)
    addresses = list(node.kubelet.pods["job"].addresses)
    node.kube.report_pod("job", ips=["10.88.0.200"], phase="Running")
    node.kube.create_pod("outdated", ips=addresses)
    wait_until(lambda: node.pods().get("outdated", {}).get("addresses") == addresses)
    node.kubelet.advance("job", Stage.CACHED)
    wait_until(lambda: node.pods()["job"]["addresses"] == addresses and node.is_enforced("job"), 30)
    assert node.pods()["outdated"]["addresses"] == []
    node.assert_limited("job")


@pytest.mark.serial
@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_a_new_sandbox_that_gets_its_listed_address_can_add_its_qdiscs(make_node, network):
    node = start(make_node, network, "tc")
    node.kube.create_pod("job", ips=["10.88.0.11"], annotations=LIMITED)
    wait_until(lambda: "job" in node.pods())
    assert node.rig.add_pod("job").address == "10.88.0.11"
    time.sleep(FRESH_S / 2)
    assert not node.is_enforced("job")
    assert qdiscs(node, "job") == {"noqueue"}
    wait_until(lambda: "clsact" in qdiscs(node, "job") and node.is_enforced("job"), 30)


def test_a_silent_unmanaged_container_is_shaped_while_no_pod_is_awaited(make_node):
    node = start(make_node, "bridge", "tc")
    node.rig.add_pod("container")
    wait_until(lambda: "clsact" in qdiscs(node, "container"), 30)
    node.kubelet.create("job")
    let_the_daemon_act(node)
    assert "clsact" in qdiscs(node, "container")


@pytest.mark.parametrize("backend", BACKENDS)
@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_without_the_results_an_unknown_pods_downloads_count_in_l1(make_node, network, backend):
    node = start(make_node, network, backend, results="/nonexistent/results")
    node.kubelet.create("job", until=Stage.CACHED)
    with node.streams("job"):
        wait_until(lambda: l1_ingress_bps(node) > 1_000_000, 30)
    assert node.pods()["job"]["addresses"] == []


def test_a_starting_pod_is_not_redirected_by_nftables(make_node):
    node = start(make_node, "bridge", "tc")
    node.kubelet.create("job", annotations=LIMITED, has_bandwidth_plugin=True, until=Stage.CACHED)

    def is_hooked():
        return f'"{node.rig.pod("job").link}"' in node.run("nft list chains netdev")

    with contextlib.closing(Connection(node.rig, "job")) as connection:
        connection.exchange(MIN_SENT_PACKETS)
    let_the_daemon_act(node)
    assert not is_hooked()
    assert not node.is_enforced("job")
    node.kubelet.advance("job", Stage.RUNNING)
    wait_until(lambda: is_hooked() and node.is_enforced("job"), 30)


@pytest.mark.parametrize(
    ("folder", "verdict", "text"), [("results", "ok", "gives"), ("absent", "warn", "neither its level nor")]
)
def test_doctor_says_what_is_lost_without_the_folder(make_node, folder, verdict, text):
    node = make_node()
    node.kubelet.create("web", until=Stage.RUNNING)
    node.configure(results=node.rig.folder / folder)
    checks = json.loads(node.ctl("doctor", "--json").stdout)["checks"]
    (check,) = (check for check in checks if check["name"] == "CNI results")
    assert check["verdict"] == verdict
    assert text in check["text"]


def test_doctor_warns_of_an_empty_folder_only_once_a_pod_runs(make_node):
    def verdict():
        checks = json.loads(node.ctl("doctor", "--json").stdout)["checks"]
        return next(check["verdict"] for check in checks if check["name"] == "CNI results")

    node = make_node()
    (empty := node.rig.folder / "empty").mkdir()
    node.configure(results=empty)
    node.start()
    assert verdict() == "ok"
    node.kubelet.create("web", until=Stage.RUNNING)
    wait_until(lambda: verdict() == "warn")

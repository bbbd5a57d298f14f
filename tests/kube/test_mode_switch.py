"""The Node's label switches a running daemon between observing and enforcing, on both kernel backends."""

import json
import subprocess
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from netqos.model.mode import MODE_LABEL
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import netqosctl
from netqos.rig.traffic import Traffic
from testbed.apiserver.kube import NODES
from testbed.faults.replies import status
from testbed.waiting import wait_until
from tests.kube.kubenode import fresh

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf", "tool:iperf3")

M = 10**6


def label(kube, value):
    kube.api.patch(f"{NODES}/{kube.node}", {"metadata": {"labels": {MODE_LABEL: value}}})


def objects(node, sections):
    """List the node's qdiscs, nft rules, links, BPF pins and published files."""
    run = node.rig.node.run
    folders = [
        node.daemon.paths.net,
        *(Path(options["pinPath"]) for options in sections.get("backendOptions", {}).values()),
    ]
    return (
        run(["tc", "qdisc", "show"]).stdout,
        run(["nft", "--stateless", "list", "ruleset"]).stdout,
        [link["ifname"] for link in json.loads(run(["ip", "-j", "link"]).stdout)],
        [path for folder in folders for path in folder.glob("*")],
    )


def holds_bpf_objects(daemon):
    with suppress(FileNotFoundError):  # a descriptor was closed meanwhile
        return any(
            "anon_inode:bpf" in str(path.readlink()) for path in Path(f"/proc/{daemon.pid}/fd").iterdir()
        )
    return True


def ctl(node, *arguments):
    """Return the output as one line, because the length of the node's name decides where it is wrapped."""
    return " ".join(subprocess.check_output(netqosctl(node.daemon, arguments), text=True).split())


def limit(node, direction):
    return node.pods()["web"]["limits"][direction]


def above_limit(node):
    observation = node.status()["observation"] or {"above_limit": []}
    return [(entry["direction"], entry["limit_bps"]) for entry in observation["above_limit"]]


@pytest.mark.parametrize("backend", ["tc", "ebpf"])
def test_observe_then_enforce_then_back_out_under_traffic(node, kube, backend):
    node.rig.node.run(["tc", "qdisc", "add", "dev", node.rig.uplink, "root", "handle", "7:", "pfifo_fast"])
    kube.create_pod(
        "web", ips=[node.rig.pod("web").address], annotations={"kubernetes.io/ingress-bandwidth": "2M"}
    )
    label(kube, "observe")
    with backend_sections(backend) as sections, Traffic(node.rig) as traffic:
        untouched = objects(node, sections)
        small = {"name": kube.node, "bandwidth": {"tx": "200M", "rx": "10M"}}
        node.daemon.configure({**node.document, **sections, "node": small})
        flow = traffic.download("web")
        flow.start(rate_bps=12 * M)
        node.daemon.start()
        wait_until(lambda: above_limit(node) and node.status()["observation"]["links"]["rx"]["full_s"])
        wait_until(lambda: node.status()["observation"]["backends"] == [backend])
        links = node.status()["observation"]["links"]
        assert (above_limit(node), links["tx"]["full_s"]) == ([("ingress", 2 * M)], 0)
        assert links["rx"]["shares"]["L2"] > 0.9
        assert "no effect yet" in ctl(node, "limit", f"{kube.namespace}/web", "--egress=3M", "--for=10m")
        assert objects(node, sections) == untouched

        label(kube, "enforce")
        wait_until(lambda: limit(node, "ingress")["enforced_by"] == [backend])
        wait_until(lambda: limit(node, "ingress")["throttled_share"])
        assert objects(node, sections) != untouched

        label(kube, "observe")
        wait_until(lambda: objects(node, sections) == untouched and not holds_bpf_objects(node.daemon))
        wait_until(lambda: node.status()["directions"]["rx"]["levels"]["L2"]["mean_rate_bps"] > 8 * M)
        assert limit(node, "ingress")["enforced_by"] == []
        flow.check()

        node.proxy.refuse()
        node.daemon.kill()
        assert node.daemon.start()["mode"] == "observe"
        label(kube, "enforced")
        node.proxy.restore()
        wait_until(lambda: fresh(node) and "mode-invalid" in node.codes())
        assert objects(node, sections) == untouched

        kube.api.patch(f"{NODES}/{kube.node}", {"metadata": {"annotations": {MODE_LABEL: "observe"}}})
        wait_until(lambda: "unknown-key" in node.codes())

        label(kube, None)
        wait_until(lambda: limit(node, "egress")["enforced_by"] == [backend])
        assert limit(node, "egress")["bps"] == 3 * M
        flow.check()
        node.daemon.stop()


def test_traffic_before_the_first_list_of_pods_is_not_blamed_on_the_host(node, kube):
    def link():
        return (node.status()["observation"] or {"links": {"rx": {"full_s": 0}}})["links"]["rx"]

    kube.create_pod("web", ips=[node.rig.pod("web").address])
    small = {"name": kube.node, "bandwidth": {"tx": "200M", "rx": "10M"}, "mode": "observe"}
    node.daemon.configure({**node.document, "node": small})
    node.proxy.answer(status(503), path="/pods")
    with Traffic(node.rig) as traffic:
        traffic.download("web").start(rate_bps=12 * M)
        node.daemon.start()
        wait_until(lambda: link()["full_s"])
        assert not any(link()["shares"].values())
        assert "the traffic in that time" not in ctl(node, "status")
        node.proxy.clear()
        wait_until(lambda: any(link()["shares"].values()))
        assert link()["shares"]["L2"] > 0.9


def test_a_new_agent_changes_nothing_until_it_has_read_its_node(node):
    untouched = objects(node, {})
    node.proxy.refuse()
    assert node.daemon.start()["mode_source"] == "unknown"
    assert "mode-unknown" in node.codes()
    assert objects(node, {}) == untouched
    node.proxy.restore()
    wait_until(node.classes)


def test_a_node_follows_its_pool_also_across_a_restart_without_the_api_server(node, kube):
    def mode():
        status = node.status()
        return status["mode"], status["mode_source"]

    def configure(pool_mode):
        pools = [{"nodeSelector": {"matchLabels": {"size": "large"}}, "mode": pool_mode}]
        section = {**node.document["node"], "mode": "observe", "pools": pools}
        node.daemon.configure({**node.document, "node": section})

    untouched = objects(node, {})
    configure("enforce")
    node.daemon.start()
    wait_until(lambda: mode() == ("observe", "file"))
    kube.api.patch(f"{NODES}/{kube.node}", {"metadata": {"labels": {"size": "large"}}})
    wait_until(node.classes)
    assert "enforcing (pool)" in ctl(node, "status")

    node.proxy.refuse()
    node.daemon.kill()
    node.daemon.start()
    assert mode() == ("enforce", "pool")
    assert node.classes()
    node.proxy.restore()

    label(kube, "observe")
    wait_until(lambda: mode() == ("observe", "label"))
    label(kube, None)
    wait_until(lambda: mode() == ("enforce", "pool") and node.classes())
    configure("observe")
    wait_until(lambda: mode() == ("observe", "pool") and objects(node, {}) == untouched)
    events = partial(kube.api.get, "/api/v1/events", fieldSelector=f"involvedObject.name={kube.node}")
    wait_until(lambda: any("node.pools says observe" in event["message"] for event in events()["items"]))

"""The ebpf backend in its container: the manifests grant enough, and switching from and to tc cuts no pod off."""

from __future__ import annotations

import contextlib

import pytest

from netqos.model.levels import Direction
from netqos.rig.daemon import NotReachable
from testbed.checks.numbered import numbered_packets
from testbed.manifests import helm, is_for_cleanup, kustomize
from testbed.node.cluster import NAMESPACE
from testbed.node.load import Load
from testbed.rates import about
from testbed.waiting import wait_until
from tests.node.agent_state import BPF, NET_ADMIN, PERFMON, managed_objects, status_of

pytestmark = [pytest.mark.kernel("bpf"), pytest.mark.timeout(600)]

LIMITS = {"koordinator.sh/egress-bandwidth": "12M", "koordinator.sh/ingress-bandwidth": "12M"}
EBPF = {"backends": ["ebpf"]}


def chart(renderer, config=(), **values):
    """Render the chart with the mode and the policy of the overlays."""
    node = {"mode": "enforce", "hostIngress": "off"}
    values["config"] = {
        "node": node,
        "policy": {"enable": False, "batchPods": [], "namespaces": []},
        **dict(config),
    }
    return [manifest for manifest in helm(renderer, NAMESPACE, values) if not is_for_cleanup(manifest)]


def deploy(cluster, documents, backend):
    """Roll out the manifests, and wait until `backend` has replaced the other one."""

    def has_taken_over():
        with contextlib.suppress(NotReachable):
            backends = cluster.client.get("/v1/status")["backends"]
            return {name: backend_status["state"] for name, backend_status in backends.items()} == {
                backend: "ok",
                "files": "ok",
            }
        return False

    cluster.deploy(documents)
    wait_until(has_taken_over, 120)


def pins(cluster):
    """Return the inode and path of everything that netqos has pinned on the node."""
    command = ["find", "/sys/fs/bpf", "-path", "*netqos*", "-printf", r"%i %p\n"]
    return set(cluster.node.machine.run(command).stdout.splitlines())


def findings(cluster):
    backend_findings = cluster.client.get("/v1/status")["backends"]["ebpf"]["findings"]
    return [finding["code"] for finding in backend_findings if finding["code"].startswith("ebpf-")]


def expect_limits(cluster, pods):
    """Check that the pod's limits are reported as enforced by ebpf, and hold in both directions."""
    limits = cluster.ask("explain", pods["limited"].full_name)["pod"]["limits"]
    assert [limit["enforced_by"] for limit in limits.values()] == [["ebpf"], ["ebpf"]]
    for direction in Direction:
        with Load(pods) as load:
            load.start(["limited"], [direction])
            # Without fq the backend polices, and TCP gains or loses up to the policer's burst of half a second.
            limit = about(12_000_000, burst_bytes=12_000_000 / 8 / 2)
            load.expect_bounds({f"limited {direction.value}": limit}, within_s=0, settle_s=2, window_s=2)


@pytest.fixture
def limited(deployed, pair, renderer):
    """Add a pod with limits. Teardown switches back to tc in the two documented steps, which must leave no pin."""
    pair.start("limited", annotations=LIMITS)
    try:
        yield pair
    finally:
        pair.delete("limited")
        deploy(deployed, chart(renderer, ebpf=True), "tc")
        deploy(deployed, kustomize(renderer, "plain"), "tc")
    assert pins(deployed) == set()


def test_a_node_switches_from_tc_to_ebpf_is_updated_and_switches_back(deployed, limited, renderer):
    with numbered_packets(limited["quiet"].inside, limited.wire) as forth:
        deploy(deployed, chart(renderer, config=EBPF), "ebpf")
        assert int(status_of(deployed.pid())["CapBnd"], 16) == NET_ADMIN | BPF | PERFMON
        assert [line for line in managed_objects(deployed) if "4e53" not in line] == []
        assert findings(deployed) == []
        expect_limits(deployed, limited)

        before, container = pins(deployed), deployed.container()
        assert any(pin.endswith("nq_slots") for pin in before)
        deploy(deployed, kustomize(renderer, "ebpf"), "ebpf")
        assert deployed.container() != container
        assert pins(deployed) == before
        expect_limits(deployed, limited)

    the_ingress_program_moves_into_the_pods_with_pod_namespaces(deployed, limited, renderer)
    with numbered_packets(limited["quiet"].inside, limited.wire) as back:
        deploy(deployed, chart(renderer, ebpf=True), "tc")
    # The kernel stops a device for some tens of milliseconds to change a qdisc. A packet is sent every millisecond.
    assert max(forth.lost[direction] + back.lost[direction] for direction in Direction) < 500, (
        forth.missing,
        back.missing,
    )


def the_ingress_program_moves_into_the_pods_with_pod_namespaces(deployed, limited, renderer):
    def has_filter(name):
        return "netqos" in limited[name].inside.run(["tc", "filter", "show", "dev", "eth0", "ingress"]).stdout

    config = {**EBPF, "backendOptions": {"ebpf": {"podNamespaces": "/run/netns", "attach": "clsact"}}}
    deploy(deployed, chart(renderer, config=config), "ebpf")
    limited.start("later")
    try:
        wait_until(lambda: has_filter("limited") and has_filter("later"))
    finally:
        limited.delete("later")
    assert findings(deployed) == []
    expect_limits(deployed, limited)

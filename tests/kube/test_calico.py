"""A pod with Calico's bandwidth annotations is limited exactly once, whichever of Calico and netqos comes first."""

from __future__ import annotations

import pytest

from netqos.model.levels import Direction
from netqos.rig.networks import Network
from testbed.apiserver.kube import Kube
from testbed.namespaces.foreign import limit_as_calico
from testbed.pod_networks import calico
from testbed.pod_networks.catalog import outside
from testbed.rates import about, assert_rates, at_least
from testbed.waiting import wait_until
from tests.kernel.flood import assert_flood
from tests.kube.kubenode import Node, following, fresh
from tests.system.podnetworks.installation import installed
from tests.system.podnetworks.streams import Streams

pytestmark = [pytest.mark.kernel("htb", "nft", "tbf", "ifb", "u32", "clsact"), pytest.mark.serial]

ANNOTATIONS = {"qos.projectcalico.org/egressBandwidth": "2M", "qos.projectcalico.org/ingressBandwidth": "3M"}


def limits(node: Node) -> tuple[int | None, int | None]:
    pod_limits = node.pods()["web"]["limits"]
    return pod_limits["egress"]["bps"], pod_limits["ingress"]["bps"]


def pod_codes(node: Node) -> list[str]:
    codes = (finding["code"] for finding in node.pods()["web"]["findings"])
    return sorted(code for code in codes if code.startswith(("calico", "limited")))


def assert_limited(node: Node) -> None:
    assert_flood(node.rig, "web", {Direction.TX: about(2e6), Direction.RX: about(3e6)})


def test_netqos_enforces_the_limit_that_its_clsact_keeps_calico_from_adding(node: Node, kube: Kube) -> None:
    kube.create_pod("web", ips=[node.rig.pod("web").address])
    node.daemon.start()
    show = ["tc", "qdisc", "show", "dev", node.rig.pod("web").link]
    wait_until(lambda: fresh(node) and "clsact" in node.rig.node.run(show).stdout, timeout_s=30)

    kube.annotate_pod("web", ANNOTATIONS)
    wait_until(
        lambda: limits(node) == (2_000_000, 3_000_000) and "ceil 2Mbit" in node.classes(), timeout_s=30
    )
    assert_limited(node)

    assert not limit_as_calico(node.rig, "web", tx="2mbit", rx="3mbit"), "the ingress qdisc is refused"
    wait_until(lambda: limits(node) == (2_000_000, None), timeout_s=30)
    wait_until(lambda: "calico-limiter-blocked" in node.codes(), timeout_s=30)
    assert pod_codes(node) == ["calico-limit-adopted", "limited-by-cni"]
    assert_limited(node)

    kube.annotate_pod("web", dict.fromkeys(ANNOTATIONS))
    wait_until(lambda: "calico-limiter-blocked" not in node.codes())
    node.daemon.stop()


def test_limits_that_calico_installed_first_are_left_to_it(node: Node, kube: Kube) -> None:
    assert limit_as_calico(node.rig, "web", tx="2mbit", rx="3mbit")
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations=ANNOTATIONS)
    node.daemon.start()
    wait_until(lambda: "web" in node.pods(), timeout_s=30)

    assert limits(node) == (None, None)
    choices = node.daemon.client.get(f"/v1/explain?pod={kube.namespace}/web")["choices"]["egress"]
    (chosen,) = (choice for choice in choices if "projectcalico" in choice["source"])
    assert (chosen["verdict"], "tbf 2M on bwcali" in chosen["reason"]) == ("shadowed", True)
    assert pod_codes(node) == ["limited-by-cni", "limited-by-cni"]
    assert "calico-limiter-blocked" not in node.codes()
    assert_limited(node)
    node.daemon.stop()


@pytest.mark.kernel("nft-egress")
def test_a_long_burst_is_left_to_calico_only_if_the_pod_asked_for_it(node: Node, kube: Kube) -> None:
    """Calico's default fills the kernel's 32 bits of ticks, which is 275 seconds at any rate."""
    assert limit_as_calico(node.rig, "web", tx="2mbit", rx="3mbit", burst="68000000")
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations=ANNOTATIONS)
    node.daemon.start()
    wait_until(lambda: "web" in node.pods() and "ceil 2Mbit" in node.classes())
    assert limits(node) == (2_000_000, 3_000_000)
    assert_limited(node)

    kube.annotate_pod(
        "web", {"qos.projectcalico.org/egressBurst": "544M", "qos.projectcalico.org/ingressBurst": "1M"}
    )
    wait_until(lambda: limits(node) == (None, 3_000_000))
    node.daemon.stop()


@pytest.mark.kernel("bpf", "tcx")
@pytest.mark.parametrize("enters_pods", [True, False])
def test_a_limit_that_is_added_during_a_download_holds_or_is_reported(
    kube, apiserver, make_proxy, enters_pods
):
    """In its eBPF mode, Calico keeps handing the packets of an older connection past its own limiter."""
    with following(kube, make_proxy(apiserver), Network(families=(4,))) as node:
        rig = node.rig
        options = {"ebpf": {"podNamespaces": str(rig.folder / "netns")}} if enters_pods else {}
        kube.create_pod("web", ips=[rig.pod("web").address])
        with (
            calico.installed(rig, kind="tcx") as felix,
            installed(rig, backendOptions=options, **node.document) as daemon,
            Streams(rig, {"web": outside(rig)[0]}) as streams,
        ):
            node.daemon = daemon
            daemon.capabilities |= {"SYS_ADMIN"} if enters_pods else set()
            felix.limit_ingress("web", "1mbit")
            kube.annotate_pod("web", {"qos.projectcalico.org/ingressBandwidth": "1M"})
            daemon.start()
            wait_until(lambda: fresh(node) and "web" in node.pods())
            assert limits(node) == (None, 1_000_000)
            assert pod_codes(node) == ["calico-limit-adopted"]
            assert "limited-by-cni" not in node.codes()

            enforcers = ["ebpf"] if enters_pods else []
            wait_until(lambda: node.pods()["web"]["limits"]["ingress"]["enforced_by"] == enforcers)
            rate = about(1e6) if enters_pods else at_least(2e6)
            assert_rates(streams.counters, {"web ingress": rate}, within_s=15, windows=1, window_s=3)

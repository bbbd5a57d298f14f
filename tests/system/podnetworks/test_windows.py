"""Receive windows act wherever the backend shapes a pod's ingress."""

import contextlib

import pytest

from netqos.rig.node import Rig
from testbed.bpf.programs import compiled
from testbed.namespaces.foreign import limit_as_calico
from testbed.pod_networks import calico, cilium
from testbed.pod_networks.catalog import POD_NETWORKS
from testbed.waiting import wait_until
from tests.system.window_node import (
    CHART_RIGHTS,
    LEVELS,
    LOW_BYTES,
    daemon_on,
    lowered_download,
    on_both_hooks,
    windows_of,
)

pytestmark = pytest.mark.kernel("veth", "nft", "bpf")
with_fq = pytest.mark.kernel("fq")


def assert_bounded(rig, daemon):
    with lowered_download(rig) as download:

        def is_bounded():
            return download.window_after() < LOW_BYTES and (windows_of(daemon)["bounded_share"] or 0) > 0.8

        wait_until(is_bounded)
        # The bound must stay while the pod waits at its limit, also where the backend delays the ACKs instead.
        for workload in daemon.settings["workloads"]:
            workload["limits"] = {"ingress": "10M"}
        daemon.configure(daemon.settings)
        download.window_after(3_000_000)
        wait_until(lambda: download.window_after() < 3 * LOW_BYTES)
    assert not any(backend["repairs"] for backend in daemon.client.get("/v1/status")["backends"].values())


@contextlib.contextmanager
def cni_node(name, hook):
    if name == "calico":
        with (
            Rig(tuple(LEVELS), network=POD_NETWORKS["calico-ebpf"].network) as rig,
            calico.installed(rig, kind=hook),
        ):
            yield rig
        return
    with Rig(tuple(LEVELS), network=POD_NETWORKS["calico-ebpf"].network) as rig:
        options = {"host_routing": True} if name == "cilium-host-routing" else {"endpoint_routes": True}
        with cilium.installed(rig, compiled(cilium.SOURCE, rig.folder), kind=hook, **options):
            yield rig


@with_fq
@on_both_hooks
def test_before_ciliums_program_with_endpoint_routes(hook):
    with cni_node("cilium-endpoint-routes", hook) as rig, daemon_on(rig, "ebpf", hook) as daemon:
        daemon.start(timeout_s=120)
        assert_bounded(rig, daemon)


@with_fq
@on_both_hooks
@pytest.mark.parametrize("cni", ["cilium-host-routing", "calico"])
def test_inside_the_pods_with_pod_namespaces(cni, hook):
    with cni_node(cni, hook) as rig:
        options = {"podNamespaces": str(rig.folder / "netns")}
        with daemon_on(rig, "ebpf", hook, rights=f"{CHART_RIGHTS},+sys_admin", options=options) as daemon:
            daemon.start(timeout_s=120)
            assert_bounded(rig, daemon)
            assert daemon.stop() == 0
            assert (
                "netqos_count"
                not in rig.pod("job").run(["tc", "filter", "show", "dev", "eth0", "ingress"]).stdout
            )


@pytest.mark.kernel("htb", "ifb", "tbf", "nft-fib", "nft-egress", "tcx")
def test_with_tc_beside_the_ingress_qdisc_of_calicos_egress_limit():
    with Rig(tuple(LEVELS)) as rig, daemon_on(rig, "tc") as daemon:
        assert limit_as_calico(rig, "job", tx="50mbit")
        daemon.start(timeout_s=120)
        with lowered_download(rig) as download:
            wait_until(
                lambda: (
                    download.window_after() < LOW_BYTES and (windows_of(daemon)["bounded_share"] or 0) > 0.8
                )
            )

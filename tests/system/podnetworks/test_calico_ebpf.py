"""Beside Calico's eBPF mode and with the chart's capabilities, netqos enforces each input or says that it does not."""

import contextlib
import json
import socket

import pytest

from netqos.linux.bpf import counts_peer_redirects
from netqos.model.levels import Level
from netqos.rig.daemon import DEADLINE_S, netqosctl, workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.features import find
from testbed.namespaces import foreign
from testbed.pod_networks import calico
from testbed.pod_networks.catalog import Peer
from testbed.rates import about, assert_rates, at_least
from testbed.waiting import wait_until
from tests.system.podnetworks.installation import LIMIT_BPS, installed, limited
from tests.system.podnetworks.streams import HOST, Streams

pytestmark = [pytest.mark.serial, pytest.mark.kernel("veth", "bpf", "nft", "htb", "ifb", "nft-fib")]

on_both_hooks = pytest.mark.parametrize(
    "kind", [pytest.param("tcx", marks=pytest.mark.kernel("tcx")), "clsact"]
)
measures_skipping = pytest.mark.skipif(
    not counts_peer_redirects(), reason="before Linux 6.7, no counter shows bpf_redirect_peer"
)
LIMITED = about(LIMIT_BPS)
UNLIMITED = at_least(2 * LIMIT_BPS)


@contextlib.contextmanager
def calico_node(pods=("web",), *, kind=None, overlay=False, **options):
    kind = kind or ("tcx" if find("tcx").is_present else "clsact")
    with (
        Rig(pods, network=Network(families=(4,), overlay=overlay)) as rig,
        calico.installed(rig, kind=kind, **options) as felix,
    ):
        yield rig, felix


def outside(rig):
    return Peer(rig.wire, rig.wire.address)


def service(rig, felix):
    return Peer(rig.remote or rig.wire, felix.backend, service=calico.SERVICE)


def assert_streams(streams, expected):
    assert_rates(streams.counters, expected, within_s=15, windows=1, window_s=3)


def explained(daemon, name):
    return {finding["code"]: finding for finding in daemon.client.get(f"/v1/explain?pod={name}")["findings"]}


@on_both_hooks
def test_the_mode_is_recognised_without_its_service_pair(kind):
    with (
        calico_node(kind=kind, has_service_pair=False) as (rig, _felix),
        installed(rig, workloads=[limited(rig, "web")]) as daemon,
    ):
        doctor = netqosctl(daemon, ["doctor", "--json", "--config", str(daemon.paths.config)])
        checks = json.loads(rig.node.run(daemon.confined(doctor), check=False, timeout_s=DEADLINE_S).stdout)
        assert "ebpf, because pods are attached through Calico's eBPF mode" in str(checks)
        assert "Calico's eBPF mode" in daemon.start()["backend_reason"]
        with Streams(rig, {"web": outside(rig)}) as streams:
            assert_streams(streams, {"web egress": LIMITED})


@pytest.mark.kernel("tcx")
def test_neither_other_programs_nor_the_pins_of_another_node_count_as_the_mode():
    with (
        calico_node(kind="tcx"),
        Rig(["web"]) as rig,
        foreign.everything(rig, "web"),
        installed(rig, workloads=[limited(rig, "web")]) as daemon,
    ):
        assert daemon.start()["backend_reason"].startswith("tc")


def test_without_the_redirect_to_the_peer_ingress_needs_no_further_right():
    with calico_node() as (rig, felix), installed(rig, workloads=[limited(rig, "web")]) as daemon:
        felix.redirect_to_peer(is_enabled=False)
        daemon.start()
        with Streams(rig, {"web": outside(rig)}) as streams:
            streams.assert_limited()
            wait_until(lambda: daemon.verdicts(["web"]) == {"verified"})


def test_the_policy_still_denies():
    with calico_node() as (rig, _felix), installed(rig, workloads=[limited(rig, "web")]) as daemon:
        daemon.start()
        pod = rig.pod("web")
        ports = (calico.DENIED_PORT, calico.DENIED_PORT + 1)
        with contextlib.ExitStack() as sockets:
            with pod.entered():
                for port in ports:
                    sockets.enter_context(socket.create_server((pod.address, port)))
            with rig.wire.entered():
                socket.create_connection((pod.address, ports[1]), timeout=DEADLINE_S).close()
                with pytest.raises(TimeoutError):
                    socket.create_connection((pod.address, calico.DENIED_PORT), timeout=1.5)


@measures_skipping
def test_a_shaped_connection_does_not_hide_one_that_skips_the_device():
    with calico_node() as (rig, felix), installed(rig, workloads=[limited(rig, "web")]) as daemon:
        daemon.start()
        with Streams(rig, {"web": service(rig, felix)}):
            wait_until(lambda: daemon.verdicts(["web"]) == {"verified"})
            with Streams(rig, {"web": outside(rig)}):
                wait_until(lambda: "shaping-bypassed" in daemon.problems(), timeout_s=40)
                hint = daemon.problems()["shaping-bypassed"]["hint"]
                assert ("podNamespaces" in hint, "bpfRedirectToPeer" in hint) == (True, True)


@measures_skipping
def test_limits_within_the_node_name_the_setting_that_they_need():
    code = "within-node-not-limited"
    with calico_node(("web", "db")) as (rig, _felix):
        document = {
            "workloads": [limited(rig, "web"), workload(rig, "db", Level.L1)],
            "limits": {"withinNode": True},
        }
        neighbour = Peer(rig.pod("db"), rig.pod("db").address)
        with installed(rig, **document) as daemon, Streams(rig, {"web": neighbour}) as streams:
            daemon.capabilities.add("SYS_ADMIN")
            daemon.start()
            streams.assert_each(UNLIMITED)
            wait_until(lambda: code in daemon.problems(), timeout_s=40)
            assert "podNamespaces" in daemon.problems()[code]["hint"]
            assert code in explained(daemon, "web")

            daemon.configure(
                document | {"backendOptions": {"ebpf": {"podNamespaces": str(rig.folder / "netns")}}}
            )
            streams.assert_limited()
            wait_until(lambda: code not in daemon.problems())


@measures_skipping
def test_an_observer_counts_no_hidden_ingress_as_the_hosts():
    with calico_node(("web", "job")) as (rig, felix):
        workloads = [workload(rig, "web", Level.L1), workload(rig, "job", Level.L2)]
        with installed(rig, workloads=workloads, node={"name": "rig", "mode": "observe"}) as daemon:

            def ingress():
                return daemon.status()["observation"]["links"]["rx"]

            daemon.start()
            with Streams(rig, {"web": service(rig, felix)}):
                wait_until(lambda: daemon.status()["observation"]["observed_s"] > 5)
                assert ingress()["has_levels"]
                # The pods' devices still carry more than half of all ingress.
                with Streams(rig, {"web": service(rig, felix), "job": outside(rig)}):
                    wait_until(lambda: not ingress()["has_levels"], timeout_s=20)
                    status = " ".join(rig.node.run(netqosctl(daemon, ["status"])).stdout.split())
                    assert "not measured the pods' ingress" in status


def test_ingress_rules_see_a_services_backend_and_explain_says_so():
    def with_rules(name, address):
        actions = [{"action": "bandwidth_max", "value": "1M"}]
        rules = [{"matchs": [{"type": "ip", "expr": address}], "actions": actions}]
        return workload(rig, name, Level.L1, rules={"egress": rules, "ingress": rules})

    with calico_node(("by-service", "by-backend")) as (rig, felix):
        workloads = [with_rules("by-service", calico.SERVICE), with_rules("by-backend", felix.backend)]
        with installed(rig, workloads=workloads) as daemon:
            daemon.start()
            with Streams(rig, dict.fromkeys(rig.pods, service(rig, felix))) as streams:
                expected = {"by-service egress": LIMITED, "by-service ingress": UNLIMITED}
                assert_streams(streams, expected | {"by-backend ingress": LIMITED})
            assert "backend" in explained(daemon, "by-service")["ingress-partly-covered"]["hint"]


@on_both_hooks
@pytest.mark.parametrize("overlay", [False, pytest.param(True, marks=pytest.mark.kernel("vxlan"))])
def test_the_hosts_traffic_to_a_service_is_in_l0(kind, overlay):
    policy = {"enable": True, "levels": {"l1": {"txMin": "1M", "txMax": "1M"}}}
    with (
        calico_node(kind=kind, overlay=overlay) as (rig, felix),
        installed(rig, workloads=[workload(rig, "web", Level.L1)], policy=policy) as daemon,
    ):
        daemon.start()
        with Streams(rig, dict.fromkeys((HOST, "web"), service(rig, felix))) as streams:
            assert_streams(streams, {"host egress": UNLIMITED, "web egress": LIMITED})

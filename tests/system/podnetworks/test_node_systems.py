"""Nodes whose set-up keeps netqos from working as usual: status names the cause and the setting that helps."""

import json
import os

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import DEADLINE_S, netqosctl, workload
from netqos.rig.devices import batch
from netqos.rig.networks import NETWORKS, REMOTE_POD, REMOTE_PODS
from netqos.rig.node import Rig
from testbed.bpf.programs import compiled
from testbed.pod_networks import cilium
from testbed.pod_networks.catalog import POD_NETWORKS, Peer, outside
from testbed.rates import about, assert_rates, at_least
from testbed.waiting import wait_until
from tests.kernel.ebpf.tunnels import TUNNEL, process_tunnel, route_pods
from tests.system.podnetworks.installation import LIMIT_BPS, installed, limited
from tests.system.podnetworks.streams import Streams

pytestmark = pytest.mark.kernel("veth", "bpf", "htb", "ifb", "nft-fib")

REMOTE = REMOTE_PODS.host(REMOTE_POD, 4)


@pytest.mark.kernel("tcx", "vxlan")
def test_filters_behind_ciliums_links_are_put_down_to_the_missing_bpffs():
    with POD_NETWORKS["cilium"].build(["web"]) as rig:
        options = {"ebpf": {"pinPath": str(rig.folder / "not-mounted")}}
        with installed(rig, workloads=[limited(rig, "web")], backendOptions=options) as daemon:
            daemon.start()
            wait_until(lambda: "not-enforced" in daemon.problems())
            hint = daemon.problems()["not-enforced"]["hint"]
            assert ("mount -t bpf" in hint, "delete the agent's pod" in hint, "6.6" in hint) == (
                True,
                True,
                False,
            )


def test_maps_that_a_new_agent_may_not_open_are_reported_as_still_enforcing():
    """SELinux answers EACCES. So do another owner's pins, because the agent lacks CAP_DAC_OVERRIDE."""
    with Rig(["web"]) as rig, installed(rig, workloads=[limited(rig, "web")], backends=["ebpf"]) as daemon:
        daemon.start()
        daemon.stop()
        for pin in daemon.bpffs.glob("netqos/v1/*/*"):
            os.chown(pin, 1, 1)
        daemon.start()
        finding = daemon.problems()["ebpf-pins-unreachable"]
        assert "enforce their last limits" in finding["message"]
        assert "seLinuxLevel" in finding["hint"]
        daemon.stop()
        command = daemon.confined(netqosctl(daemon, ["cleanup", "--config", str(daemon.paths.config)]))
        cleanup = rig.node.run(command, check=False, timeout_s=DEADLINE_S)
        assert cleanup.returncode != 0
        assert "enforce their last limits" in " ".join((cleanup.stdout + cleanup.stderr).split())


@pytest.mark.kernel("bond", "vlan")
def test_a_second_vlan_on_the_uplinks_bond_gets_the_hint_to_shape_the_bond():
    with Rig(["web"], network=NETWORKS["vlan-on-bond"]) as rig:
        for namespace, bond, host in ((rig.node, "up0a", 1), (rig.wire, "wire0a", 2)):
            lines = [f"link add link {bond} name storage type vlan id 30", "link set storage up"]
            batch(namespace, [*lines, f"addr add 192.168.30.{host}/24 dev storage"])
        batch(rig.wire, [f"route add {rig.pod('web').address} via 192.168.30.1"])
        with installed(rig, workloads=[limited(rig, "web")]) as daemon:
            daemon.start()
            with Streams(rig, {"web": Peer(rig.wire, "192.168.30.2")}):
                wait_until(lambda: "shaping-bypassed" in daemon.problems())
                assert (
                    daemon.problems()["shaping-bypassed"]["hint"]
                    .split(";")[0]
                    .endswith("node.uplinks: [up0a]")
                )
                document = json.loads(daemon.paths.config.read_text())
                document["node"]["uplinks"] = ["up0a"]
                daemon.configure(document)
                wait_until(lambda: daemon.verdicts(["web"]) == {"verified"})


@pytest.mark.serial
@pytest.mark.kernel("tun", "nft-egress", "nft-socket")
@pytest.mark.parametrize("backend", ["tc", "ebpf"])
def test_a_workload_that_carries_a_tunnel_is_named_and_in_l0_is_not_charged(backend):
    with Rig(["web"], host_pods=["vpn"]) as rig, process_tunnel(rig, carrier=rig.place("vpn")):
        route_pods(rig)

        def document(level):
            return {
                "workloads": [workload(rig, "web", Level.L2), workload(rig, "vpn", level)],
                "backends": [backend],
            }

        def findings():
            return [
                finding
                for finding in daemon.status()["findings"]
                if finding["subject"] == TUNNEL and "twice" in finding["message"]
            ]

        def charged_levels():
            levels = daemon.status()["directions"]["rx"]["levels"]
            return {name for name, level in levels.items() if level["mean_rate_bps"] > LIMIT_BPS}

        with installed(rig, **document(Level.L1)) as daemon:
            daemon.start()
            with Streams(rig, {"web": Peer(rig.wire, REMOTE)}):
                wait_until(findings)
                assert "vpn" in findings()[0]["message"]
                assert charged_levels() == {"L1", "L2"}
                daemon.configure(document(Level.L0))
                wait_until(lambda: charged_levels() == {"L2"} and not findings())


@pytest.mark.serial
@pytest.mark.kernel("netkit", "tcx", "fq")
@pytest.mark.parametrize("enters_pods", [False, True], ids=["default", "podNamespaces"])
def test_on_netkit_egress_is_shaped_and_ingress_needs_the_pods_namespaces(tmp_path, enters_pods):
    programs = compiled(cilium.SOURCE, tmp_path)
    with cilium.cilium_node(programs, ["web"], kind="tcx", host_routing=True, netkit=True) as rig:
        options = {"ebpf": {"podNamespaces": str(rig.folder / "netns")}} if enters_pods else {}
        with installed(rig, workloads=[limited(rig, "web")], backendOptions=options) as daemon:
            daemon.capabilities |= {"SYS_ADMIN"} if enters_pods else set()
            daemon.start()
            with Streams(rig, {"web": outside(rig)[0]}) as streams:
                ingress = about(LIMIT_BPS) if enters_pods else at_least(2 * LIMIT_BPS)
                expected = {"web egress": about(LIMIT_BPS), "web ingress": ingress}
                assert_rates(streams.counters, expected, within_s=15, windows=1, window_s=1)
                verdicts = {"verified"} if enters_pods else {"verified", "bypassed"}
                wait_until(lambda: daemon.verdicts(["web"]) == verdicts)
                hints = {
                    code: "podNamespaces" in finding["hint"] for code, finding in daemon.problems().items()
                }
                assert hints == ({} if enters_pods else {"shaping-bypassed": True})

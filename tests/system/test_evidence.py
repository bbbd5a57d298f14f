"""The daemon's verdicts agree with what happens to real traffic, on both backends, by tcx and by clsact."""

import contextlib
import itertools
import json
import signal
import socket
import time

import pytest

from netqos.linux import bpf
from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import DEADLINE_S, document, netqosctl, workload
from netqos.rig.devices import batch
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.rig.processes import run_tool
from netqos.rig.traffic import Datagrams, Traffic
from testbed.bpf.node import ifindex
from testbed.bpf.programs import compiled
from testbed.environment import ROOT
from testbed.pod_networks.cilium import cilium_node
from testbed.setups.confined import RIGHTS, ConfinedDaemon
from testbed.waiting import wait_until
from tests.system.direct_packets import send_direct_packets

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf", "bridge")

LIMITS = {"egress": "1M", "ingress": "1M"}
VERIFIED, BYPASSED, SILENT, UNCHECKED = (
    [name] * 2 for name in ("verified", "bypassed", "no-traffic-yet", "not-checked")
)
PORTS = itertools.count(6100)


class Agent(ConfinedDaemon):
    def pod(self, name):
        return self.client.get(f"/v1/explain/workload:{name}")["pod"]

    def verdicts(self):
        pods = self.client.get("/v1/pods")["pods"]
        return {pod["name"]: [entry["verdict"] for entry in pod["evidence"].values()] for pod in pods}

    def expect(self, **verdicts):
        with contextlib.suppress(AssertionError):
            wait_until(lambda: self.check() or self.verdicts() == verdicts)
        assert self.verdicts() == verdicts

    def warnings(self):
        status = self.client.get("/v1/status")
        findings = [
            *status["findings"],
            *(finding for backend in status["backends"].values() for finding in backend["findings"]),
        ]
        return [
            finding
            for finding in findings
            if finding["severity"] != "info" and finding["code"] != "not-enforced-guarantees"
        ]

    def bypass(self):
        (finding,) = (warning for warning in self.warnings() if warning["code"] == "shaping-bypassed")
        return finding

    def shown(self, *arguments):
        return " ".join(run_tool(netqosctl(self, arguments)).stdout.split())


@contextlib.contextmanager
def agent_on(rig, backend, hook="tcx", *, limits=LIMITS, rights="", **more):
    """Run the daemon with a limit on every pod but `free`."""
    workloads = [
        workload(rig, name, Level.L1, limits={} if name == "free" else limits)
        for name in (*rig.pods, *rig.host_pods)
    ]
    with backend_sections(backend) as sections:
        settings = document(rig, {}, workloads=workloads, **sections, **more)
        agent = Agent(rig, settings)
        agent.rights, agent.hook, agent.settings = rights or RIGHTS[backend], hook, settings
        agent.start(timeout_s=120)
        yield agent
        agent.stop()


def chat(client, server, address, rate_bps=200_000):
    """Start UDP that is echoed, until the rig ends. Return the sending process."""
    family, place = socket.AF_INET6 if ":" in address else socket.AF_INET, (address, next(PORTS))

    def echo():
        with socket.socket(family, socket.SOCK_DGRAM) as listener:
            listener.bind(place)
            while True:
                listener.sendto(*listener.recvfrom(2000))

    def send():
        with socket.socket(family, socket.SOCK_DGRAM) as sender:
            while True:
                sender.sendto(bytes(1000), place)
                time.sleep(8000 / rate_bps)

    server.fork(echo)
    return client.fork(send)


def is_counted(rig, name):
    """Check whether the counting programs are on a pod's device."""
    link = rig.pod(name).link
    index = ifindex(rig.node, link)
    with rig.node.entered():
        names = [bpf.program(identity).name for identity in bpf.attached(index, "ingress")]
    return (
        "netqos_count"
        in " ".join(names) + rig.node.run(["tc", "filter", "show", "dev", link, "ingress"]).stdout
    )


def erase_classes(rig):
    rule = "type filter hook postrouting priority 50; meta priority set 0;"
    rig.node.run(["nft", f"table inet other {{ chain late {{ {rule} }}; }}"])


@pytest.mark.parametrize(
    ("backend", "hook", "network"),
    [
        ("tc", "tcx", "routed-masquerade"),
        ("tc", "clsact", "bridge"),
        ("ebpf", "tcx", "bridge"),
        ("ebpf", "clsact", "routed"),
    ],
)
def test_shaped_traffic_is_verified_and_local_traffic_raises_nothing(backend, hook, network):
    with (
        Rig(pods=("free", "flooding", "mixed", "local"), network=NETWORKS[network]) as rig,
        agent_on(rig, backend, hook) as agent,
        Traffic(rig) as traffic,
    ):
        chat(rig.pod("free"), rig.wire, rig.wire.address6)
        chat(rig.pod("flooding"), rig.wire, rig.wire.address, 3e6)
        chat(rig.pod("mixed"), rig.pod("local"), rig.pod("local").address, 2e6)
        chat(rig.pod("local"), rig.node, rig.node.address)
        chat(rig.node, rig.wire, rig.wire.address, 3e6)
        traffic.tcp("mixed", family=6).start()
        traffic.udp_download("mixed", Datagrams(rate_bps=3_000_000)).start()
        agent.expect(free=VERIFIED, flooding=VERIFIED, mixed=VERIFIED, local=SILENT)
        wait_until(lambda: [name for name in rig.pods if is_counted(rig, name)] == ["mixed", "local"])
        agent.client.request("POST", "/v1/reconcile")
        assert agent.warnings() == []
        assert agent.client.get("/v1/status")["backends"][backend]["repairs"] == 0
        assert "pods 3 verified, 1 no traffic yet" in agent.shown("status")
        agent.configure(agent.settings | {"node": agent.settings["node"] | {"mode": "observe"}})
        wait_until(lambda: not any(is_counted(rig, name) for name in rig.pods))
        wait_until(lambda: "clsact" not in rig.node.run(["tc", "qdisc", "show"]).stdout)


def test_a_bypass_is_one_warning_and_ends_with_its_cause():
    with Rig(pods=("free", "limited")) as rig, agent_on(rig, "tc", "clsact") as agent:
        erase_classes(rig)
        chat(rig.pod("free"), rig.wire, rig.wire.address)
        chat(rig.pod("limited"), rig.wire, rig.wire.address6)
        agent.expect(free=BYPASSED, limited=BYPASSED)
        assert [warning["code"] for warning in agent.warnings()] == [
            "shaping-bypassed",
            "class-set-by-others",
        ]
        assert (agent.bypass()["subject"], "`backends`" in agent.bypass()["hint"]) == ("2 pods", True)
        assert [limit["enforced_by"] for limit in agent.pod("limited")["limits"].values()] == [[], []]
        assert "ingress bypassed" in agent.shown("explain", "free")
        doctor = rig.node.run(netqosctl(agent, ["doctor", "--json"]), check=False, timeout_s=120)
        (check,) = (check for check in json.loads(doctor.stdout)["checks"] if check["name"] == "pod network")
        assert (check["verdict"], "`backends`" in check["hint"]) == ("warn", True)
        rig.node.run(["nft", "delete table inet other"])
        agent.expect(free=VERIFIED, limited=VERIFIED)
        assert agent.pod("limited")["limits"]["egress"]["enforced_by"] == ["tc"]
        wait_until(lambda: not is_counted(rig, "free"))


@pytest.mark.parametrize("limits", [{"egress": "1M"}, {"egressPacketRate": 1000}], ids="".join)
def test_another_nic_matters_only_to_workloads_with_a_limit(limits):
    with Rig(pods=("free", "limited"), host_pods=("hosted",)) as rig:
        ends = f"link add nic2 up type veth peer name far2 netns {rig.wire.path}"
        batch(rig.node, [ends, "addr add 198.19.0.2/24 dev nic2"])
        routes = [f"route add {pod.address} via 198.19.0.2" for pod in rig.pods.values()]
        batch(rig.wire, ["link set far2 up", "addr add 198.19.0.1/24 dev far2", *routes])
        with agent_on(rig, "tc", limits=limits) as agent:
            for pod in rig.pods.values():
                chat(pod, rig.wire, "198.19.0.1")
            wait_until(lambda: agent.verdicts()["limited"][0] == "bypassed")
            assert (agent.bypass()["subject"], "nic2" in agent.bypass()["hint"]) == ("workload limited", True)
            assert agent.verdicts()["hosted"] == UNCHECKED
            named = ["nic2" in entry["detail"] for entry in agent.pod("hosted")["evidence"].values()]
            assert named == [True, False]


@pytest.mark.kernel("vxlan")
def test_the_hint_for_an_overlay_on_another_nic_names_only_the_nic():
    with Rig(pods=("limited",)) as rig:
        pod = rig.pod("limited")
        batch(rig.node, [f"link add nic2 up type veth peer name far2 netns {rig.wire.path}"])
        for end, nic, own, other in ((rig.node, "nic2", 2, 1), (rig.wire, "far2", 1, 2)):
            overlay = f"link add flannel.1 up type vxlan id 1 dev {nic} remote 198.19.0.{other} dstport 8472"
            addresses = [f"addr add 198.19.0.{own}/24 dev {nic}", f"addr add 198.19.1.{own}/24 dev flannel.1"]
            batch(end, [f"link set {nic} up", overlay, *addresses])
        batch(rig.wire, [f"route add {pod.address} via 198.19.1.2"])
        with agent_on(rig, "tc") as agent:
            chat(pod, rig.wire, "198.19.1.1")
            wait_until(lambda: agent.verdicts()["limited"][0] == "bypassed")
            assert agent.bypass()["hint"].startswith("add nic2 to node.uplinks")


def test_pods_that_keep_changing_their_level_are_never_bypassed():
    names = [f"pod{number}" for number in range(4)]
    with Rig(pods=names) as rig, agent_on(rig, "tc") as agent:
        for pod in rig.pods.values():
            chat(pod, rig.wire, rig.wire.address, 500_000)
        agent.expect(**dict.fromkeys(names, VERIFIED))
        levels = itertools.cycle((Level.L2, Level.L1))
        for pause_s in itertools.islice(itertools.cycle((1.1, 1.9, 1.4)), 24):
            level = next(levels)
            workloads = [workload(rig, name, level, limits=LIMITS) for name in names]
            agent.configure(agent.settings | {"workloads": workloads})
            agent.signal(signal.SIGHUP)
            time.sleep(pause_s)
            assert agent.verdicts() == dict.fromkeys(names, VERIFIED)
        erase_classes(rig)
        agent.expect(**dict.fromkeys(names, BYPASSED))


def test_direct_packets_do_not_deny_the_limit_of_a_pod_that_is_verified_afterwards():
    with Rig(pods=("busy", "silent")) as rig, agent_on(rig, "tc") as agent:
        rig.node.call(send_direct_packets, rig.uplink)
        wait_until(lambda: "direct-packets" in [finding["code"] for finding in agent.warnings()])
        chat(rig.pod("busy"), rig.wire, rig.wire.address)
        agent.expect(busy=VERIFIED, silent=SILENT)
        assert [agent.pod(name)["limits"]["egress"]["enforced_by"] for name in rig.pods] == [["tc"], []]


def test_without_bpf_agreement_is_verified_and_a_bypass_still_warns():
    with Rig(pods=("free",)) as rig, agent_on(rig, "tc", rights="+net_admin,+dac_override") as agent:
        chat(rig.pod("free"), rig.wire, rig.wire.address)
        agent.expect(free=VERIFIED)
        erase_classes(rig)
        agent.expect(free=UNCHECKED)
        assert "CAP_BPF" in agent.pod("free")["evidence"]["egress"]["detail"]
        wait_until(lambda: "claimed-unclassed" in [warning["code"] for warning in agent.warnings()])


def test_a_pod_keeps_its_device_across_a_restart_when_a_neighbour_takes_its_address():
    with Rig(pods=("free", "forger"), network=NETWORKS["bridge"]) as rig, agent_on(rig, "tc") as agent:
        free, forger = rig.pods.values()
        agent.expect(free=SILENT, forger=SILENT)
        agent.stop()
        forger.set_sysctls({"net/ipv4/conf/all/arp_ignore": 8})  # so that the traffic still reaches its owner
        batch(forger, ["addr flush dev eth0", f"addr add {free.address}/32 dev eth0"])
        agent.start(timeout_s=120)
        chat(free, rig.wire, rig.wire.address)
        agent.expect(free=VERIFIED, forger=SILENT)


def test_filters_add_no_qdisc_return_after_removal_and_go_with_cleanup():
    with Rig(pods=("bare", "hooked")) as rig:
        bare, hooked = rig.pods.values()
        rig.node.run(["tc", "qdisc", "add", "dev", hooked.link, "clsact"])
        with agent_on(rig, "tc", "clsact", limits={"egress": "1M"}, policy={"enable": False}) as agent:
            chat(bare, hooked, hooked.address)
            wait_until(lambda: is_counted(rig, "hooked"))
            filters = rig.node.run(["tc", "filter", "show", "dev", hooked.link, "ingress"]).stdout
            assert " handle 0x1 " not in filters, "other agents take that handle for their own"
            rig.node.run(["tc", "filter", "del", "dev", hooked.link, "ingress"])
            wait_until(lambda: "clsact" in agent.pod("bare")["evidence"]["egress"]["detail"])
            rig.node.run(["tc", "qdisc", "add", "dev", bare.link, "ingress"])
            wait_until(lambda: is_counted(rig, "hooked"))
            agent.kill()
            cleanup = netqosctl(agent, ["cleanup", "--config", str(agent.paths.config)])
            rig.node.run(cleanup, timeout_s=DEADLINE_S)
            assert not is_counted(rig, "hooked")
            assert "clsact" in rig.node.run(["tc", "qdisc", "show", "dev", hooked.link]).stdout


def test_ingress_past_the_host_side_device_is_not_shown_as_enforced(tmp_path):
    programs = compiled(ROOT / "testbed/pod_networks/cilium.bpf.c", tmp_path)
    with (
        cilium_node(programs, ("limited",), kind="clsact", host_routing=True) as rig,
        agent_on(rig, "ebpf", rights="+all") as agent,
    ):
        chat(rig.pod("limited"), rig.wire, rig.wire.address)
        agent.expect(limited=["verified", "bypassed" if bpf.counts_peer_redirects() else "no-traffic-yet"])
        assert [limit["enforced_by"] for limit in agent.pod("limited")["limits"].values()] == [["ebpf"], []]
        assert any("podNamespaces" in warning["hint"] for warning in agent.warnings())
        agent.stop()
        agent.settings["backendOptions"]["ebpf"]["podNamespaces"] = str(rig.folder / "netns")
        agent.configure(agent.settings)
        agent.start(timeout_s=120)
        agent.expect(limited=VERIFIED)


@pytest.mark.kernel("fq_codel")
def test_what_fq_codel_drops_is_no_bypass():
    """Under Debian's kernel, this also shows that an older verifier accepts the programs without CAP_PERFMON."""
    options = {"tc": {"queue": "fq_codel"}}
    with Rig(pods=("limited",)) as rig, agent_on(rig, "tc", backendOptions=options) as agent:
        chat(rig.pod("limited"), rig.wire, rig.wire.address, 5e6)
        chat(rig.pod("limited"), rig.node, rig.node.address, 2e6)
        wait_until(lambda: is_counted(rig, "limited"))
        wait_until(lambda: any(counter["sent_bytes"] > 1e6 for counter in agent.pod("limited")["counters"]))
        agent.expect(limited=VERIFIED)

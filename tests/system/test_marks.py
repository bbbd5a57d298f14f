"""`policy.dscp` under the running daemon: the marks with which packets arrive on the wire."""

import contextlib
import os
import re
import socket
from dataclasses import replace

import pytest

from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import document, netqosctl, running, workload
from netqos.rig.devices import batch
from netqos.rig.networks import NETWORKS, PODS, REMOTE_PODS, ROUTED, WIRE
from netqos.rig.node import Rig
from testbed.checks.marks import PORT, UNMARKED, Bits, arriving_bits
from testbed.features import find
from testbed.namespaces.foreign import limit_as_cni
from testbed.waiting import wait_until, wait_until_applied
from tests.kernel.ebpf import tunnels
from tests.kernel.ebpf.shaped import REMOTE
from tests.system.lacking import environment_without

CS1, AF21, AF41, EF, CS6 = 8, 18, 34, 46, 48
MARKS = {"l0": "af41", "l2": "cs1"}
LEVELS = {"web": Level.L0, "db": Level.L1, "batch": Level.L2}
RULED = {"ruled-db": Level.L1, "ruled-batch": Level.L2}
AF21_PORT, ZERO_PORT, L0_PORT, LIMITED_PORT = range(PORT + 1, PORT + 5)
UDP_ENCAP, UDP_ENCAP_ESPINUDP = 100, 2
NETWORK_NAMES = (
    "routed",
    "bridge-masquerade",
    "vxlan-masquerade",
    "vxlan-ipv6",
    "macvlan",
    "ipvlan",
    "vlan-on-bond",
)

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "clsact", "nft-egress", "nft-dscp")
on_both = pytest.mark.parametrize("backend", ["tc", pytest.param("ebpf", marks=pytest.mark.kernel("bpf"))])
with_and_without_limits = pytest.mark.parametrize(
    "is_limited", [False, True], ids=["unlimited", "bandwidth-plugin"]
)


def rule(port, **actions):
    return {
        "matchs": [{"type": "port", "expr": f"={port}"}],
        "actions": [{"action": action, "value": value} for action, value in actions.items()],
    }


TO_L0 = rule(L0_PORT, **{"qos-class": "l0"})
RULES = [
    rule(AF21_PORT, dscp="af21"),
    rule(ZERO_PORT, dscp="0"),
    TO_L0,
    rule(LIMITED_PORT, dscp="af21", bandwidth_max="5M"),
]


def configuration(rig, marks=MARKS, *, rules=RULES, **more):
    names = [*rig.pods, *rig.host_pods]
    workloads = [workload(rig, name, LEVELS[name]) for name in names if name in LEVELS]
    workloads += [
        workload(rig, name, RULED[name], rules={"egress": rules}) for name in names if name in RULED
    ]
    return document(rig, {}, policy={"enable": True, "dscp": marks}, workloads=workloads) | more


@contextlib.contextmanager
def marking(rig, backend, marks=MARKS, *, is_limited=False, **more):
    """Provide the daemon, and a function that replaces its configuration. A CNI may limit each pod's egress."""
    for name in rig.pods if is_limited else ():
        limit_as_cni(rig, name, tx="100mbit", ifb=f"bwp-{name}")
    with (
        backend_sections(backend) as sections,
        running(rig, configuration(rig, marks, **more) | sections) as daemon,
    ):

        def configure(marks, **more):
            daemon.configure(configuration(rig, marks, **more) | sections)

        if is_limited and backend == "ebpf" and not find("tcx").is_present:
            wait_until_only_the_ingress_is_refused(daemon, rig)
        else:
            wait_until_applied(daemon)
        yield daemon, configure


def wait_until_only_the_ingress_is_refused(daemon, rig):
    """Without tcx, the CNI's `ingress` qdisc keeps ebpf off each pod's ingress. The marks must work all the same."""

    def is_refused(status):
        result = status["backends"]["ebpf"]["last_result"]
        subjects = [failure["subject"] for failure in result["failures"]] if result else []
        return len(subjects) == len(rig.pods) and all("netqos_to_pod" in subject for subject in subjects)

    daemon.client.wait_until("/v1/status", is_refused)


def to_wire(rig, name, **datagram):
    return arriving_bits(rig, rig.place(name), rig.wire, rig.wire.address, **datagram)


def explained(rig, daemon, name):
    return " ".join(rig.node.run(netqosctl(daemon, ["explain", f"workload:{name}"])).stdout.split())


def assert_marks(rig, receiver, address, *, socket_mark):
    """`socket_mark` is what the outermost header has for a socket with EF, if netqos leaves it alone."""

    def bits(name, port=PORT, sent=UNMARKED):
        return arriving_bits(rig, rig.pod(name), receiver, address, port=port, sent=sent)

    assert bits("web") == Bits(AF41)
    assert bits("batch") == Bits(CS1)
    assert [bits("batch", sent=Bits(EF, ecn)) for ecn in (1, 2)] == [Bits(CS1, 1), Bits(CS1, 2)]
    assert bits("db", sent=Bits(EF, 1)) == bits("ruled-db", sent=Bits(EF, 1)) == Bits(socket_mark, 1)
    for name in RULED:
        assert bits(name, AF21_PORT, Bits(EF, 2)) == Bits(AF21, 2)
        assert bits(name, ZERO_PORT, Bits(EF)) == UNMARKED
        assert bits(name, L0_PORT) == Bits(AF41)
        assert bits(name, LIMITED_PORT) == Bits(AF21)
    # A socket cannot claim the value of a rule that does not match.
    assert {bits("ruled-batch", sent=Bits(dscp)) for dscp in (0, AF21, AF41, EF, CS6)} == {Bits(CS1)}


def network_case(name):
    return pytest.param(NETWORKS[name], id=name, marks=pytest.mark.kernel(*NETWORKS[name].features))


@on_both
@pytest.mark.parametrize("network", [network_case(name) for name in NETWORK_NAMES])
def test_the_outermost_header_gets_the_mark_of_the_rule_or_the_level(backend, network):
    with Rig((*LEVELS, *RULED), network=network) as rig, marking(rig, backend):
        receiver = rig.remote or rig.wire
        for address in filter(None, (receiver.address, receiver.address6)):
            assert_marks(rig, receiver, address, socket_mark=0 if network.overlay else EF)


@on_both
@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=pytest.mark.kernel(kind)) for kind in ("geneve", "ipip")]
)
def test_other_overlays_are_marked_like_vxlan(backend, kind):
    with Rig((*LEVELS, *RULED)) as rig:
        for end, other in ((rig.node, rig.wire), (rig.wire, rig.node)):
            link = "type geneve id 1" if kind == "geneve" else "type ipip"
            batch(end, [f"link add {tunnels.TUNNEL} up {link} remote {other.address}"])
        tunnels.route_pods(rig)
        with marking(rig, backend):
            assert_marks(rig, rig.wire, REMOTE, socket_mark=0)


@on_both
@pytest.mark.parametrize("network", [network_case(name) for name in NETWORK_NAMES[:3]])
def test_pods_behind_the_bandwidth_plugin_are_marked(backend, network):
    with Rig((*LEVELS, *RULED), network=network) as rig:
        receiver = rig.remote or rig.wire
        with marking(rig, backend, is_limited=True):
            for address in filter(None, (receiver.address, receiver.address6)):
                assert_marks(rig, receiver, address, socket_mark=0 if network.overlay else EF)


@on_both
def test_a_rule_that_only_changes_the_level_changes_the_mark(backend):
    with Rig(("ruled-batch",)) as rig, marking(rig, backend, rules=[TO_L0]):
        assert to_wire(rig, "ruled-batch", port=L0_PORT) == Bits(AF41)
        assert to_wire(rig, "ruled-batch", sent=Bits(AF41)) == Bits(CS1)


@on_both
@pytest.mark.kernel("cgroup", "nft-socket")
def test_the_host_keeps_its_marks_and_a_host_network_pod_keeps_that_of_bgp(backend):
    with Rig(host_pods=("batch",)) as rig, marking(rig, backend):
        for sent in (UNMARKED, Bits(EF), Bits(CS6, 1)):
            assert arriving_bits(rig, rig.node, rig.wire, rig.wire.address, sent=sent) == sent
        assert to_wire(rig, "batch") == to_wire(rig, "batch", sent=Bits(EF)) == Bits(CS1)
        assert to_wire(rig, "batch", sent=Bits(CS6)) == Bits(CS6)


def count_on_wire(rig, *matches):
    """Count each packet on the wire under its first match. Return a function that reads the counts."""
    rules = "; ".join(f"{match} counter accept" for match in matches)
    chain = f"chain in {{ type filter hook ingress device wire0 priority 0; {rules}; }}"
    rig.wire.run(["nft", "-f", "-"], text=f"table netdev seen {{ {chain}; }}")

    def counts():
        listed = rig.wire.run(["nft", "list", "table", "netdev", "seen"]).stdout
        return [int(count) for count in re.findall(r"packets (\d+)", listed)]

    return counts


@on_both
def test_tcp_is_marked_in_every_segment_and_arrives_whole(backend):
    with Rig(("batch",), network=replace(ROUTED, masquerade=True)) as rig:
        batch(rig.node, [f"link set {rig.uplink} gso_max_segs 1"])  # the node splits what it has marked
        counts = count_on_wire(rig, "tcp dport 5000 ip dscp 8", "tcp dport 5000 ip6 dscp 8", "tcp dport 5000")
        with marking(rig, backend):
            for address in (rig.wire.address, rig.wire.address6):
                payload = os.urandom(500_000)
                assert upload(rig, address, payload) == payload
        ipv4, ipv6, unmarked = counts()
    assert min(ipv4, ipv6) > 300
    assert unmarked == 0


@on_both
def test_the_acks_of_a_connection_under_an_ingress_rule_are_marked(backend):
    with Rig(("batch",)) as rig:
        limited = workload(rig, "batch", Level.L2, rules={"ingress": [rule(PORT, bandwidth_max="5M")]})
        counts = count_on_wire(rig, "tcp dport 5000 ip dscp 8", "tcp dport 5000")
        with marking(rig, backend, workloads=[limited]):
            upload(rig, rig.wire.address, b"after the handshake's bare ACK")
        marked, unmarked = counts()
    assert marked >= 3
    assert unmarked == 0


def upload(rig, address, payload):
    def send():
        with socket.create_connection((address, PORT)) as connection:
            connection.sendall(payload)

    with rig.wire.entered():
        listener = socket.create_server(
            (address, PORT), family=socket.AF_INET6 if ":" in address else socket.AF_INET
        )
    with listener:
        sending = rig.pod("batch").fork(send)
        with listener.accept()[0] as connection, connection.makefile("rb") as stream:
            received = stream.read()
    sending.result()
    return received


@on_both
def test_changes_apply_while_the_daemon_runs_and_explain_follows(backend):
    def wait_for(dscp):
        wait_until(lambda: to_wire(rig, "batch", sent=Bits(EF)) == Bits(dscp))

    with Rig(("batch",)) as rig, marking(rig, backend, {}) as (daemon, configure):
        assert to_wire(rig, "batch", sent=Bits(EF)) == Bits(EF)
        assert "dscp" not in explained(rig, daemon, "batch")
        configure(MARKS)
        wait_for(CS1)
        wait_until_applied(daemon)
        assert "egress dscp 8 (cs1) from policy.dscp " in explained(rig, daemon, "batch")
        answer = daemon.client.get("/v1/explain/workload:batch")
        assert [entry["by"] for entry in answer["enforcement"] if entry["what"] == "dscp"] == [[backend]]
        configure({"l2": 0})
        wait_for(0)
        configure(MARKS, workloads=[workload(rig, "batch", Level.L0)])
        wait_for(AF41)
        configure({})
        wait_for(EF)
        assert "marks" not in rig.node.run(["nft", "list", "ruleset"]).stdout
        for switched_off in ({"policy": {"enable": False, "dscp": MARKS}}, observing(rig)):
            configure(MARKS)
            wait_for(CS1)
            configure(MARKS, **switched_off)
            wait_for(EF)
            wait_until(lambda: "from policy.dscp, not enforced" in explained(rig, daemon, "batch"))
        assert "repair" not in daemon.paths.log.read_text()


def observing(rig):
    return {"node": {**configuration(rig)["node"], "mode": "observe"}}


@on_both
def test_marks_last_as_long_as_the_shaping_does(backend):
    with Rig(("batch",)) as rig, marking(rig, backend) as (daemon, configure):
        daemon.stop()
        assert to_wire(rig, "batch") == Bits(CS1)
        rig.node.run(netqosctl(daemon, ["cleanup", "--config", str(daemon.paths.config)]), timeout_s=120)
        assert to_wire(rig, "batch") == UNMARKED
        configure(MARKS, onExit="restore")
        daemon.start()
        wait_until(lambda: to_wire(rig, "batch") == Bits(CS1))
        daemon.stop(timeout_s=60)
        assert to_wire(rig, "batch") == UNMARKED


@pytest.mark.kernel("vxlan", "bridge")
@with_and_without_limits
def test_a_saved_firewall_with_marks_loads_again(is_limited):
    with (
        Rig((*LEVELS, *RULED), network=NETWORKS["vxlan"]) as rig,
        marking(rig, "tc", is_limited=is_limited) as (daemon, _configure),
    ):
        daemon.stop()
        saved = rig.node.run(["nft", "list", "ruleset"]).stdout
        rig.node.run(["nft", "-f", "-"], text=f"flush ruleset\n{saved}")
        for address in (rig.remote.address, rig.remote.address6):
            assert_marks(rig, rig.remote, address, socket_mark=0)
        assert_only_the_hosts_esp_is_marked(rig)


def test_deleted_marks_are_repaired():
    with Rig(("batch",)) as rig, marking(rig, "tc"):
        rig.node.run(["nft", "flush", "map", "netdev", "netqos_edge", "marks"])
        wait_until(lambda: to_wire(rig, "batch") == Bits(CS1))


@on_both
@pytest.mark.kernel("esp")
@pytest.mark.parametrize("is_in_udp", [False, True], ids=["plain", "in-udp"])
@with_and_without_limits
def test_esp_stays_unmarked(backend, is_in_udp, is_limited):
    ends = f"src {WIRE.host(2, 4)} dst {WIRE.host(1, 4)} proto esp"
    encapsulation = "encap espinudp 4500 4500 0.0.0.0" if is_in_udp else ""
    state = f"xfrm state add {ends} spi 256 mode tunnel enc cipher_null '' {encapsulation}"
    policy = f"xfrm policy add src {PODS.v4} dst {REMOTE_PODS.v4} dir out tmpl {ends} mode tunnel"
    with Rig((*LEVELS, *RULED)) as rig, marking(rig, backend, is_limited=is_limited):
        batch(rig.node, [state, policy])
        accepting = policy.replace("dir out", "dir in")
        batch(rig.wire, [state, accepting, f"addr add {REMOTE} dev lo"])
        with rig.wire.entered(), socket.socket(type=socket.SOCK_DGRAM) as decapsulating:
            decapsulating.bind(("", 4500))
            decapsulating.setsockopt(socket.IPPROTO_UDP, UDP_ENCAP, UDP_ENCAP_ESPINUDP)
            for name, port in (
                ("web", PORT),
                ("batch", PORT),
                ("ruled-batch", PORT),
                ("ruled-batch", AF21_PORT),
                ("ruled-batch", LIMITED_PORT),
            ):
                bits = arriving_bits(rig, rig.pod(name), rig.wire, REMOTE, port=port, sent=Bits(EF, 2))
                assert bits == Bits(0, 2)
        assert to_wire(rig, "batch") == Bits(CS1)


@on_both
@with_and_without_limits
def test_every_fragment_of_esp_stays_unmarked(backend, is_limited):
    def send(family, address):
        with socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_ESP) as sender:
            sender.sendto(bytes(4000), (address, 0))

    with Rig(("batch",)) as rig, marking(rig, backend, is_limited=is_limited):
        counts = count_on_wire(
            rig, "ip protocol 50 ip dscp 0", "ip6 nexthdr 44 ip6 dscp 0", "meta length > 500"
        )
        rig.pod("batch").call(send, socket.AF_INET, rig.wire.address)
        rig.pod("batch").call(send, socket.AF_INET6, rig.wire.address6)
        wait_until(lambda: sum(counts()) == 6)
        assert counts() == [3, 3, 0]


def assert_only_the_hosts_esp_is_marked(rig):
    """Send EF from port 4500, from the host and from the pod `batch`, with both IP versions."""

    def send():
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sender:
            sender.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, EF << 2)
            sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_TCLASS, EF << 2)
            sender.bind(("", 4500))
            for address in (f"::ffff:{rig.wire.address}", rig.wire.address6):
                sender.sendto(b"encrypted", (address, PORT))

    matches = [f"udp sport 4500 {header} dscp {dscp}" for dscp in (EF, 0) for header in ("ip", "ip6")]
    counts = count_on_wire(rig, *matches, "udp sport 4500")
    rig.node.call(send)
    wait_until(lambda: sum(counts()) == 2)
    assert counts() == [1, 1, 0, 0, 0]
    rig.pod("batch").call(send)
    wait_until(lambda: sum(counts()) == 4)
    assert counts() == [1, 1, 1, 1, 0]


def test_esp_is_cleared_in_postrouting_only_while_a_limited_pod_is_marked():
    def listed():
        return rig.node.run(["nft", "list", "table", "inet", "netqos"]).stdout

    with Rig(("batch",)) as rig, marking(rig, "tc", {}, is_limited=True) as (daemon, configure):
        assert "postrouting" not in listed()
        configure(MARKS)
        wait_until(lambda: "postrouting" in listed())
        wait_until_applied(daemon)
        assert_only_the_hosts_esp_is_marked(rig)
        configure({})
        wait_until(lambda: "postrouting" not in listed())
        configure(MARKS)
        wait_until(lambda: "postrouting" in listed())
        assert "repair" not in daemon.paths.log.read_text()
        rig.node.run(["tc", "qdisc", "del", "dev", rig.pod("batch").link, "ingress"])
        wait_until(lambda: "postrouting" not in listed())


@on_both
@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=pytest.mark.kernel(kind, "cgroup")) for kind in ("wireguard", "tun")]
)
def test_a_tunnel_that_makes_new_packets_loses_the_mark_and_explain_says_so(backend, kind):
    with Rig(("batch",), host_pods=("web",)) as rig, contextlib.ExitStack() as stack:
        if kind == "tun":
            stack.enter_context(tunnels.process_tunnel(rig))
        else:
            tunnels.add_wireguard(rig)
        tunnels.route_pods(rig)
        daemon, _configure = stack.enter_context(marking(rig, backend))
        for name in ("batch", "web"):
            assert arriving_bits(rig, rig.place(name), rig.wire, REMOTE) == UNMARKED
        assert to_wire(rig, "batch") == Bits(CS1)
        answer = daemon.client.get("/v1/explain/workload:batch")
    (finding,) = (finding for finding in answer["findings"] if finding["subject"] == "policy.dscp")
    assert (finding["code"], finding["severity"]) == ("not-enforced", "info")
    assert tunnels.TUNNEL in finding["message"]
    assert [entry["enforced"] for entry in answer["enforcement"] if entry["what"] == "dscp"] == [True]


def test_tc_says_that_it_cannot_mark_without_the_edge_table():
    with Rig(("batch",)) as rig, running(rig, configuration(rig), env=environment_without("fwd")) as daemon:
        assert to_wire(rig, "batch") == UNMARKED
        findings = daemon.client.get("/v1/status")["backends"]["tc"]["findings"]
        text = explained(rig, daemon, "batch")
    assert ("not-enforced", "policy.dscp") in {(finding["code"], finding["subject"]) for finding in findings}
    assert "egress dscp 8 (cs1) from policy.dscp, not enforced" in text

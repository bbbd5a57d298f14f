"""With its defaults, netqos holds limits and guarantees on every pod network, and its status says what is true."""

import contextlib
import itertools
from dataclasses import dataclass, replace

import pytest

from netqos.linux.bpf import counts_peer_redirects
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import workload
from netqos.rig.meter import Meter, Source, tcp_framing
from netqos.rig.networks import OUTSIDE, SERVICES
from netqos.rig.traffic import TcpDownload, TcpFlow
from testbed.features import find
from testbed.pod_networks.catalog import POD_NETWORKS, outside
from testbed.rates import assert_rates, at_least, at_most
from testbed.waiting import eventually, wait_until
from tests.system.lacking import AZURE_LINUX, environment_without
from tests.system.podnetworks.installation import GUARANTEES_BPS, LIMIT_BPS, installed, limited
from tests.system.podnetworks.streams import Streams

pytestmark = [pytest.mark.serial, pytest.mark.kernel("tool:iperf3")]

LIMITED = ("first", "second", "third", "fourth")
"""One pod for each peer."""
GREEDY = {"web": Level.L0, "db": Level.L1, "batch": Level.L2}
POD_NAMESPACE_CAPABILITIES = {"SYS_ADMIN"}
PORTS = itertools.count(5201)


@dataclass(frozen=True)
class Case:
    """A pod network, the kinds that its kernel lacks, the capabilities withheld, and what status must say."""

    network: str
    backend: str = ""
    lacks: tuple[str, ...] = ()
    withheld: tuple[str, ...] = ()
    verdict: str = "verified"
    warnings: tuple[str, ...] = ()
    needs: tuple[str, ...] = ()
    enters_pods: bool = False


CASES = {name: Case(name) for name in POD_NETWORKS} | {
    "macvlan": Case("macvlan", verdict="not-checked", needs=("nft-egress",)),
    "calico-ebpf": Case("calico-ebpf", enters_pods=True),
    "calico-ebpf-fq": Case("calico-ebpf", enters_pods=True, needs=("fq",)),
    "no-fib": Case("routed", "ebpf", lacks=AZURE_LINUX),
    "no-fib-no-ebpf": Case(
        "routed",
        lacks=AZURE_LINUX,
        withheld=("PERFMON",),
        warnings=("backend-fallback", "source-not-verified", "no-socket-cgroup"),
    ),
    # ebpf's guarantees need fq.
    **{f"{name}-fq": Case(name, needs=("fq",)) for name in POD_NETWORKS if name.startswith("cilium")},
}


def cases(names):
    def parameter(name):
        case = CASES[name]
        return pytest.param(
            case, id=name, marks=pytest.mark.kernel(*POD_NETWORKS[case.network].features, *case.needs)
        )

    return pytest.mark.parametrize("case", [parameter(name) for name in names])


def assert_guarantees(node, peer, direction):
    """Saturate every level with TCP. The limited pods use a part of L0's guarantee meanwhile."""
    framing = tcp_framing(mtu=node.mtu, family=peer.family)
    inner_share = framing.frame / (framing.frame + peer.tunnel_bytes)
    left_bps = GUARANTEES_BPS | {Level.L0: GUARANTEES_BPS[Level.L0] - len(node.peers) * LIMIT_BPS}
    expected = {name: at_least(0.95 * left_bps[level] * inner_share) for name, level in GREEDY.items()}
    expected[tuple(GREEDY)] = at_most(1.05 * sum(left_bps.values()))
    with contextlib.ExitStack() as running:
        sources = {}
        for name, port in zip(GREEDY, PORTS, strict=False):
            pod, is_egress = node.rig.pod(name), direction is Direction.TX
            kind = TcpFlow if is_egress else TcpDownload
            flow = kind(pod, peer.namespace, port=port, address=peer.address, congestion="cubic")
            running.callback(flow.stop)
            flow.start()
            selector = {"port": port} if is_egress else {"source_port": port, "at": pod}
            sources[name] = Source(framing=framing, **selector)
        with Meter(peer.namespace, sources) as meter:
            assert_rates(meter, expected, settle_s=1.5, windows=1, window_s=2)


def assert_limits_and_guarantees(node, streams, *, has_guarantees):
    streams.assert_limited()
    if node.restart:
        node.restart()
        streams.assert_limited()
    if has_guarantees:
        one_for_each_path = {peer.tunnel_bytes: peer for peer in reversed(node.peers)}.values()
        for peer, direction in itertools.product(one_for_each_path, Direction):
            assert_guarantees(node, peer, direction)


@cases(CASES)
def test_rates_hold_and_status_agrees(case):
    network = POD_NETWORKS[case.network]
    backend = case.backend or network.backend
    has_guarantees = backend == "tc" or find("fq").is_present
    warnings = {*case.warnings, *([] if has_guarantees else ["not-enforced-guarantees"])}
    if case.network.startswith("cilium") and not counts_peer_redirects():
        warnings.add("ebpf-ingress-may-bypass")
    with network.node((*LIMITED, *GREEDY)) as node:
        rig, peers = node.rig, dict(zip(LIMITED, node.peers, strict=False))
        workloads = [
            *(limited(rig, name) for name in peers),
            *(workload(rig, *pod) for pod in GREEDY.items()),
        ]
        options = {"ebpf": {"podNamespaces": str(rig.folder / "netns")}} if case.enters_pods else {}
        with installed(rig, workloads=workloads, backendOptions=options) as daemon:
            daemon.capabilities -= set(case.withheld)
            daemon.capabilities |= POD_NAMESPACE_CAPABILITIES if case.enters_pods else set()
            status = daemon.start(env=environment_without(*case.lacks) if case.lacks else None)
            assert status["backend_reason"].startswith(backend)
            with Streams(rig, peers) as streams:
                try:
                    assert_limits_and_guarantees(node, streams, has_guarantees=has_guarantees)
                finally:  # also if a stall skips a measurement
                    assert eventually(lambda: daemon.verdicts(peers) == {case.verdict}), daemon.status()
                    assert daemon.enforcers(peers) == {(backend,)}
                    assert daemon.problems().keys() == warnings, daemon.problems()


@cases(["cilium", "ovn"])
def test_the_wrong_backend_is_obeyed_and_reported_as_bypassed(case):
    with (
        POD_NETWORKS[case.network].node(["web"]) as node,
        installed(node.rig, workloads=[limited(node.rig, "web")], backends=["tc"]) as daemon,
    ):
        assert daemon.start()["backend_reason"] == ""
        with Streams(node.rig, {"web": node.peers[-1]}) as streams:
            if case.network == "ovn" and not find("tcx").is_present:
                # The port has no clsact qdisc for the counting programs, and adding one would block OVS's policing.
                wait_until(lambda: daemon.enforcers(["web"]) == {()})
                assert daemon.verdicts(["web"]) == {"not-checked"}
                assert "ebpf" in daemon.problems()["limit-escaped"]["hint"]
                node.rig.node.run(["tc", "qdisc", "add", "dev", node.rig.pod("web").link, "clsact"])
            wait_until(lambda: daemon.verdicts(["web"]) == {"bypassed"})
            assert daemon.enforcers(["web"]) == {()}
            assert "backends" in daemon.problems()["shaping-bypassed"]["hint"]
            streams.assert_each(at_least(2 * LIMIT_BPS))


@cases(["calico-ebpf"])
def test_a_warning_names_the_setting_that_ingress_needs(case):
    with (
        POD_NETWORKS[case.network].node(["web"]) as node,
        installed(node.rig, workloads=[limited(node.rig, "web")]) as daemon,
    ):
        assert "Calico's eBPF mode" in daemon.start()["backend_reason"]
        code = "shaping-bypassed" if counts_peer_redirects() else "ebpf-ingress-may-bypass"
        with Streams(node.rig, {"web": node.peers[0]}):
            wait_until(lambda: code in daemon.problems())
            assert "podNamespaces" in daemon.problems()[code]["hint"]


@cases(["cilium"])
def test_a_rule_on_a_services_address_matches(case):
    with POD_NETWORKS[case.network].node(LIMITED) as node:
        rig = node.rig
        through = [replace(peer, service=SERVICES.host(OUTSIDE, peer.family)) for peer in outside(rig)]
        peers = dict(zip(LIMITED, through, strict=False))
        actions = [{"action": "bandwidth_max", "value": "1M"}]
        rules = [{"matchs": [{"type": "ip", "expr": peer.service}], "actions": actions} for peer in through]
        workloads = [
            workload(rig, name, Level.L1, rules={"egress": rules, "ingress": rules}) for name in peers
        ]
        with installed(rig, workloads=workloads) as daemon:
            daemon.start()
            with Streams(rig, peers) as streams:
                streams.assert_limited()

"""Limits and guarantees of the host's ingress, and of macvlan and ipvlan pods that the real CNI plugins connect.

The tests of a datapath share one daemon, because a start is expensive in the emulator.
"""

import contextlib
import re
from dataclasses import replace

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import netqosctl, workload
from netqos.rig.meter import Meter, Source, tcp_framing, udp_framing
from netqos.rig.networks import FAMILIES, NETWORKS, OUTSIDE, SERVICES, WIRE
from netqos.rig.traffic import Datagrams, Traffic, arriving
from testbed.namespaces.line import MAX_PACKET_BYTES, limit_gso, small_tcp_window
from testbed.node.programs import CNI_FOLDER
from testbed.rates import GSO_BYTES, about, assert_rates, at_least, shares
from testbed.waiting import wait_until
from tests.system.cniplugins import subinterfaces
from tests.system.edgenode import GUARANTEES_BPS, RX, TOTAL_BPS, TX, M, datapaths, edge_node, tcp_limit

pytestmark = [
    pytest.mark.kernel("veth", "tbf", "nft", "tool:iperf3"),
    pytest.mark.serial,
]

PODS = {"web": Level.L0, "db": Level.L1, "batch": Level.L2}

HOST_LIMIT_BPS = 5 * M
STREAM = Datagrams(rate_bps=8 * M, payload=1200, segments=1)
HOST_WORKLOADS = {
    "tcp4": Level.L0,
    "tcp6": Level.L1,
    "tcp4-service": Level.L2,
    "tcp6-service": Level.L0,
    "udp4": Level.L1,
    "udp6": Level.L2,
    "udp4-service": Level.L0,
    "server": Level.L2,
}
"""The host-network workloads with an ingress limit, each named after its traffic."""

MODES = (("macvlan", "bridge"), ("ipvlan", "l2"), ("ipvlan", "l3"), ("ipvlan", "l3s"))
ROLES = {"online": Level.L0, "batch": Level.L2, "limited": Level.L1, "veth": Level.L1}
LIMITED = ("limited", "veth")
POD_LIMIT_BPS = 7 * M
"""Two pods with this limit use most of L1's guarantee."""
MIXED_PODS = {f"{role}-{direction.value}": (role, direction) for direction in Direction for role in ROLES}
"""Senders and receivers are separate pods, because a flow's ACKs would wait behind the opposite flow."""
SUBINTERFACE_PODS = [name for name, (role, _) in MIXED_PODS.items() if role != "veth"]


def workloads(rig):
    for name, level in PODS.items():
        yield workload(rig, name, level)
    for name, level in HOST_WORKLOADS.items():
        yield workload(rig, name, level, limits={"ingress": f"{HOST_LIMIT_BPS // M}M"})
    for name, (role, direction) in MIXED_PODS.items():
        limits = {direction.pod_word: f"{POD_LIMIT_BPS // M}M"} if role in LIMITED else {}
        yield workload(rig, name, ROLES[role], limits=limits)


@pytest.fixture(scope="module")
def daemon(request):
    pods = (*PODS, "veth-tx", "veth-rx")
    with edge_node(request.param, pods=pods, host_pods=("host", *HOST_WORKLOADS)) as daemon:
        for name in SUBINTERFACE_PODS:  # each test connects them in its own mode
            daemon.rig.add_pod(name, network=NETWORKS["macvlan"], connect=lambda _site: None)
        daemon.set_workloads(list(workloads(daemon.rig)), hostIngress="l1")
        daemon.start()
        yield daemon


def assert_settled_rates(meter, expected, *, window_s=0.5):
    assert_rates(meter, expected, within_s=5, settle_s=0, windows=2, window_s=window_s)


def level_window_s(daemon):
    """Return a window that is long enough for greedy levels.

    In `hold` mode, data arrives ahead of a level's rate by up to 80 ms. CUBIC gives up 30% of that lead after a loss.
    """
    return 1 if daemon.datapath == "ebpf" else 0.5


@contextlib.contextmanager
def steady_limits(daemon, *receivers):
    """In `hold` mode, keep the receivers' windows within `HELD_BYTES`, so that no loss changes the data's lead.

    Each loss would lower a low rate by 60 kB once, and the bounds could not be tight.
    """
    with contextlib.ExitStack() as stack:
        for receiver in receivers if daemon.datapath == "ebpf" else ():
            stack.enter_context(small_tcp_window(receiver))
        yield


def on(*names):
    return pytest.mark.parametrize("daemon", datapaths(*names), indirect=True, scope="module")


def limited_flow(traffic, name):
    """Return the flow that a workload is named after, and its source for a meter on the node."""
    if name == "server":
        flow = traffic.tcp(name, towards_pod=True)
        return flow, Source(port=flow.port)
    family = int(name[3])
    address = (SERVICES if name.endswith("service") else WIRE).host(OUTSIDE, family)
    if name.startswith("udp"):
        flow = traffic.udp_download(name, STREAM, address=address)
        return flow, Source(source_port=flow.port, framing=udp_framing(STREAM.payload, family=family))
    flow = traffic.download(name, address=address)
    return flow, Source(source_port=flow.port, framing=tcp_framing(family=family))


@on("tc", "ebpf", "ebpf-police")
def test_ingress_limits_of_host_network_workloads_hold(daemon):
    steady = about(HOST_LIMIT_BPS, burst_bytes=MAX_PACKET_BYTES)
    tcp = tcp_limit(daemon.client, HOST_LIMIT_BPS) if daemon.datapath == "ebpf-police" else steady
    expected = {name: steady if name.startswith("udp") else tcp for name in HOST_WORKLOADS}
    with steady_limits(daemon, daemon.rig.node), Traffic(daemon.rig) as traffic:
        flows = {name: limited_flow(traffic, name) for name in HOST_WORKLOADS}
        with Meter(daemon.rig.node, {name: source for name, (_, source) in flows.items()}) as meter:
            for flow, _ in flows.values():
                flow.start()
            assert_settled_rates(meter, expected)
    for name in HOST_WORKLOADS:
        assert [entry for entry in daemon.unenforced(name) if entry["what"] == "limit"] == []


@on("ebpf")
def test_the_mean_of_a_held_limit_is_exact_with_the_default_tcp_window(daemon):
    """CUBIC's losses move the data's lead by up to `HELD_BYTES`, which is 2.6 percent of this measurement."""
    with Traffic(daemon.rig) as traffic:
        flows = {name: limited_flow(traffic, name) for name in ("tcp4", "tcp6")}
        with Meter(daemon.rig.node, {name: source for name, (_, source) in flows.items()}) as meter:
            for flow, _ in flows.values():
                flow.start()
            assert_rates(
                meter, dict.fromkeys(flows, about(HOST_LIMIT_BPS)), settle_s=2, windows=1, window_s=8
            )


@on("tc", "ebpf")
def test_every_level_gets_its_guarantee_against_four_host_downloads(daemon):
    """The downloads share L1 with the pod `db`."""
    rig = daemon.rig
    with Traffic(rig) as traffic:
        flows = [traffic.tcp(name, towards_pod=True, streams=2) for name in PODS]
        sources = {name: arriving(rig, name, RX) for name in PODS}
        for family in FAMILIES:
            flows.append(traffic.download("host", address=WIRE.host(OUTSIDE, family), streams=2))
            sources[f"host{family}"] = Source(source_port=flows[-1].port, framing=tcp_framing(family=family))
        names = {Level.L0: "web", Level.L1: ("db", "host4", "host6"), Level.L2: "batch"}
        guarantees_bps = {names[level]: bps for level, bps in GUARANTEES_BPS[RX].items()}
        with Meter(rig.node, sources) as meter:
            for flow in flows:
                flow.start()
            expected = shares(guarantees_bps, burst_bytes=MAX_PACKET_BYTES)
            assert_settled_rates(meter, expected, window_s=level_window_s(daemon))
    downloads = daemon.client.get("/v1/status")["host_downloads"]
    assert (downloads["level"], downloads["enforced_by"]) == ("L1", [daemon.datapath])


@on("ebpf")
def test_three_greedy_levels_get_their_egress_guarantees_under_fq(daemon):
    rig = daemon.rig
    assert daemon.client.get("/v1/status")["backends"]["ebpf"]["modes"] == {"tx": "edt", "rx": "hold"}
    expected = shares(
        {name: GUARANTEES_BPS[TX][level] for name, level in PODS.items()}, burst_bytes=GSO_BYTES
    )
    with BulkFlows() as flows, Meter(rig.wire, {name: arriving(rig, name, TX) for name in PODS}) as meter:
        for name in PODS:
            flows.open(rig.pod(name), rig.wire, rig.wire.address, streams=2)
        flows.start()
        assert_rates(meter, expected, settle_s=2, window_s=1)


@on("tc")
def test_status_and_explain_show_the_classes_of_the_host(daemon):
    def netqosctl_output(*arguments):
        return daemon.rig.node.run(netqosctl(daemon, arguments)).stdout

    assert re.search("host downloads (in|set to) L1, by tc", netqosctl_output("status"))
    assert re.search(r"class 4e52:\w+ on netqos-ifb", netqosctl_output("explain", "workload:tcp4", "--all"))


def names(*pods):
    return tuple(f"{pod}/{family}" for pod in pods for family in FAMILIES)


def expected_rates():
    """Return the bounds. A packet that is charged twice halves a limit, or leaves a part of the total unused."""
    expected = {}
    for name, (role, direction) in MIXED_PODS.items():
        if role in LIMITED:
            expected[names(name)] = about(POD_LIMIT_BPS)
        else:
            expected[names(name)] = at_least(0.95 * GUARANTEES_BPS[direction][ROLES[role]])
    for direction, total_bps in TOTAL_BPS.items():
        expected[names(*(name for name, (_, own) in MIXED_PODS.items() if own is direction))] = about(
            total_bps
        )
    return {key: replace(bounds, burst_bytes=MAX_PACKET_BYTES) for key, bounds in expected.items()}


@pytest.mark.parametrize(
    ("plugin", "mode"),
    [
        pytest.param(plugin, mode, marks=pytest.mark.kernel(plugin, f"tool:{CNI_FOLDER / plugin}"))
        for plugin, mode in MODES
    ],
)
@on("tc", "ebpf")
def test_subinterface_pods_get_their_limits_and_guarantees_beside_veth_pods(daemon, plugin, mode):
    """Every pod has flows of both address families, which share its limit or its level."""
    rig, sources = daemon.rig, {}
    with (
        subinterfaces(rig, SUBINTERFACE_PODS, plugin=plugin, mode=mode),
        steady_limits(daemon, *(rig.pod(f"{role}-rx") for role in LIMITED)),
        BulkFlows() as flows,
    ):
        for name, (role, direction) in MIXED_PODS.items():
            source, sink = (rig.wire, rig.pod(name)) if direction is RX else (rig.pod(name), rig.wire)
            limit_gso(source, "wire0" if direction is RX else "eth0")
            # In L3S mode, incoming packets pass the node's prerouting hook instead of the pod's.
            metered = rig.node if mode == "l3s" and direction is RX else sink
            for family, key in zip(FAMILIES, names(name), strict=True):
                address = sink.address if family == 4 else sink.address6
                port = flows.open(source, sink, address, streams=2 if role == "batch" else 1)
                sources[key] = Source(port=port, at=metered, framing=tcp_framing(family=family))
        with Meter(rig.wire, sources) as meter:
            flows.start()
            assert_settled_rates(meter, expected_rates(), window_s=level_window_s(daemon))
        assert [key for key, counts in meter.series().counts.items() if counts[-1] < 50_000] == []
        # A pod is reported as a bypass until the daemon has seen its packets on the uplink.
        wait_until(lambda: not any(map(daemon.unenforced, MIXED_PODS)))

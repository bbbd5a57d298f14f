"""Run the daemon on every kind of pod network, and compare real traffic with the kernel's class counters.

The same tests cover both directions.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Collection, Iterator
from functools import partial

import pytest

from netqos.errors import Unsupported
from netqos.model.levels import Direction, Level
from netqos.rig.meter import tcp_framing
from netqos.rig.probes import between, outward
from netqos.rig.traffic import Datagrams, Flow, Traffic
from testbed.checks.exchange import Exchange, run_exchanges, transfer
from testbed.namespaces.line import MAX_PACKET_BYTES
from testbed.rates import assert_rates, shares
from testbed.waiting import eventually
from tests.system.networknode import (
    BULK_BYTES,
    CASES,
    GUARANTEES_BPS,
    LEVEL_MINORS,
    LOCAL_BYTES,
    MAJORS,
    PODS,
    TOTAL_BPS,
    UNKNOWN,
    Document,
    Node,
    deltas,
    node_of,
)

pytestmark = pytest.mark.kernel(
    "veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "tbf", "tool:iperf3"
)

DIRECTIONS = tuple(Direction)

SHAPING_PATHS = ("routed", "bridge", "vxlan", "second-uplink", "uplink-bridge", "host-network")
"""One network per path to a shaped device. The rest differ only in classification, which the counting tests cover."""


@pytest.fixture(scope="module")
def node(request: pytest.FixtureRequest) -> Iterator[Node]:
    try:
        with node_of(CASES[request.param]) as node:
            yield node
    except Unsupported as problem:
        pytest.skip(str(problem))


def enforced(names: Collection[str] = tuple(CASES), *, without: str = "") -> pytest.MarkDecorator:
    """Parametrize over these networks and every direction in which their levels are enforced."""
    pairs = [
        pytest.param(name, direction, marks=needs(name), id=f"{name}-{direction.value}")
        for name, case in CASES.items()
        if name in names
        for direction in DIRECTIONS
        if case.is_enforced(direction)
    ]
    pairs = [pair for pair in pairs if pair.id != without]
    return pytest.mark.parametrize(("node", "direction"), pairs, indirect=["node"], scope="module")


def networks(*names: str) -> pytest.MarkDecorator:
    """Parametrize over these networks."""
    cases = [pytest.param(name, marks=needs(name)) for name in names]
    return pytest.mark.parametrize("node", cases, indirect=True, scope="module")


def needs(name: str) -> tuple[pytest.MarkDecorator, ...]:
    """Mark the required kernel features, and group a network's tests on one worker so that they share a node."""
    return pytest.mark.xdist_group(name), pytest.mark.kernel(*CASES[name].network.features)


@enforced()
def test_every_pod_is_counted_in_its_own_class_and_level(node: Node, direction: Direction) -> None:
    talks = {
        pod: [
            Exchange(path=path, count=30 + 10 * place, question=900 + 40 * place, answer=500 + 70 * place)
            for path in outward(node.rig, pod)
        ]
        for place, pod in enumerate(PODS)
    }
    before = node.quiet(direction)
    run_exchanges([talk for own in talks.values() for talk in own])
    counted = deltas(before, node.sent(direction))
    expected = Counter[tuple[str, str]]()
    for pod, level in PODS.items():
        for device, leaf in node.leaves(pod, direction).items():
            sent = sum(carried_bytes for carried_bytes in node.carried(talks[pod], device, direction))
            expected[device, leaf] += sent
            expected[device, f"{MAJORS[direction]}:{LEVEL_MINORS[level]}"] += sent
    assert expected.total() > 0
    assert {key: counted[key] for key in expected} == pytest.approx(dict(expected), rel=0.02)
    for device in node.devices(direction):
        assert counted[device, f"{MAJORS[direction]}:{UNKNOWN}"] < 0.02 * expected.total()


@enforced()
def test_gso_traffic_is_counted_at_its_wire_size(node: Node, direction: Direction) -> None:
    """A GSO packet stands for many frames, each with its own headers, including the tunnel's."""
    counted, expected = bulk(node, direction)
    for _ in range(3):
        if counted == pytest.approx(expected, rel=0.02):
            break
        # TCP retransmits when a busy machine acknowledges late.
        counted, expected = bulk(node, direction)
    assert counted == pytest.approx(expected, rel=0.02)


def bulk(node: Node, direction: Direction) -> tuple[dict[tuple[str, str], int], dict[tuple[str, str], int]]:
    """Transfer once on each path. Return the counted bytes and the expected wire bytes."""
    expected = Counter[tuple[str, str]]()
    leaves = node.leaves("web", direction)
    before = node.quiet(direction)
    for path in outward(node.rig, "web"):
        if not path.source and not node.case.on_host:
            continue  # the path goes through a service
        transfer(path if direction is Direction.TX else path.back(), BULK_BYTES)
        framing = tcp_framing(mtu=node.case.network.mtu, family=path.family)
        frames = BULK_BYTES / framing.payload
        device = path.uplink if direction is Direction.TX else next(iter(leaves))
        overhead = path.overhead if direction is Direction.TX else 0
        expected[device, leaves[device]] += round(frames * (framing.frame + overhead))
    counted = deltas(before, node.quiet(direction))
    return {key: counted[key] for key in expected}, dict(expected)


@networks(
    *(name for name, case in CASES.items() if not case.on_host and any(map(case.is_enforced, DIRECTIONS)))
)
def test_node_local_traffic_is_neither_counted_nor_shaped(node: Node) -> None:
    """A busy machine can slow any transfer down, but no shaped one reaches twice the total."""
    directions = list(filter(node.case.is_enforced, DIRECTIONS))
    longest_s = LOCAL_BYTES * 8 / max(TOTAL_BPS[direction] for direction in directions) / 2
    before = {direction: node.quiet(direction) for direction in directions}
    for first_pod, other in itertools.pairwise([*PODS, next(iter(PODS))]):
        for path in between(node.rig, first_pod, other):
            assert eventually(lambda path=path: transfer(path, LOCAL_BYTES) < longest_s), path.name
    for direction in directions:
        counted = deltas(before[direction], node.sent(direction))
        for pod in PODS:
            for device, leaf in node.leaves(pod, direction).items():
                assert counted[device, leaf] < 0.02 * LOCAL_BYTES


@pytest.mark.serial
@enforced(SHAPING_PATHS, without="second-uplink-rx")  # test_upstream_lines.py fills one NIC of two
def test_three_greedy_levels_get_their_guarantees(node: Node, direction: Direction) -> None:
    guarantees_bps = {
        f"{MAJORS[direction]}:{LEVEL_MINORS[level]}": bps for level, bps in GUARANTEES_BPS[direction].items()
    }
    expected = shares(guarantees_bps, burst_bytes=MAX_PACKET_BYTES if direction is Direction.RX else 0)
    with Traffic(node.rig) as traffic:
        for flow in [greedy(node, traffic, pod, direction) for pod in PODS]:
            flow.start()
        assert_rates(partial(node.sent_on, node.devices(direction)[0]), expected, settle_s=0.6)
        assert disagreements(node) == []


def disagreements(node: Node) -> list[Document]:
    """Return the findings that report a mismatch between kernel counters and the classifier."""
    reported: list[Document] = node.daemon.client.get("/v1/status")["backends"]["tc"]["findings"]
    return [
        finding
        for finding in reported
        if finding["code"]
        in {"claimed-unclassed", "claimed-unclassed-ingress", "unclassed-past-the-stack", "counters-disagree"}
    ]


def greedy(node: Node, traffic: Traffic, pod: str, direction: Direction) -> Flow:
    """Create a UDP flood for egress, or TCP flows for ingress, where a flood would fill the line before the node."""
    family = node.case.network.families[0]
    if direction is Direction.RX:
        return traffic.tcp(pod, towards_pod=True, family=family, streams=2)
    return traffic.udp(pod, Datagrams(rate_bps=TOTAL_BPS[direction], payload=1300, segments=4), family=family)


@enforced()
def test_explain_reports_the_levels_as_enforced(node: Node, direction: Direction) -> None:
    assert [pod for pod in PODS if not node.verdict(pod, direction)["enforced"]] == []


@networks("host-network")
def test_ingress_on_the_host_network_is_shaped_below_l0(node: Node) -> None:
    for pod, level in PODS.items():
        assert node.verdict(pod, Direction.RX)["enforced"] is (level is not Level.L0)


@networks(*(name for name, case in CASES.items() if case.network.bypasses))
def test_bypassing_traffic_is_reported_and_never_gets_l0(node: Node) -> None:
    before = node.quiet(Direction.TX)
    talks = [
        Exchange(path=path, count=30, question=900, answer=500)
        for pod in PODS
        for path in outward(node.rig, pod)
    ]
    run_exchanges(talks)
    counted = deltas(before, node.quiet(Direction.TX))
    sent = sum(talk.pod_bytes(Direction.TX) for talk in talks)
    assert counted["up0", f"4e51:{UNKNOWN}"] == pytest.approx(sent, rel=0.02)
    assert counted["up0", "4e51:10"] < 0.02 * sent
    for pod in PODS:
        reported = node.explain(pod)["findings"]
        assert [(finding["code"], finding["subject"]) for finding in reported] == [
            ("not-enforced-bypass", f"pod {pod}")
        ]
        assert "198.18.0.1" in reported[0]["message"]
        assert [node.verdict(pod, direction)["enforced"] for direction in DIRECTIONS] == [False, False]


@networks("uplink-bridge")
def test_toggling_bridge_netfilter_raises_and_clears_the_bypass_finding(node: Node) -> None:
    """The kernel sends no event for these sysctls."""
    for value, codes in (("0", ["not-enforced-bypass"]), ("1", [])):
        for family in ("ip", "ip6"):
            node.rig.node.set_sysctls({f"net/bridge/bridge-nf-call-{family}tables": value})
        node.daemon.client.wait_until(
            "/v1/explain/workload:web",
            lambda reported, codes=codes: [finding["code"] for finding in reported["findings"]] == codes,
        )

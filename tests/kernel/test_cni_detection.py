"""Detection of CNI limiters and bypasses in a real kernel. Bypassing packets never get L0."""

from __future__ import annotations

import itertools
import socket
from collections.abc import Iterator
from contextlib import closing

import pytest

from netqos.host.network import bypass, cni_limits
from netqos.host.network.cni_limits import THROTTLE_MAP
from netqos.host.network.coexistence import RECHECK_S, SCANS_PER_CYCLE, CoexistenceScanner, ScanResult
from netqos.linux import bpf
from netqos.model.inputs import NO_CNI_LIMITER
from netqos.model.levels import Direction, Level, PerDirection
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.rig.probes import Path, outward
from netqos_tc.model import handles
from testbed.checks.exchange import Exchange, run_exchanges
from testbed.faults.bpf import ForeignProgram
from testbed.namespaces import foreign
from testbed.namespaces.tc_node import ShapedNode, send, shaped_node

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket")
TO_IPVS = (
    "table ip x { chain c { type filter hook prerouting priority 0; meta l4proto udp meta mark set 1; }; }"
)
BY_EITHER_HOOK = pytest.mark.parametrize(
    "kind",
    [
        pytest.param("tcx", marks=pytest.mark.kernel("tcx")),
        pytest.param("clsact", marks=pytest.mark.kernel("cls-bpf")),
    ],
)


@pytest.fixture
def node() -> Iterator[ShapedNode]:
    with shaped_node("web", "batch") as node:
        yield node


def scan(rig: Rig) -> ScanResult:
    with rig.node.entered(), closing(CoexistenceScanner()) as scanner:
        return scanner.read(now_s=1.0)


def index(rig: Rig, device: str) -> int:
    with rig.node.entered():
        return socket.if_nametoindex(device)


def codes(node: ShapedNode) -> list[str]:
    return sorted(finding.code for finding in bypass.findings(scan(node.rig), [node.ifindex]))


async def shape(node: ShapedNode) -> None:
    await node.apply_state(node.node(node.pod("web", Level.L0), node.pod("batch", Level.L2)))


def classes_used_by(node: ShapedNode, pod: str) -> set[int]:
    """Return the leaf classes that a pod's packets use."""
    first = node.packets()
    node.rig.pod(pod).call(send, node.rig.wire.address, 20)
    now = node.packets()
    return {minor for minor, count in now.items() if count >= first.get(minor, 0) + 20} - handles.INNER


async def test_a_plain_node_has_no_limiter_or_bypass(node: ShapedNode) -> None:
    await shape(node)
    seen = scan(node.rig)
    held = cni_limits.detect_cni_limits(seen, [node.ifindex])
    assert (codes(node), cni_limits.findings(seen, held, [node.ifindex]), seen.behind) == ([], (), {})


@pytest.mark.kernel("tbf", "ifb")
def test_the_limiters_of_the_bandwidth_plugin_on_routed_pods(node: ShapedNode) -> None:
    foreign.limit_as_cni(node.rig, "web", tx="7mbit", rx="9mbit")
    web, batch = node.rig.pod("web"), node.rig.pod("batch")
    held = cni_limits.detect_cni_limits(scan(node.rig), [node.ifindex])
    both = PerDirection(tx=f"tbf 7M on bwp0123456789a, fed by {web.link}", rx=f"tbf 9M on {web.link}")
    assert held.of((web.address6,)) == held.of((web.address,)) == both
    assert held.of((batch.address,)) == NO_CNI_LIMITER
    assert codes(node) == [], "an IFB reinjects packets, so it is not a bypass"


@pytest.mark.kernel("tbf", "ifb", "bridge")
def test_a_silent_pod_on_a_bridge_is_found() -> None:
    with Rig(pods=("web", "batch"), network=NETWORKS["bridge"]) as rig:
        foreign.limit_as_cni(rig, "web", tx="7mbit", rx="9mbit")
        web, batch = rig.pod("web"), rig.pod("batch")
        held = cni_limits.detect_cni_limits(scan(rig), [])
    both = PerDirection(tx=f"tbf 7M on bwp0123456789a, fed by {web.link}", rx=f"tbf 9M on {web.link}")
    assert held.of((web.address,)) == held.of((web.address6,)) == both
    assert held.of((batch.address,)) == NO_CNI_LIMITER


def test_the_bandwidth_plugins_htb_is_a_limiter(node: ShapedNode) -> None:
    link = node.rig.pod("web").link
    for line in (
        f"qdisc add dev {link} root handle 1: htb default 30",
        f"class add dev {link} parent 1: classid 1:1 htb rate 40gbit",
        f"class add dev {link} parent 1: classid 1:30 htb rate 9mbit",
    ):
        node.tc(*line.split())
    held = cni_limits.detect_cni_limits(scan(node.rig), [node.ifindex])
    assert held.of((node.rig.pod("web").address,)) == PerDirection(tx="", rx=f"htb 9M on {link}")
    node.tc(*f"class del dev {link} classid 1:30".split())
    assert cni_limits.detect_cni_limits(scan(node.rig), [node.ifindex]).by_address == {}, "an unrelated HTB"


@BY_EITHER_HOOK
async def test_a_redirecting_program_is_reported_and_its_packets_are_unclassified(
    node: ShapedNode, kind: str
) -> None:
    await shape(node)
    assert classes_used_by(node, "web") == {await node.minor("web")}
    with foreign.cilium(node.rig, kind, "ingress", node.rig.pod("web").link, redirect_to=node.ifindex):
        assert codes(node) == ["program-may-bypass"]
        assert classes_used_by(node, "web") == {handles.UNKNOWN}
    assert codes(node) == []
    assert classes_used_by(node, "web") == {await node.minor("web")}


@pytest.mark.kernel("tbf", "ifb")
def test_only_new_filters_on_stable_pod_devices_are_found_late(
    node: ShapedNode,
) -> None:
    hooked = (node.rig.uplink, node.rig.pod("web").link)
    for link in hooked:
        node.tc("qdisc", "add", "dev", link, "clsact")
    with node.rig.node.entered(), closing(CoexistenceScanner()) as scanner:
        scans = (scanner.read(now_s=turn * RECHECK_S, uplinks=[node.ifindex]) for turn in itertools.count())
        assert next(scans) == next(scans)
        for link in hooked:
            node.tc(*f"filter add dev {link} ingress protocol ip u32 match u32 0 0 classid 1:1".split())
        foreign.limit_as_cni(node.rig, "batch", rx="9mbit")
        first, *_between, last = itertools.islice(scans, SCANS_PER_CYCLE)
    assert first.devices[node.ifindex].hooked
    assert first.devices[index(node.rig, node.rig.pod("batch").link)].limiter
    assert last.devices[index(node.rig, hooked[1])].hooked


async def test_a_redirecting_filter_is_reported_and_its_packets_are_unclassified(node: ShapedNode) -> None:
    await shape(node)
    link = node.rig.pod("web").link
    node.tc(*f"qdisc add dev {link} clsact".split())
    node.tc(
        *f"filter add dev {link} ingress protocol ip u32 match u32 0 0".split(),
        *f"action mirred egress redirect dev {node.rig.uplink}".split(),
    )
    assert codes(node) == ["redirect-bypass"]
    assert classes_used_by(node, "web") == {handles.UNKNOWN}


@pytest.mark.kernel("flowtable")
async def test_a_flowtable_is_reported_and_its_packets_are_unclassified(node: ShapedNode) -> None:
    await shape(node)
    devices = f"{node.rig.uplink}, {node.rig.pod('web').link}"
    node.nft(
        "table inet theirs { flowtable fast { hook ingress priority 0; devices = { " + devices + " }; };\n"
        "chain f { type filter hook forward priority 0; meta l4proto udp flow add @fast; }; }"
    )
    assert codes(node) == ["flowtable-bypass"]
    run_exchanges([Exchange(path=outward(node.rig, "web")[0], count=100, question=500, answer=500)])
    counted = node.packets()
    assert counted[handles.UNKNOWN] > 50, "all but those before the first reply"
    assert counted[handles.UNKNOWN] + counted[await node.minor("web")] == 100


@pytest.mark.kernel("ip-vs")
@pytest.mark.parametrize("is_pod_client", [False, True])
async def test_ipvs_traffic_uses_the_pods_classes(node: ShapedNode, is_pod_client: bool) -> None:
    """Cover both a service in the pod and an external service that the pod calls."""
    await node.apply_state(node.both(node.pod("web", Level.L2)))
    rig, web = node.rig, node.rig.pod("web")
    client, server = (web, rig.wire) if is_pod_client else (rig.wire, web)
    path = Path(
        name="by IPVS", asker=client, answerer=server, target=rig.node.address, listens_at=server.address
    )
    rig.node.run(["nft", "-f", "-"], text=TO_IPVS)
    rig.node.run(["ipvsadm", "--add-service", "--fwmark-service", "1"])
    rig.node.run(["ipvsadm", "--add-server", "--fwmark-service", "1", "--masquerading", "-r", server.address])
    run_exchanges([Exchange(path=path, count=40, question=500, answer=500)])
    minor = await node.minor("web")
    assert [node.packets(direction).get(minor) for direction in Direction] == [40, 40]


def test_an_xdp_program_is_reported(node: ShapedNode) -> None:
    with node.rig.node.entered():
        program = ForeignProgram("xdp", "ingress", node.ifindex)
    assert codes(node) == ["xdp-may-bypass"]
    program.close()
    assert codes(node) == []


@pytest.mark.kernel("tcx")
def test_a_programs_name_and_maps_are_read(node: ShapedNode) -> None:
    with node.rig.node.entered():
        program = ForeignProgram("tcx", "egress", node.ifindex, name="cil_to_netdev", uses_map=THROTTLE_MAP)
        (identity,) = bpf.attached(node.ifindex, "egress")
    loaded = bpf.program(identity)
    program.close()
    assert (loaded.name, loaded.maps) == ("cil_to_netdev", (THROTTLE_MAP,))


@pytest.mark.kernel("fq")
@BY_EITHER_HOOK
def test_ciliums_bandwidth_manager_is_detected_with_fq(node: ShapedNode, kind: str) -> None:
    node.tc(*f"qdisc add dev {node.rig.uplink} root fq".split())
    with foreign.cilium(node.rig, kind, "egress", node.rig.uplink, uses_map=THROTTLE_MAP):
        held = cni_limits.detect_cni_limits(scan(node.rig), [node.ifindex])
    assert held.of_all.tx.startswith("cil_to_netdev")


@pytest.mark.kernel("clsact", "cls-bpf")
@pytest.mark.parametrize(
    ("hook", "words", "ends_hook"),
    [
        ("egress", ["bpf", "da", "bytecode", "1,6 0 0 0,"], True),
        ("egress", ["u32", "match", "u32", "0", "0", "flowid", "1:1"], True),
        ("egress", ["bpf", "da", *foreign.PASS_ALL.split(" ", 1)], False),
        ("egress", ["u32", "match", "ip", "dport", "53", "0xffff", "flowid", "1:1"], False),
        ("ingress", ["bpf", "da", "bytecode", "1,6 0 0 0,"], False),
    ],
)
async def test_a_filter_that_may_end_a_pods_egress_hook_is_found_at_once_and_remembered(
    node, hook, words, ends_hook
):
    link = node.rig.pod("web").link
    await node.backend.probe()
    await node.apply_state(node.both(node.pod("web")))
    with node.rig.node.entered(), closing(CoexistenceScanner()) as scanner:
        for scan_number in range(3):  # until the device is stable
            assert not (await scanner.poll(now_s=scan_number * RECHECK_S)).egress_filter
        node.tc("filter", "add", "dev", link, hook, "protocol", "all", "pref", "1", *words)
        assert (link in (await scanner.poll(now_s=2 * RECHECK_S + 1)).egress_filter) == ends_hook

        node.rig.remove_pod("web")
        assert (link in (await scanner.poll(now_s=10 * RECHECK_S)).egress_filter) == ends_hook

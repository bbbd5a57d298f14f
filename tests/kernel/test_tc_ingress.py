"""Ingress on a real kernel: classification, repair and cleanup."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import time
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import replace
from unittest import mock

import pytest

from netqos.model.desired import NOTHING, DesiredPod, DesiredState
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.plan import Plan
from netqos.model.traffic import Unit
from netqos.rig.networks import NETWORKS
from netqos.rig.probes import between, start_echo
from netqos.rig.traffic import Traffic
from netqos.testing import states
from netqos.testing.harness import converge
from netqos.testing.states import M
from netqos_tc.kernel.tc import bpf_classifier
from netqos_tc.model import handles
from netqos_tc.model.keys import ElementKey, ElementMap, RedirectKey
from netqos_tc.model.specs import ElementSpec, RedirectSpec
from testbed.checks.exchange import transfer
from testbed.namespaces.ruleset import without_flows
from testbed.namespaces.tc_host import make_backend
from testbed.namespaces.tc_node import WIRE_PORT, ShapedNode, send, shaped_node
from testbed.waiting import pause
from tests.kernel.drifts import RX_DRIFTS

pytestmark = pytest.mark.kernel(
    "veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact", "tool:iperf3"
)

RX, TX = Direction.RX, Direction.TX
TX_BPS, RX_BPS = 90 * M, 60 * M
MIRROR = "u32 match u32 0 0 action mirred egress mirror dev lo"
LOCAL, UNKNOWN = handles.LOCAL, handles.UNKNOWN


def desired(node: ShapedNode, *pods: DesiredPod, rx_bps: int = RX_BPS) -> DesiredState:
    """Both directions by level, 50/30/20 percent of unequal totals."""
    return states.node(
        pods,
        uplinks=(states.uplink(index=node.ifindex, tx_bps=TX_BPS, rx_bps=rx_bps),),
        tx=states.direction(TX_BPS),
        rx=states.direction(rx_bps),
    )


def pod(
    node: ShapedNode,
    name: str,
    level: Level = Level.L1,
    *,
    tx_bps: int | None = None,
    rx_bps: int | None = None,
) -> DesiredPod:
    place = node.rig.pod(name)
    addresses = (place.address, place.address6)
    return states.pod(f"ns/{name}", level, addresses=addresses, tx_bps=tx_bps, rx_bps=rx_bps, cgroup=None)


def codes(plan: Plan) -> list[str]:
    """Return the findings, except those that every bridge has."""
    return [finding.code for finding in plan.findings if finding.code != "source-not-verified"]


def leftovers(node: ShapedNode) -> tuple[str, ...]:
    """Capture all node state that the backend could change."""
    run = node.rig.node.run
    shown = [
        # Linux 6.1 takes up to a second to work out the state of a new link.
        run(["ip", "-o", "link"]).stdout.replace("state UNKNOWN", "state UP"),
        run(["tc", "qdisc"]).stdout,
        without_flows(run(["nft", "list", "ruleset"]).stdout),
    ]
    names = re.findall(r"^\d+: ([^:@]+)", shown[0], re.MULTILINE)
    return *shown, *(
        run(["tc", "filter", "show", "dev", device, "egress"], check=False).stdout for device in names
    )


@pytest.mark.parametrize("network", ["routed", "routed-masquerade", "bridge", "bridge-masquerade"])
async def test_each_packet_reaches_its_class(network: str) -> None:
    """Covers both families, from outside, from the node, between pods and to a pod that is not known yet."""
    with shaped_node("web", "bulk", "other", network=NETWORKS[network]) as node:
        await node.apply_state(desired(node, pod(node, "web", Level.L0), pod(node, "bulk", Level.L2)))
        web, bulk = await node.minor("web"), await node.minor("bulk")
        before = Counter(node.packets(RX))
        for place, count in (("web", 100), ("bulk", 200), ("other", 400)):
            node.rig.wire.call(send, node.rig.pod(place).address, count)
            node.rig.wire.call(send, node.rig.pod(place).address6, count)
        outside = Counter(node.packets(RX)) - before
        assert 200 <= outside[web] < 230
        assert 400 <= outside[bulk] < 430
        assert 800 <= outside[UNKNOWN] < 830
        assert outside[LOCAL] < 90  # ICMP errors and neighbour discovery
        node.rig.node.call(send, node.rig.pod("web").address, 300)
        node.rig.pod("bulk").call(send, node.rig.pod("web").address6, 500)
        inside = Counter(node.packets(RX)) - before - outside
        assert (inside[web], inside[bulk]) == (0, 0)
        assert inside[UNKNOWN] < 30
        assert inside[LOCAL] >= 300
        assert "direct_packets_stat 0" in node.tc("qdisc", "show", "dev", handles.IFB_NAME, "root")


@pytest.mark.kernel("cls-bpf")
@pytest.mark.parametrize("network", ["routed", "bridge"])
async def test_with_the_bpf_classifier_local_traffic_skips_the_ifb(network: str) -> None:
    with shaped_node("web", "bulk", network=NETWORKS[network]) as node:
        await require_bpf_classifier(node)
        await node.apply_state(desired(node, pod(node, "web", Level.L0), pod(node, "bulk", Level.L2)))
        web, before = await node.minor("web"), Counter(node.packets(RX))
        node.rig.wire.call(send, node.rig.pod("web").address, 100)
        node.rig.wire.call(send, node.rig.pod("web").address6, 100)
        node.rig.node.call(send, node.rig.pod("web").address, 300)
        node.rig.pod("bulk").call(send, node.rig.pod("web").address6, 500)
        packets = Counter(node.packets(RX)) - before
        assert 200 <= packets[web] < 230
        assert packets[LOCAL] == 0


@pytest.mark.kernel("cls-bpf")
async def test_with_the_bpf_classifier_packets_pass_without_the_ifb() -> None:
    """Nothing repairs the IFB meanwhile, and the result does not depend on the packet size."""
    with shaped_node("web") as node:
        await require_bpf_classifier(node)
        await node.apply_state(desired(node, pod(node, "web", Level.L0)))
        before = node.packets(RX).get(LOCAL, 0)
        web = node.rig.pod("web").address
        for drift in (["ip", "link", "set", handles.IFB_NAME, "mtu", "1000"], []):
            if drift:
                node.rig.node.run(drift)
            assert not start_echo(node.rig.wire, web, count=20, interval_s=0.002).result().lost_at_s
        assert node.packets(RX)[await node.minor("web")] >= 40
        assert node.packets(RX).get(LOCAL, 0) == before
        node.rig.node.run(["ip", "link", "del", handles.IFB_NAME])
        assert not start_echo(node.rig.wire, web, count=20, interval_s=0.002).result().lost_at_s
        await node.repair()
        assert not start_echo(node.rig.wire, web, count=20, interval_s=0.002).result().lost_at_s
        assert node.packets(RX)[await node.minor("web")] >= 20


async def test_a_dangling_redirect_is_deleted_if_the_ifb_cannot_be_created() -> None:
    with shaped_node("web") as node:
        expected = desired(node, pod(node, "web", Level.L0))
        await node.apply_state(expected)
        node.rig.node.run(["ip", "link", "del", handles.IFB_NAME])
        plan = node.backend.plan(expected, await node.backend.observe())
        node.rig.node.run(["ip", "link", "add", handles.IFB_NAME, "type", "veth", "peer", "name", "other"])
        result = await node.backend.apply(plan)
        assert {"EEXIST"} < {failure.code for failure in result.failures}
        assert "mirred" not in node.tc("filter", "show", "dev", node.rig.pod("web").link, "egress")
        node.rig.node.run(["ip", "link", "del", handles.IFB_NAME])
        await node.repair()
        await node.repair()
        assert "mirred" in node.tc("filter", "show", "dev", node.rig.pod("web").link, "egress")
        assert await node.backend.is_untouched()


@pytest.mark.kernel("cls-bpf")
async def test_u32_and_bpf_redirects_replace_each_other() -> None:
    with shaped_node("web", "bulk") as node:
        before = leftovers(node)
        expected = desired(node, pod(node, "web", Level.L0), pod(node, "bulk", rx_bps=9 * M))
        await node.apply_state(expected)
        await require_bpf_classifier(node)
        plan = await node.apply_state(expected)
        assert {operation.subject.split(" at ")[0] for operation in plan.operations} == {"redirect"}
        specs = (await node.backend.observe()).specs
        assert {spec.uses_bpf_classifier for spec in specs.values() if isinstance(spec, RedirectSpec)} == {
            True
        }
        other = make_backend(node.rig.node, node.state)
        plan = await converge(other, expected)
        assert {operation.subject.split(" at ")[0] for operation in plan.operations} == {"redirect"}
        other.close_sync()
        await node.apply_state(expected)
        assert await node.backend.is_untouched()
        await node.apply_state(NOTHING)
        assert leftovers(node) == before


async def require_bpf_classifier(node: ShapedNode) -> None:
    """Let the backend probe for the BPF classifier, which cannot be loaded in a user namespace."""
    await node.backend.probe()
    program = bpf_classifier.load()
    if program is None:
        pytest.skip("bpf(2) loads no program for this user")
    os.close(program)


@pytest.mark.serial
async def test_services_reach_pods_of_the_same_bridge_at_once() -> None:
    """A redirect before conntrack confirms the connection would lose it, and the SYN would be resent after 1 s."""
    with shaped_node("web", "bulk", network=NETWORKS["services"]) as node:
        await node.apply_state(desired(node, pod(node, "web"), pod(node, "bulk")))
        for path in between(node.rig, "web", "bulk"):
            node.rig.node.run(["ip", "neigh", "flush", "all"])
            assert transfer(path, 10_000) < 0.8, path.name


async def test_the_fast_path_adjusts_the_ingress_tree() -> None:
    with shaped_node("web") as node:
        await node.apply_state(desired(node, pod(node, "web")))
        path = node.backend.fast_path()
        assert path is not None
        unit = Unit(RX, IfName(handles.IFB_NAME))
        assert set(path.units) == {Unit(TX, IfName("up0")), unit}
        assert path.adjust(unit, PerLevel(30 * M, 0, 0)) == 1
        path.close()
        assert node.classes(RX)[handles.L0].spec.ceil == 30 * M // 8


async def test_exactly_the_traffic_for_pods_is_counted() -> None:
    """The count includes drops at the IFB, and excludes traffic for the node and within it."""
    with shaped_node("web", "bulk") as node:
        await node.apply_state(
            desired(node, pod(node, "web", Level.L0), pod(node, "bulk", Level.L2), rx_bps=20 * M)
        )
        path = node.backend.fast_path()
        assert path is not None
        (before,) = (sample for sample in path.sample() if sample.unit.direction is RX)
        assert (before.unit, path.current_room(before.unit)) == (Unit(RX, IfName(handles.IFB_NAME)), 20 * M)
        node.rig.wire.call(overflow, node.rig.pod("bulk").address, 10_000)
        node.rig.wire.call(send, node.rig.node.address, 2000, size=1000)
        node.rig.pod("bulk").call(send, node.rig.pod("web").address, 3000, size=1000)
        (after,) = (sample for sample in path.sample() if sample.unit.direction is RX)
        path.close()
    assert after.device_bytes is not None
    assert before.device_bytes is not None
    assert after.offered_bytes is not None
    assert before.offered_bytes is not None
    came, offered = after.device_bytes - before.device_bytes, after.offered_bytes - before.offered_bytes
    passed = sum(after.level_bytes) - sum(before.level_bytes)
    assert offered > 2 * passed
    assert came - offered == pytest.approx(2000 * 1042, rel=0.02)


def overflow(address: str, count: int) -> None:
    """Send datagrams without pacing, so that they overflow a leaf in every time slice that the sender gets."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for _ in range(count):
            sender.sendto(bytes(1400), (address, WIRE_PORT))


async def test_off_and_cleanup_restore_the_node_and_keep_foreign_objects() -> None:
    with shaped_node("web", "bulk", network=NETWORKS["bridge"]) as node:
        own = node.rig.node.run
        port = node.rig.pod("web").link
        own(["tc", "qdisc", "add", "dev", port, "clsact"])
        foreign = f"filter add dev {port} egress pref 7 protocol ip u32 match ip dst 10.99.0.0/16"
        own(["tc", *foreign.split(), "action", "mirred", "egress", "redirect", "dev", "lo"])
        before = leftovers(node)
        plan = await node.apply_state(desired(node, pod(node, "web"), pod(node, "bulk")))
        assert codes(plan) == ["shared-hook"]
        specs = (await node.backend.observe()).specs
        redirects = [specs[key] for key in sorted(key for key in specs if isinstance(key, RedirectKey))]
        assert redirects == [RedirectSpec(target=handles.IFB_INDEX, owns_hook=owns) for owns in (False, True)]
        await node.apply_state(NOTHING)
        assert leftovers(node) == before


async def test_a_routed_node_is_restored_after_a_restart_too() -> None:
    with shaped_node("web", "bulk") as node:
        before = leftovers(node)
        expected = desired(node, pod(node, "web"), pod(node, "bulk"))
        await node.apply_state(expected)
        node.tc("filter", "del", "dev", node.rig.pod("web").link, "egress")
        await node.apply_state(expected)
        restarted = make_backend(node.rig.node, node.state)
        assert not restarted.plan(expected, await restarted.observe())
        assert restarted.writes == 0
        assert (await restarted.apply(restarted.plan(NOTHING, await restarted.observe()))).ok
        assert leftovers(node) == before
        restarted.close_sync()


async def test_a_partly_applied_plan_is_completed_by_the_next_backend() -> None:
    """For setup and cleanup, a new backend after any prefix of the operations reaches the same final state."""
    with shaped_node("web", "bulk") as node:
        expected = desired(node, pod(node, "web", Level.L0), pod(node, "bulk", rx_bps=9 * M))
        before = leftovers(node)
        await node.apply_state(expected)
        whole = Counter(map(type, (await node.backend.observe()).ours))
        for goal, other, end in ((NOTHING, expected, Counter()), (expected, NOTHING, whole)):
            steps = len(node.backend.plan(goal, await node.backend.observe()).operations)
            for step in range(0, steps, 3):
                await node.apply_state(other)
                plan = node.backend.plan(goal, await node.backend.observe())
                await node.backend.apply(replace(plan, operations=plan.operations[:step]))
                following = make_backend(node.rig.node, node.state)
                await converge(following, goal)
                observed = await following.observe()
                assert Counter(map(type, observed.ours)) == end
                assert not following.plan(goal, observed)
                following.close_sync()
            await node.apply_state(goal)
        await node.apply_state(NOTHING)
        assert leftovers(node) == before


@pytest.mark.serial
@pytest.mark.parametrize("has_hook", [True, False])
@pytest.mark.real_clock
async def test_churn_under_load_loses_packets_only_when_clsact_is_created(has_hook: bool) -> None:
    """The kernel stops a device for about a millisecond while its clsact qdisc is added or removed."""
    with shaped_node("web", "bulk") as node:
        if has_hook:
            node.tc("qdisc", "add", "dev", node.rig.pod("web").link, "clsact")
        expected = desired(node, pod(node, "web", Level.L0), pod(node, "bulk", rx_bps=9 * M))
        await node.apply_state(expected)
        await node.apply_state(NOTHING)
        with node.rig.pod("web").entered():
            sink = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        with sink:
            sink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
            sink.bind((node.rig.pod("web").address, WIRE_PORT))
            probe = node.rig.wire.fork(numbered, node.rig.pod("web").address, 2000, 0.0005)
            for _ in range(4):
                await node.apply_state(expected)
                pause(0.05)
                node.tc("filter", "del", "dev", node.rig.pod("web").link, "egress")
                await node.apply_state(expected)
                await node.apply_state(NOTHING)
                pause(0.05)
            probe.result()
            got = taken(sink)
        assert got == sorted(got)
        assert len(got) >= 2000 - (0 if has_hook else 8 * 15 / 0.5)


def numbered(address: str, count: int, gap_s: float) -> None:
    """Send numbered datagrams at a steady rate."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for number in range(count):
            sender.sendto(number.to_bytes(4, "big") + bytes(200), (address, WIRE_PORT))
            time.sleep(gap_s)


def taken(sink: socket.socket) -> list[int]:
    """Return the numbers that arrived."""
    sink.settimeout(0.3)
    numbers = []
    with contextlib.suppress(TimeoutError):
        while True:
            numbers.append(int.from_bytes(sink.recv(2048)[:4], "big"))
    return numbers


@pytest.mark.parametrize("network", ["routed", "bridge"])
async def test_a_new_pod_is_redirected_at_once_and_a_deleted_one_is_no_error(network: str) -> None:
    with shaped_node("web", network=NETWORKS[network]) as node:
        await node.apply_state(desired(node, pod(node, "web")))
        assert await node.backend.is_untouched()
        node.rig.add_pod("new")
        assert not await node.backend.is_untouched()
        starting = replace(pod(node, "new", Level.L2), is_starting=True)
        assert not codes(await node.apply_state(desired(node, pod(node, "web"), starting)))
        node.rig.wire.call(send, node.rig.pod("new").address, 40)
        assert node.packets(RX)[await node.minor("new")] >= 40
        node.rig.remove_pod("new")
        assert not await node.backend.is_untouched()
        await node.apply_state(desired(node, pod(node, "web")))
        assert await node.backend.is_untouched()


async def test_redirects_are_repaired_whenever_the_ifb_is_deleted() -> None:
    with shaped_node("web") as node:
        expected = desired(node, pod(node, "web"))
        await node.apply_state(expected)
        await node.backend.observe()
        node.rig.node.run(["ip", "route", "add", "10.99.0.0/24", "dev", node.rig.pod("web").link])
        node.rig.node.run(["ip", "link", "del", handles.IFB_NAME])
        plan = await node.apply_state(expected)
        assert "redirect" in {operation.subject.split(" at ")[0] for operation in plan.operations}
        assert node.backend._kernel is not None
        await node.backend.observe()
        refresh = node.backend._kernel.monitor.refresh

        async def refresh_too_early(watched: Collection[int] = ()) -> frozenset[int] | None:
            changed = await refresh(watched)
            node.rig.node.run(["ip", "link", "del", handles.IFB_NAME])
            return changed

        with mock.patch.object(node.backend._kernel.monitor, "refresh", refresh_too_early):
            observed = await node.backend.observe()
        plan = node.backend.plan(expected, observed)
        assert "redirect" in {operation.subject.split(" at ")[0] for operation in plan.operations}


async def test_a_recreated_device_is_no_drift_and_a_vanished_one_no_failure() -> None:
    with shaped_node("web", "new") as node:
        expected = desired(node, pod(node, "web"), pod(node, "new"))
        await node.apply_state(expected)
        veth, address = node.rig.pod("new").link, node.rig.pod("new").address
        node.rig.node.run(["ip", "link", "del", veth])
        node.rig.node.run(["ip", "link", "add", veth, "type", "veth", "peer", "name", "other"])
        node.rig.node.run(["ip", "link", "set", veth, "up"])
        node.rig.node.run(["ip", "route", "add", address, "dev", veth])
        plan = node.backend.plan(expected, await node.backend.observe())
        assert [(operation.is_repair, operation.concerns) for operation in plan.operations] == [
            (False, ("pod ns/new",))
        ]
        node.rig.node.run(["ip", "link", "del", veth])
        assert (await node.backend.apply(plan)).ok
        node.tc("qdisc", "del", "dev", node.rig.pod("web").link, "clsact")
        plan = node.backend.plan(expected, await node.backend.observe())
        assert [(operation.is_repair, operation.concerns) for operation in plan.operations] == [
            (True, ("pod ns/web",))
        ]


@pytest.mark.parametrize("leaving", [["del", handles.IFB_NAME], ["set", handles.IFB_NAME, "name", "foo0"]])
async def test_a_foreign_device_in_the_ifbs_place_is_left_alone(leaving: list[str]) -> None:
    with shaped_node("web") as node:
        node.rig.node.run(["ip", "link", "add", handles.IFB_NAME, "type", "veth", "peer", "name", "other"])
        plan = await node.apply_state(desired(node, pod(node, "web")))
        (finding,) = [
            listed_finding
            for listed_finding in plan.findings
            if listed_finding.code == "not-enforced-ingress"
        ]
        assert finding.subject == "rx"
        assert handles.IFB_NAME in finding.message
        assert f"htb {handles.text(handles.ROOT)}" in node.tc("qdisc", "show", "dev", "up0")
        assert await node.backend.is_untouched()
        node.rig.node.run(["ip", "link", *leaving])
        assert not await node.backend.is_untouched()
        plan = await node.apply_state(desired(node, pod(node, "web")))
        assert not plan.findings


@pytest.mark.parametrize(
    ("qdisc", "protocol", "expected_text"),
    [
        ("egress_block 5 clsact", "", "a block"),
        ("clsact", "ip", "preference 65106"),
        ("clsact", "all", "preference 65106"),
    ],
)
async def test_a_foreign_filter_in_the_redirects_place_stays_and_is_reported(
    qdisc: str, protocol: str, expected_text: str
) -> None:
    with shaped_node("web", "bulk") as node:
        veth = node.rig.pod("web").link
        node.tc(*f"qdisc add dev {veth} {qdisc}".split())
        if protocol:
            line = f"filter add dev {veth} egress pref 65106 protocol {protocol} {MIRROR}"
            node.tc(*line.split())
        listed = (
            node.tc("qdisc", "show", "dev", veth, "clsact"),
            node.tc("filter", "show", "dev", veth, "egress"),
        )
        plan = await node.apply_state(desired(node, pod(node, "web"), pod(node, "bulk")))
        messages = {
            finding.subject: finding.message
            for finding in plan.findings
            if finding.code == "not-enforced-ingress"
        }
        assert set(messages) == {veth, "pod ns/web"}
        assert expected_text in messages[veth]
        assert await node.backend.is_untouched()
        await node.apply_state(NOTHING)
        assert listed == (
            node.tc("qdisc", "show", "dev", veth, "clsact"),
            node.tc("filter", "show", "dev", veth, "egress"),
        )


async def test_a_pod_whose_bridge_port_cannot_be_redirected_is_reported() -> None:
    """One pod's port has a shared filter block. The other pod on the bridge keeps its guarantee."""
    with shaped_node("web", "bulk", network=NETWORKS["bridge"]) as node:
        expected = desired(node, pod(node, "web", rx_bps=5 * M), pod(node, "bulk", rx_bps=7 * M))
        await node.apply_state(expected)
        veth = node.rig.pod("web").link
        node.tc("qdisc", "del", "dev", veth, "clsact")
        node.tc("qdisc", "add", "dev", veth, "egress_block", "7", "clsact")
        for name in ("web", "bulk"):
            node.rig.pod(name).call(send, node.rig.wire.address, 3)
            node.rig.wire.call(send, node.rig.pod(name).address, 3)
        assert denied(await node.apply_state(expected)) == {veth, "pod ns/web"}
        assert await node.backend.is_untouched()
        node.rig.node.run(["ip", "neigh", "flush", "all"])
        node.rig.node.run(["ip", "link", "set", "dev", veth, "type", "bridge_slave", "fdb_flush"])
        assert denied(await node.apply_state(expected)) == {veth, "pod ns/web"}
        node.tc("qdisc", "del", "dev", veth, "clsact")
        assert not await node.backend.is_untouched()
        assert denied(await node.apply_state(expected)) == set()


def denied(plan: Plan) -> set[str]:
    return {finding.subject for finding in plan.findings if finding.code == "not-enforced-ingress"}


@pytest.mark.serial
async def test_large_packets_and_jumbo_frames_pass_intact() -> None:
    with shaped_node("web") as node, Traffic(node.rig) as traffic:
        for place, device in (
            (node.rig.wire, "wire0"),
            (node.rig.node, "up0"),
            (node.rig.pod("web"), "eth0"),
        ):
            place.run(["ip", "link", "set", device, "mtu", "9000"])
        node.rig.node.run(["ip", "link", "set", node.rig.pod("web").link, "mtu", "9000"])
        await node.apply_state(desired(node, pod(node, "web"), rx_bps=2000 * M))
        minor = await node.minor("web")
        traffic.tcp("web", towards_pod=True).start()
        pause(0.5)
        before = node.classes(RX)[minor].counters
        pause(0.5)
        after = node.classes(RX)[minor].counters
        assert (after.sent_bytes - before.sent_bytes) * 8 > 500 * M
        assert (after.sent_bytes - before.sent_bytes) / (after.sent_packets - before.sent_packets) > 8000


@pytest.mark.parametrize("name", RX_DRIFTS)
async def test_each_kind_of_drift_is_detected_and_repaired_minimally(drifted: ShapedNode, name: str) -> None:
    node, expected = (
        drifted,
        desired(drifted, pod(drifted, "web", Level.L0, rx_bps=8 * M), pod(drifted, "bulk")),
    )
    await node.apply_state(expected)
    before = (await node.backend.observe()).ours
    address = node.rig.pod("web").address
    element = before[ElementKey(ElementMap.RX4, address)]
    assert isinstance(element, ElementSpec)
    names = {"ifb": handles.IFB_NAME, "leaf": f"{element.minor:x}", "pod": address}
    names["veth"] = node.rig.pod("web").link
    assert await node.backend.is_untouched()
    for line in RX_DRIFTS[name].lines(**names):
        node.rig.node.run(line)
    assert not await node.backend.is_untouched()
    plan = await node.apply_state(expected)
    allowed = [pattern.format(**names) for pattern in RX_DRIFTS[name].repairs]
    unexpected = [
        operation.subject
        for operation in plan.operations
        if not any(re.fullmatch(pattern, operation.subject) for pattern in allowed)
    ]
    assert plan.operations
    assert not unexpected
    assert (await node.backend.observe()).ours == before
    node.rig.wire.call(send, address, 5)


@pytest.fixture(scope="module")
def drifted() -> Iterator[ShapedNode]:
    with shaped_node("web", "bulk") as node:
        yield node

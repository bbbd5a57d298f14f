"""The bypass diagnostics, triggered with real packets."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from netqos.engine.counter_check import MIN_WINDOW_BYTES
from netqos.linux.netlink import NetlinkSocket
from netqos.linux.nftables import Nftables
from netqos.model.counter_rate import MAX_PERIOD_S
from netqos.model.desired import NOTHING, DesiredPod
from netqos.model.health import Finding
from netqos.model.levels import Direction, Level
from netqos.rig.networks import NETWORKS
from netqos_tc.classifier.table import owner_of
from netqos_tc.diagnostics.checks import INGRESS_CYCLE_POLLS, INGRESS_WATCHED_POLLS, POLL_S, CounterChecks
from netqos_tc.diagnostics.unclassified import EGRESS, INBOUND, SHOWN_S, Watch, pods_by_address
from netqos_tc.model import handles
from netqos_tc.model.edits import rebuilt_devices
from netqos_tc.model.observed import TcObserved
from testbed.namespaces.tc_node import WIRE_PORT, ShapedNode, send, shaped_node
from testbed.waiting import wait_until
from tests.kernel.forgery import disable_rp_filter, forge, take_over

pytestmark = pytest.mark.kernel(
    "veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "nft-egress", "ifb", "clsact"
)

_PACKET_QDISC_BYPASS = 20
_SOL_PACKET = 263
_FRAME = 1400


@dataclass(slots=True)
class ManualClock:
    """A manually advanced clock."""

    now_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Watched:
    """A shaped node with counter checks that poll on demand, so that no test waits for real time."""

    node: ShapedNode
    evidence: CounterChecks
    clock: ManualClock

    async def poll(self, seen: TcObserved | None = None) -> tuple[Finding, ...]:
        """Advance the clock by one interval and poll, using the given or a new observation."""
        self.clock.now_s += POLL_S
        seen = seen or await self.node.backend.observe()
        names = {owner_of(pod.uid): pod.name for pod in self.node.desired.pods}
        await self.evidence.poll(
            seen.names,
            (self.node.ifindex,),
            {},
            lambda direction: pods_by_address(seen.elements, names, direction),
        )
        return self.evidence.findings()


@contextlib.contextmanager
def watched(*pods: str, network: str = "routed") -> Iterator[Watched]:
    with shaped_node(*pods, network=NETWORKS[network]) as node, node.rig.node.entered():
        route, netfilter, nft = NetlinkSocket.route(), NetlinkSocket.netfilter(), Nftables()
        clock = ManualClock()
        watch, inbound = (Watch(netfilter, lambda: nft, place) for place in (EGRESS, INBOUND))
        evidence = CounterChecks(route, watch, inbound, lambda: clock.now_s)
        try:
            yield Watched(node, evidence, clock)
        finally:
            evidence.stop()
            nft.close()
            route.close()
            netfilter.close()


def reported(findings: tuple[Finding, ...]) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in findings]


def pods(node: ShapedNode) -> tuple[DesiredPod, DesiredPod]:
    return node.pod("web", Level.L0), node.pod("bulk", Level.L2)


def flood_past_the_queue(device: str, count: int) -> None:
    """Send frames that bypass the device's qdisc (dev_direct_xmit)."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
        sender.setsockopt(_SOL_PACKET, _PACKET_QDISC_BYPASS, 1)
        sender.bind((device, 0x0800))
        frame = b"\xff" * 6 + bytes(6) + b"\x08\x00" + bytes(_FRAME)
        for number in range(count):
            with contextlib.suppress(BlockingIOError, OSError):
                sender.send(frame)
            if number % 100 == 0:
                time.sleep(0.001)


def send_unclassified(device: str, count: int) -> None:
    """Send raw IP frames, which no rule classifies."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
        sender.bind((device, 0x0800))
        for _ in range(count):
            sender.send(
                b"\xff" * 6 + bytes(6) + b"\x08\x00\x45" + bytes(11) + bytes([192, 0, 2, 1]) + bytes(_FRAME)
            )


def burst(address: str, count: int, *, segments: int = 1) -> None:
    """Send datagrams. With more than one segment, the device gets them as one GSO packet."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        if segments > 1:
            sender.setsockopt(socket.IPPROTO_UDP, 103, _FRAME)
        for number in range(count):
            sender.sendto(bytes(_FRAME * segments), (address, WIRE_PORT))
            if number % (20 // segments or 1) == 0:
                time.sleep(0.003)


async def test_a_healthy_node_has_no_findings() -> None:
    """Covers single and GSO packets in both families, from pods, to pods and from the node."""
    with watched("web", "bulk") as watched_node:
        node, wire = watched_node.node, watched_node.node.rig.wire
        await node.apply_state(node.both(*pods(node)))
        await watched_node.poll()
        for _ in range(3):
            node.rig.pod("web").call(burst, wire.address, 1500)
            node.rig.pod("bulk").call(burst, wire.address, 60, segments=20)
            node.rig.pod("web").call(send, wire.address6, 20)
            node.rig.node.call(burst, wire.address, 200)
            wire.call(burst, node.rig.pod("web").address, 1200)
            wire.call(burst, node.rig.pod("bulk").address, 60, segments=20)
            assert await watched_node.poll() == ()
        shown = node.tc("-s", "class", "show", "dev", "up0", "classid", "4e51:1")
        assert int(shown.split("Sent ")[1].split()[0]) > 9_000_000


@pytest.mark.parametrize("network", ["routed", "bridge"])
async def test_packets_redirected_past_the_ip_stack_are_reported(network: str) -> None:
    with watched("web", "bulk", network=network) as watched_node:
        node, wire = watched_node.node, watched_node.node.rig.wire
        await node.apply_state(node.both(*pods(node)))
        await watched_node.poll()
        web = node.rig.pod("web")
        device = web.link
        where = ("dev", device, "ingress", "protocol", "ip", "prio", "1")
        node.tc("qdisc", "replace", "dev", device, "clsact")
        node.tc(
            *f"filter add {' '.join(where)} u32 match u32 0 0 action mirred egress redirect dev up0".split()
        )
        for _ in range(2):
            web.call(send, wire.address, 100)
            assert reported(await watched_node.poll()) == []
        web.call(send, wire.address, 100)
        assert reported(await watched_node.poll()) == [("unclassed-past-the-stack", "up0")]


async def test_a_forged_source_is_reported() -> None:
    with watched("web", "bulk") as watched_node:
        node, wire = watched_node.node, watched_node.node.rig.wire
        disable_rp_filter(node)
        await node.apply_state(node.both(*pods(node)))
        await watched_node.poll()
        victim, forger = node.rig.pod("web"), node.rig.pod("bulk")
        take_over(forger, "eth0", victim.address)
        findings: tuple[Finding, ...] = ()
        for _ in range(3):
            forger.call(forge, victim.address, wire.address)
            findings = await watched_node.poll()
        assert reported(findings) == [("claimed-unclassed", "pod ns/web")]
        assert "another device" in findings[0].message


async def test_a_priority_overwritten_by_a_later_rule_is_reported() -> None:
    with watched("web") as watched_node:
        node, wire = watched_node.node, watched_node.node.rig.wire
        await node.apply_state(node.node(node.pod("web", Level.L0)))
        node.nft(
            "add table inet other; add chain inet other late { type filter hook postrouting priority 50; };"
            "add rule inet other late meta priority set 0:0\n"
        )
        await watched_node.poll()
        findings: tuple[Finding, ...] = ()
        for _ in range(3):
            node.rig.pod("web").call(send, wire.address, 100)
            node.rig.pod("web").call(send, wire.address6, 100)
            findings = await watched_node.poll()
        assert [finding.code for finding in findings] == ["claimed-unclassed"]
        assert findings[0].message.startswith("at least 100 packets")


async def test_unclassified_ingress_is_reported() -> None:
    """A foreign rule overwrites the priority before the redirect to the IFB."""
    with watched("web") as watched_node:
        node, wire = watched_node.node, watched_node.node.rig.wire
        await node.apply_state(node.both(node.pod("web", Level.L0)))
        node.nft(
            "add table inet other; add chain inet other late { type filter hook postrouting priority 50; };"
            "add rule inet other late meta priority set 0:0\n"
        )
        web, codes = node.rig.pod("web"), set[str]()
        for _ in range(INGRESS_CYCLE_POLLS + INGRESS_WATCHED_POLLS):
            wire.call(send, web.address, 30)
            wire.call(send, web.address6, 30)
            codes |= {finding.code for finding in await watched_node.poll()}
        assert "claimed-unclassed-ingress" in codes


async def test_a_deleted_element_is_reported_while_it_is_missing() -> None:
    with watched("web") as watched_node:
        node, wire = watched_node.node, watched_node.node.rig.wire
        await node.apply_state(node.node(node.pod("web", Level.L0)))
        web, before = node.rig.pod("web"), await node.backend.observe()
        await watched_node.poll(before)
        node.nft(f"delete element inet netqos tx4 {{ {web.address} }}\n")
        for _ in range(3):
            web.call(send, wire.address, 100)
            web.call(send, wire.address6, 100)
            await watched_node.poll(before)
        (finding,) = watched_node.evidence.findings()
        assert finding.message.startswith("at least 100 packets")
        await node.repair()
        watched_node.clock.now_s += SHOWN_S
        web.call(send, wire.address, 100)
        assert await watched_node.poll() == ()


async def test_packets_that_bypass_the_qdisc_are_reported() -> None:
    with watched("web") as watched_node:
        node, wire = watched_node.node, watched_node.node.rig.wire
        await node.apply_state(node.node(node.pod("web", Level.L0)))
        await watched_node.poll()
        reports = []
        for _ in range(3):
            node.rig.pod("web").call(burst, wire.address, 1500)
            node.rig.node.call(flood_past_the_queue, "up0", 200)
            reports.append(reported(await watched_node.poll()))
        assert reports[0] == []
        assert reports[-1] == [("counters-disagree", "up0")]
        assert "more than headers explain" in watched_node.evidence.findings()[0].message


@pytest.mark.parametrize("is_known", [True, False], ids=["known", "not-known"])
async def test_traffic_while_there_was_no_tree_is_not_reported(*, is_known: bool) -> None:
    """Each tree carries more than its predecessor, so the counters do not reveal that it was recreated."""
    with watched("web") as watched_node:
        node, wire = watched_node.node, watched_node.node.rig.wire
        shaped, reports = node.node(node.pod("web", Level.L0)), set[tuple[str, str]]()
        for round_ in range(4):
            await node.apply_state(NOTHING)
            node.rig.pod("web").call(burst, wire.address, 3000)
            plan = await node.apply_state(shaped)
            if is_known:
                watched_node.evidence.reset(rebuilt_devices(plan.operations))
            node.rig.pod("web").call(burst, wire.address, 100 * (round_ + 1))
            reports |= set(reported(await watched_node.poll()))
        assert reports == (set() if is_known else {("counters-disagree", "up0")})


def fill_ingress_window(node: ShapedNode, sender: str, receiver: str) -> None:
    """Send until the IFB has counted enough bytes for a comparison, however many packets its leaf drops."""
    end_bytes = node.sent_bytes(Direction.RX)[handles.TOTAL] + MIN_WINDOW_BYTES

    def is_full_after_a_burst() -> bool:
        node.rig.pod(sender).call(burst, node.rig.pod(receiver).address, 1700)
        return node.sent_bytes(Direction.RX)[handles.TOTAL] >= end_bytes

    wait_until(is_full_after_a_burst)


async def test_more_ingress_than_the_uplinks_received_is_reported() -> None:
    """The wire has a second link to the node that is not an uplink, with an unknown sender on it."""
    with watched("web", "other") as watched_node:
        node = watched_node.node
        await node.apply_state(node.both(node.pod("web", Level.L0)))
        await watched_node.poll()
        findings: tuple[Finding, ...] = ()
        for _ in range(2):
            fill_ingress_window(node, "other", "web")
            node.rig.wire.call(send, node.rig.pod("web").address, 1)  # shows that the uplink's counter moves
            findings = await watched_node.poll()
        assert reported(findings) == [("counters-disagree", handles.IFB_NAME)]
        assert "less than headers explain" in findings[0].message


async def test_ingress_beside_a_silent_uplink_is_reported_once_no_slow_counter_explains_it() -> None:
    """Until the slowest driver's timer must have fired, that driver would give the same readings."""
    with watched("web", "other") as watched_node:
        node = watched_node.node
        node.rig.wire.set_sysctls({"net/ipv6/conf/all/disable_ipv6": "1"})  # ends MLD reports
        await node.apply_state(node.both(node.pod("web", Level.L0)))
        await watched_node.poll()
        reports = []
        for _ in range(round(MAX_PERIOD_S / POLL_S) + 3):
            fill_ingress_window(node, "other", "web")
            reports.append(reported(await watched_node.poll()))
        assert not any(reports[:-2])
        assert reports[-1] == [("counters-disagree", handles.IFB_NAME)]


async def test_the_diagnostic_table_survives_a_flush_and_ends_with_its_owner() -> None:
    with watched("web") as watched_node:
        node = watched_node.node
        await node.apply_state(node.node(node.pod("web", Level.L0)))
        await watched_node.poll()
        assert "watch" not in node.rig.node.run(["nft", "list", "tables"]).stdout
        node.rig.node.call(send_unclassified, "up0", 20)
        await watched_node.poll()
        node.nft("flush ruleset")
        tables = node.rig.node.run(["nft", "list", "tables"]).stdout
        assert tables.startswith("table netdev netqos_watch_")
        watched_node.evidence.stop()
        assert node.rig.node.run(["nft", "list", "tables"]).stdout == ""

"""With real traffic: changes lose no packets, and the fast path works."""

from __future__ import annotations

import contextlib
import itertools
import socket
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace

import pytest

from netqos.errors import Retryable
from netqos.model.desired import NOTHING
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import Unit
from netqos.rig.traffic import Datagrams, Traffic
from netqos.testing.states import M
from netqos_tc.htb import params
from netqos_tc.kernel.tc.htb import HtbClass
from netqos_tc.model import handles
from netqos_tc.model.specs import ClassSpec
from testbed.namespaces.tc_host import make_backend
from testbed.namespaces.tc_node import ShapedNode, id_of, send, shaped_node, take_all, transfers
from testbed.waiting import pause, wait_until

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket")

PORT = 7011


def numbered(address: str, count: int, gap_s: float) -> None:
    """Send numbered datagrams at a steady rate."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.connect((address, PORT))
        for number in range(count):
            with contextlib.suppress(ConnectionRefusedError):
                sender.send(number.to_bytes(4, "big") + bytes(200))
            time.sleep(gap_s)


@contextlib.contextmanager
def arrivals(node: ShapedNode) -> Iterator[list[int]]:
    """Collect the numbers that reach the wire. The result is complete when the block ends."""
    numbers_in: list[int] = []
    with node.rig.wire.entered():
        sink = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with sink:
        sink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        sink.bind((node.rig.wire.address, PORT))
        yield numbers_in
        sink.settimeout(0.5)
        with contextlib.suppress(TimeoutError):
            while True:
                numbers_in.append(int.from_bytes(sink.recv(2048)[:4], "big"))


@pytest.mark.serial
@pytest.mark.real_clock
async def test_takeover_and_cleanup_cost_a_few_milliseconds_at_most() -> None:
    """The kernel stops a device briefly while its root qdisc is replaced. Nothing may add to that pause."""
    with shaped_node("web", "bulk") as node, arrivals(node) as got:
        probe = node.rig.pod("web").fork(numbered, node.rig.wire.address, 1000, 0.0005)
        for _ in range(4):
            await node.apply_state(node.node(node.pod("web", Level.L0), node.pod("bulk", Level.L2)))
            pause(0.05)
            await node.apply_state(NOTHING)
            pause(0.05)
        probe.result()
    assert len(got) >= 1000 - 8 * 15 / 0.5  # eight exchanges, 15 ms each
    assert got == sorted(got)


@pytest.mark.serial
@pytest.mark.real_clock
async def test_adopting_a_tree_under_load_writes_and_loses_nothing() -> None:
    with shaped_node("web", "bulk") as node, Traffic(node.rig) as traffic, arrivals(node) as got:
        desired = node.node(node.pod("web", Level.L0), node.pod("bulk", Level.L2))
        await node.apply_state(desired)
        traffic.udp("bulk", Datagrams(rate_bps=150 * M)).start()
        probe = node.rig.pod("web").fork(numbered, node.rig.wire.address, 600, 0.0005)
        restarted = make_backend(node.rig.node, node.state)
        for _ in range(3):
            assert not restarted.plan(desired, await restarted.observe())
            pause(0.05)
        assert restarted.writes == 0
        restarted.close_sync()
        probe.result()
    assert got == list(range(600))


@pytest.mark.serial
@pytest.mark.real_clock
async def test_moving_between_levels_under_load_loses_nothing() -> None:
    with shaped_node("web", "bulk") as node, Traffic(node.rig) as traffic, arrivals(node) as got:
        bulk = node.pod("bulk", Level.L2)
        await node.apply_state(node.node(node.pod("web", Level.L0), bulk))
        traffic.udp("bulk", Datagrams(rate_bps=150 * M)).start()
        probe = node.rig.pod("web").fork(numbered, node.rig.wire.address, 1500, 0.0005)
        minors = []
        for level in (Level.L1, Level.L2, Level.L0, Level.L1, Level.L0):
            await node.apply_state(node.node(node.pod("web", level), bulk))
            minors.append(await node.minor("web"))
            pause(0.08)
        probe.result()
        left = {minor for minor in node.classes() if handles.is_pod_minor(minor)}
        assert left == {await node.minor("web"), await node.minor("bulk")}
    assert all(minor != other for minor, other in itertools.pairwise(minors))
    assert sorted(got) == list(range(1500))  # a higher level overtakes packets still queued in the old leaf


@pytest.mark.serial
@pytest.mark.real_clock
async def test_a_busy_leaf_is_drained_before_it_is_deleted() -> None:
    """Packets are queued behind the pod's limit when it moves, and all of them arrive."""
    with shaped_node("web") as node, arrivals(node) as got:
        # At this limit a tbf leaf would hold only a few frames; a bfifo holds the whole burst.
        node.backend._features = replace(node.backend._features, tbf=False)
        await node.apply_state(node.node(node.pod("web", Level.L1, tx_bps=2 * M)))
        node.rig.pod("web").call(numbered, node.rig.wire.address, 200, 0.0)
        minor = await node.minor("web")
        assert node.classes()[minor].counters.backlog_packets > 0
        await node.apply_state(node.node(node.pod("web", Level.L2, tx_bps=2 * M)))
        assert minor not in node.classes()
    assert got == list(range(200))


@pytest.mark.kernel("bbr")
@pytest.mark.serial
async def test_a_short_transfer_on_a_slow_link_has_a_queue_long_enough_for_gso() -> None:
    """With queues of 16 or 64 KiB each of these takes 4 to 15 s."""
    with shaped_node("web") as node:
        await node.apply_state(node.node(node.pod("web", Level.L1), total_bps=20 * M))
        for sender in (node.rig.node, node.rig.pod("web")):
            receiver = node.rig.wire.fork(take_all, node.rig.wire.address, PORT + 1, 4)
            took_s = sender.call(transfers, node.rig.wire.address, PORT + 1, 4, 400_000)
            receiver.result()
            assert sorted(took_s)[1] < 1


async def test_the_fast_path_sees_the_backlog_of_a_flood_and_no_packet_passes_unshaped() -> None:
    with shaped_node("bulk") as node, Traffic(node.rig) as traffic:
        await node.apply_state(node.node(node.pod("bulk", Level.L2), total_bps=5 * M))
        path = node.backend.fast_path()
        assert path is not None
        direct = node.direct_packets()
        traffic.udp("bulk", Datagrams(rate_bps=30 * M)).start()
        wait_until(lambda: path.sample()[0].backlogged)
        path.close()
        assert node.direct_packets() == direct


async def test_the_fast_path_counts_traffic_and_changes_only_the_ceiling() -> None:
    with shaped_node("web") as node:
        await node.apply_state(node.node(node.pod("web", Level.L2)))
        path = node.backend.fast_path()
        assert path is not None
        assert path.lends
        (first,) = path.sample()
        assert first.unit == Unit(Direction.TX, IfName("up0"))
        node.rig.pod("web").call(send, node.rig.wire.address, 50, size=958)
        (second,) = path.sample()
        assert second.level_bytes.l2 - first.level_bytes.l2 == 50_000
        assert second.taken_at_s > first.taken_at_s
        before = node.classes()
        for ceiling_bps in (50 * M, 73 * M, 100 * M, 1):
            assert path.adjust(first.unit, PerLevel(ceiling_bps, 1, 1)) == 1
            assert path.adjust(first.unit, PerLevel(ceiling_bps, 2, 2)) == 0
            ceil_bps = max(ceiling_bps, 50 * M)  # never under the guarantee
            assert path.current_ceilings(first.unit) == PerLevel(ceil_bps, 100 * M, 100 * M)
            after = node.classes()
            assert without_ceiling(after) == without_ceiling(before)
            burst = params.burst_bytes(after[handles.L0].spec.cbuffer, ceil_bps // 8)
            assert burst >= params.inner_burst(ceil_bps // 8, mtu=1500)
            assert after[handles.L0].spec.buffer == params.inner_shape(50 * M, ceil_bps, mtu=1500).buffer
        path.close()


async def test_the_first_packet_after_idle_ticks_is_counted_at_once() -> None:
    with shaped_node("web") as node:
        pod = node.pod("web", Level.L2)
        await node.apply_state(node.node(pod))
        await node.backend.observe()
        path = node.backend.fast_path()
        assert path is not None
        for _ in range(3):
            *_, (idle,) = (path.sample() for _ in range(4))
            before = sum(leaf.sent_bytes for leaf in (await node.backend.counters())[pod.uid])
            node.rig.pod("web").call(send, node.rig.wire.address, 1, size=958)
            assert path.sample()[0].level_bytes.l2 - idle.level_bytes.l2 == 1000
            assert sum(leaf.sent_bytes for leaf in (await node.backend.counters())[pod.uid]) - before == 1000
        path.close()


def without_ceiling(classes: Mapping[int, HtbClass]) -> dict[int, ClassSpec]:
    specs = {minor: htb_class.spec for minor, htb_class in classes.items()}
    specs[handles.L0] = replace(specs[handles.L0], ceil=0, buffer=0, cbuffer=0)
    return specs


async def test_the_fast_path_reports_a_removed_device_or_tree() -> None:
    with shaped_node("web") as node:
        await node.apply_state(node.node(node.pod("web")))
        path = node.backend.fast_path()
        assert path is not None
        (sample,) = path.sample()
        node.tc("qdisc", "del", "dev", "up0", "root")
        with pytest.raises(Retryable):
            path.sample()
        with pytest.raises(Retryable):
            path.adjust(sample.unit, PerLevel(60 * M, 1, 1))
        node.rig.node.run(["ip", "link", "del", "up0"])
        with pytest.raises(Retryable):
            path.sample()
        path.close()


async def test_counters_are_per_pod() -> None:
    with shaped_node("web", "db") as node:
        web, db = node.pod("web", Level.L0), node.pod("db", Level.L2)
        await node.apply_state(node.node(web, db))
        await node.backend.observe()
        node.rig.pod("web").call(send, node.rig.wire.address, 30, size=958)
        counters = await node.backend.counters()
        assert set(counters) == {web.uid, db.uid}
        (leaf,) = counters[web.uid]
        assert (leaf.direction, leaf.sent_bytes, leaf.sent_packets, leaf.drops) == (
            Direction.TX,
            30_000,
            30,
            0,
        )
        assert leaf.where == f"class {id_of(await node.minor('web'))} on up0"
        assert counters[db.uid][0].sent_packets == 0


async def test_unshaped_packets_are_an_error_until_a_minute_after_the_last() -> None:
    with shaped_node("web") as node:
        await node.apply_state(node.node(node.pod("web")))
        assert not (await node.backend.observe()).findings
        node.rig.node.call(raw_with_managed_handle, 5)
        (finding,) = (await node.backend.observe()).findings
        assert (finding.code, finding.subject) == ("direct-packets", "up0")
        assert finding.message.startswith("some packets")
        assert finding in node.backend.plan(node.desired, await node.backend.observe()).findings


def raw_with_managed_handle(count: int) -> None:
    """Raw frames bypass nftables, and carry the priority that selects HTB's direct queue."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as raw:
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, handles.ROOT)
        raw.bind(("up0", 0x88B5))
        for _ in range(count):
            raw.send(b"\xff" * 6 + b"\2\0\0\0\0\2" + b"\x88\xb5" + bytes(46))

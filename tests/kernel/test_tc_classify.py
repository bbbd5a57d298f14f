"""The class of a packet, for every path by which it can leave the node."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from netqos.model.desired import DesiredPod
from netqos.model.ids import CgroupPath
from netqos.model.levels import Level
from netqos.rig.processes import run_tool
from netqos.testing import states
from netqos_tc.model import handles
from testbed.namespaces.tc_node import ShapedNode, connect, send, shaped_node

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket")

COUNT = 20
MAX_EXTRA_PACKETS = 8


def expect(node: ShapedNode, before: dict[int, int], expected: dict[int, int]) -> None:
    """Check the leaves' exact packet counts, ignoring the node's own background traffic (IPv6 discovery)."""
    after = node.packets()
    grown = {minor: after[minor] - before.get(minor, 0) for minor in after if minor not in handles.INNER}
    for minor in (handles.HOST, handles.UNKNOWN):
        extra = grown.get(minor, 0) - expected.get(minor, 0)
        assert 0 <= extra <= MAX_EXTRA_PACKETS, handles.text(minor)
        grown[minor] = expected.get(minor, 0)
    assert {minor: count for minor, count in grown.items() if count} == expected


@pytest.mark.parametrize("masquerade", [False, True])
async def test_a_pod_is_classified_by_source_in_both_families(masquerade: bool) -> None:
    with shaped_node("web", "db", masquerade=masquerade) as node:
        await node.apply_state(node.node(node.pod("web", Level.L0), node.pod("db", Level.L2)))
        before = node.packets()
        node.rig.pod("web").call(send, node.rig.wire.address, COUNT)
        node.rig.pod("db").call(send, node.rig.wire.address6, COUNT + 5)
        expect(
            node,
            before,
            {
                await node.minor("web"): COUNT,
                await node.minor("db"): COUNT + 5,
            },
        )


async def test_an_unknown_source_is_unknown_and_the_node_is_host_traffic() -> None:
    with shaped_node("web", "other") as node:
        await node.apply_state(node.node(node.pod("web")))
        before = node.packets()
        node.rig.pod("other").call(send, node.rig.wire.address, COUNT)
        node.rig.pod("other").call(send, node.rig.wire.address6, COUNT)
        node.rig.node.call(send, node.rig.wire.address, COUNT + 1)
        node.rig.node.call(send, node.rig.wire.address6, COUNT + 2)
        expect(node, before, {handles.UNKNOWN: 2 * COUNT, handles.HOST: 2 * COUNT + 3})


async def test_after_a_ruleset_flush_everything_is_unknown_and_the_repair_keeps_the_leaves() -> None:
    with shaped_node("web") as node:
        await node.apply_state(node.node(node.pod("web", Level.L0)))
        minor, before = await node.minor("web"), node.packets()
        assert await node.backend.is_untouched()
        node.nft("flush ruleset")
        node.rig.pod("web").call(send, node.rig.wire.address, COUNT)
        expect(node, before, {handles.UNKNOWN: COUNT})
        assert not await node.backend.is_untouched()
        result = await node.repair()
        assert result.ok
        assert await node.minor("web") == minor
        before = node.packets()
        node.rig.pod("web").call(send, node.rig.wire.address, COUNT)
        expect(node, before, {minor: COUNT})


def raw_frames(protocol: int, payload: bytes, count: int, device: str = "up0") -> None:
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as raw:
        raw.bind((device, protocol))
        for _ in range(count):
            raw.send(b"\xff" * 6 + b"\2\0\0\0\0\2" + protocol.to_bytes(2, "big") + payload)


def ip4(source: str) -> bytes:
    return bytes.fromhex("4500002e000040004011") + bytes(2) + socket.inet_aton(source) + bytes(26)


def ip6(source: str) -> bytes:
    return bytes.fromhex("60000000000811ff") + socket.inet_pton(socket.AF_INET6, source) + bytes(24)


FRAMES = (
    (0x0806, bytes(46), handles.CONTROL),
    (0x88CC, bytes(46), handles.CONTROL),
    (0x8809, bytes(46), handles.CONTROL),
    (0x0800, ip4("0.0.0.0"), handles.CONTROL),
    (0x86DD, ip6("::"), handles.CONTROL),
    (0x0800, ip4("10.0.0.1"), handles.UNKNOWN),
    (0x86DD, ip6("fd00::1"), handles.UNKNOWN),
    (0x88B5, bytes(46), handles.UNKNOWN),
)


async def test_frames_that_bypass_nftables_are_classified() -> None:
    with shaped_node("web") as node:
        await node.apply_state(node.node(node.pod("web")))
        for protocol, payload, leaf in FRAMES:
            before = node.packets()
            node.rig.node.call(raw_frames, protocol, payload, COUNT)
            expect(node, before, {leaf: COUNT})


@pytest.mark.kernel("vlan")
async def test_frames_that_bypass_nftables_are_classified_with_a_vlan_tag() -> None:
    with shaped_node("web") as node:
        node.rig.node.set_sysctls({"net/ipv6/conf/default/disable_ipv6": 1})
        node.rig.node.run(["ip", "-batch", "-"], text="link add link up0 name tagged up type vlan id 20\n")
        await node.apply_state(node.node(node.pod("web")))
        for protocol, payload, leaf in FRAMES:
            if protocol not in {0x88CC, 0x8809}:  # LLDP and LACP are link-local and never tagged
                before = node.packets()
                node.rig.node.call(raw_frames, protocol, payload, COUNT, "tagged")
                expect(node, before, {leaf: COUNT})


async def test_a_priority_set_by_a_process_is_ignored() -> None:
    with shaped_node("web") as node:
        await node.apply_state(node.node(node.pod("web", Level.L0)))
        direct = node.direct_packets()
        for stolen in (await node.minor("web"), handles.CRITICAL, handles.CONTROL, 0):
            before = node.packets()
            node.rig.node.call(send, node.rig.wire.address, COUNT, priority=handles.class_id(stolen))
            node.rig.node.call(send, node.rig.wire.address6, COUNT, priority=handles.class_id(stolen))
            expect(node, before, {handles.HOST: 2 * COUNT})
        assert node.direct_packets() == direct


def close_with_data_left(address: str, port: int, priority: int) -> None:
    """The kernel goes on sending after the process has closed the socket."""
    with connect(address, port) as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, priority)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
        connection.sendall(bytes(400_000))


def swallow(address: str, port: int) -> int:
    with socket.create_server((address, port)) as server:
        server.settimeout(10)
        connection, _peer = server.accept()
        taken = 0
        with connection:
            connection.settimeout(10)
            while part := connection.recv(1 << 16):
                taken += len(part)
        return taken


async def test_the_priority_of_a_closed_socket_is_ignored() -> None:
    with shaped_node("web") as node:
        await node.apply_state(node.node(node.pod("web", Level.L0), total_bps=20 * states.M))
        minor = await node.minor("web")
        taken = node.rig.wire.fork(swallow, node.rig.wire.address, 7009)
        node.rig.node.call(close_with_data_left, node.rig.wire.address, 7009, handles.class_id(minor))
        assert taken.result() == 400_000
        assert minor not in node.packets()


@pytest.mark.kernel("vxlan")
@pytest.mark.parametrize("masquerade", [False, True])
async def test_a_tunnel_keeps_the_class_of_the_inner_packet(masquerade: bool) -> None:
    with shaped_node("web", masquerade=masquerade) as node:
        wire, inside = node.rig.wire.address, node.rig.node
        inside.run(
            [
                "ip",
                "link",
                "add",
                "vx0",
                "type",
                "vxlan",
                "id",
                "7",
                "dstport",
                "4789",
                "remote",
                wire,
                "dev",
                "up0",
            ]
        )
        inside.set_sysctls({"net/ipv6/conf/vx0/disable_ipv6": 1})  # its discovery would be counted too
        inside.run(["ip", "link", "set", "vx0", "up"])
        inside.run(["ip", "route", "add", "10.99.0.0/24", "dev", "vx0"])
        inside.run(["ip", "neigh", "add", "10.99.0.5", "lladdr", "02:00:00:00:99:05", "dev", "vx0"])
        await node.apply_state(node.node(node.pod("web", Level.L2)))
        before = node.packets()
        node.rig.pod("web").call(send, "10.99.0.5", COUNT)
        inside.call(send, "10.99.0.5", COUNT + 1)
        expect(node, before, {await node.minor("web"): COUNT, handles.HOST: COUNT + 1})


@pytest.fixture
def cgroup2(tmp_path: Path) -> Iterator[Path]:
    """Create a private cgroup v2 directory, mounting the hierarchy if necessary."""
    lines = Path("/proc/self/mounts").read_text(encoding="utf-8").splitlines()
    mounts = [Path(line.split()[1]) for line in lines if line.split()[2] == "cgroup2"]
    is_own_mount = not mounts
    if is_own_mount:
        mounts = [tmp_path / "cgroup"]
        mounts[0].mkdir()
        run_tool(["mount", "-t", "cgroup2", "none", str(mounts[0])], check=False)
    if not mounts[0].is_mount() or not os.access(mounts[0], os.W_OK):
        pytest.skip("there is no cgroup v2 to write to")
    folder = mounts[0] / f"netqos-test-{os.getpid()}"
    folder.mkdir()
    yield folder
    for inner in (*sorted(folder.glob("**/"), reverse=True), folder):
        with contextlib.suppress(FileNotFoundError):
            inner.rmdir()
    if is_own_mount:
        run_tool(["umount", str(mounts[0])])


def path_of(folder: Path) -> CgroupPath:
    """Return a cgroup's path relative to its mount point."""
    mount = next(parent for parent in folder.parents if parent.is_mount())
    return CgroupPath(f"/{folder.relative_to(mount)}")


def in_cgroup(name: str, folder: Path, level: Level) -> DesiredPod:
    pod = states.pod(f"ns/{name}", level, cgroup=path_of(folder), host_network=True)
    return replace(pod, cgroup_id=folder.stat().st_ino)


async def test_the_deepest_matching_cgroup_wins(cgroup2: Path) -> None:
    with shaped_node("web") as node:
        outer, inner = cgroup2 / "outer", cgroup2 / "outer" / "inner"
        critical = cgroup2 / "critical"
        for folder in (outer, inner, critical):
            folder.mkdir()
        desired = node.node(
            in_cgroup("outer", outer, Level.L2), in_cgroup("inner", inner, Level.L0), node.pod("web")
        )
        await node.apply_state(
            replace(desired, critical_cgroups=((path_of(critical), critical.stat().st_ino),))
        )
        before = node.packets()
        for folder, count in ((outer, COUNT), (inner, COUNT + 1), (critical, COUNT + 2)):
            node.rig.node.call(send_inside, str(folder), node.rig.wire.address, count)
            node.rig.node.call(send_inside, str(folder), node.rig.wire.address6, count)
        expect(
            node,
            before,
            {
                await node.minor("outer"): 2 * COUNT,
                await node.minor("inner"): 2 * COUNT + 2,
                handles.CRITICAL: 2 * COUNT + 4,
            },
        )


def send_inside(folder: str, address: str, count: int) -> None:
    Path(folder, "cgroup.procs").write_text(str(os.getpid()), encoding="ascii")
    send(address, count)

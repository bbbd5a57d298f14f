"""`limits.withinNode` with the tc backend: what is limited, and the life of the limiters."""

import contextlib
import selectors
import socket
from dataclasses import replace
from types import SimpleNamespace

import pytest

from netqos.model.desired import NOTHING
from netqos.model.levels import Direction, Level
from netqos.rig.buffered import set_congestion
from netqos.rig.daemon import document, running, workload
from netqos.rig.devices import batch
from netqos.rig.meter import Meter, Source, udp_framing
from netqos.rig.networks import NETWORKS, Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from netqos.testing import states
from netqos.testing.states import M
from netqos_tc.model import handles
from testbed.namespaces.tc_host import make_backend
from testbed.namespaces.tc_node import send, shaped_node
from testbed.rates import GSO_BYTES, about, assert_rates, at_least
from testbed.waiting import wait_until

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact", "tbf")

TX, RX = Direction
FLOOD = Datagrams(rate_bps=15 * M, segments=2)
UDP = udp_framing(FLOOD.payload)
PROXY_PORT = 15001


def limited(node, *, tx_bps=10 * M, rx_bps=5 * M):
    pod = states.pod("ns/web", addresses=node.rig.addresses("web"), tx_bps=tx_bps, rx_bps=rx_bps, cgroup=None)
    others = (node.pod(name) for name in node.rig.pods if name != "web")
    return replace(node.both(pod, *others), limits_within_node=True)


def snapshot(node):
    return node.tc("qdisc", "show"), node.rig.node.run(["ip", "-brief", "link"]).stdout


def ifb_of(node):
    with node.rig.node.entered():
        return handles.limiter_ifb_name(socket.if_nametoindex(node.rig.pod("web").link))


def codes(plan):
    return [finding.code for finding in plan.findings]


def settings(rig, *, within_node, **limits):
    workloads = [workload(rig, name, Level.L2, limits=pod_limits) for name, pod_limits in limits.items()]
    return document(rig, {}, workloads=workloads, limits={"withinNode": within_node})


@pytest.mark.serial
@pytest.mark.parametrize("network", ["routed", "bridge"])
def test_traffic_with_a_pod_the_host_and_the_outside_shares_one_limit_and_only_with_the_option(network):
    limits = {"egress": "5M", "ingress": "4M"}
    with Rig(pods=("web", "db", "peer"), network=NETWORKS[network]) as rig:
        web, db, peer = map(rig.pod, ("web", "db", "peer"))
        site = SimpleNamespace(wire=rig.wire, place=rig.place)
        sources = {
            "to pod": Source(address=web.address, framing=UDP, at=peer),
            "to outside": arriving(rig, "web", TX, framing=UDP),
            "from pod": Source(address=peer.address, framing=UDP, at=web),
            "from outside": arriving(rig, "web", RX, framing=UDP),
            "to host": Source(address=db.address, framing=UDP, at=rig.node),
            "from host": Source(address=db.address, framing=UDP, at=db, is_target=True),
        }
        with (
            running(rig, settings(rig, within_node=False, web=limits, db=limits, peer={})) as daemon,
            Traffic(site) as traffic,
            Meter(rig.wire, sources) as meter,
        ):
            for other_end, name in ((rig.wire, "web"), (peer, "web"), (rig.node, "db")):
                site.wire = other_end
                for towards_pod in (False, True):
                    traffic.udp(name, FLOOD, towards_pod=towards_pod).start()
            unlimited = dict.fromkeys(("to pod", "from pod", "to host", "from host"), at_least(7 * M))
            assert_rates(meter, unlimited, windows=1)

            daemon.configure(settings(rig, within_node=True, web=limits, db=limits, peer={}))
            wait_until(lambda: rig.node.run(["tc", "qdisc", "show"]).stdout.count("tbf 4e54:") == 4)
            for pod in (web, db):
                show = ["tc", "filter", "show", "dev", pod.link, "ingress"]
                wait_until(lambda show=show: "mirred" in rig.node.run(show).stdout)
            assert "within the node" in daemon.client.get("/v1/explain/workload:web")["scope"]
            expected = {
                ("to pod", "to outside"): about(5 * M),
                ("from pod", "from outside"): about(4 * M),
                "to host": about(5 * M),
                "from host": about(4 * M),
            }
            assert_rates(meter, expected)


def proxy():
    """Relay each intercepted connection to its original destination, from the node's own address."""
    with socket.socket() as server, selectors.DefaultSelector() as selector:
        server.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        set_congestion(server, "cubic")
        server.bind(("", PROXY_PORT))
        server.listen()
        selector.register(server, selectors.EVENT_READ)
        while True:
            for key, _events in selector.select():
                if key.fileobj is server:
                    inner, _address = server.accept()
                    outer = socket.create_connection(inner.getsockname())
                    selector.register(inner, selectors.EVENT_READ, outer)
                    selector.register(outer, selectors.EVENT_READ, inner)
                else:
                    key.data.sendall(key.fileobj.recv(1 << 16))


def exchange(address, port, *, is_sender):
    """Connect to the wire, or accept on it if `address` is empty, and then send or receive without end."""
    connection = socket.socket()
    set_congestion(connection, "cubic")
    if address:
        connection.connect((address, port))
    else:
        connection.bind(("", port))
        connection.listen()
        connection, _peer = connection.accept()
    while True:
        connection.sendall(bytes(1 << 14)) if is_sender else connection.recv(1 << 16)


@pytest.mark.serial
@pytest.mark.kernel("nft-tproxy")
@pytest.mark.parametrize("direction", Direction)
@pytest.mark.real_clock  # its upload stops the virtual clock
async def test_a_limit_covers_a_transparent_proxy_on_the_node(direction):
    with shaped_node("web", network=Network(families=(4,))) as node, contextlib.ExitStack() as stack:
        rig, web = node.rig, node.rig.pod("web")
        await node.backend.probe()
        await node.apply_state(limited(node, tx_bps=10 * M, rx_bps=10 * M))
        node.nft(f"""table ip mesh {{ chain intercept {{
            type filter hook prerouting priority mangle
            iifname {web.link} meta l4proto tcp tproxy to :{PROXY_PORT} meta mark set 1
        }}; }}""")
        batch(rig.node, ["rule add fwmark 1 lookup 100", "route add local default dev lo table 100"])
        stack.callback(rig.node.fork(proxy).kill)
        stack.callback(rig.wire.fork(exchange, "", 5201, is_sender=direction is RX).kill)
        wait_until(lambda: all(place.run(["ss", "-Hltn"]).stdout for place in (rig.node, rig.wire)))
        stack.callback(web.fork(exchange, rig.wire.address, 5201, is_sender=direction is TX).kill)
        # The wire sees the node's address only if the connection goes through the proxy.
        wait_until(lambda: rig.wire.run(["ss", "-Htn", "dst", rig.node.address]).stdout)
        # Count behind the limiter: the proxy passes on only data that is in order, and so in lumps after a loss.
        source = Source(address=web.address, at=rig.node) if direction is TX else arriving(rig, "web", RX)
        with Meter(rig.wire, {"proxied": source}) as meter:
            assert_rates(meter, {"proxied": about(10 * M, burst_bytes=GSO_BYTES)}, settle_s=1)


async def test_local_traffic_counts_towards_no_level_and_its_drops_are_the_pods():
    with shaped_node("web", "peer") as node:
        await node.backend.probe()
        await node.apply_state(limited(node, tx_bps=100_000, rx_bps=100_000))
        web, peer = node.rig.pod("web"), node.rig.pod("peer")
        minor = await node.minor("web")
        web.call(send, peer.address, 100, size=1400)
        node.rig.node.call(send, web.address, 100, size=1400)
        counters = (await node.backend.counters())[states.pod_uid("ns/web")]
        assert {counter.direction for counter in counters if counter.drops} == {TX, RX}
        assert all(minor not in node.packets(direction) for direction in Direction)


@pytest.mark.parametrize("has_programs", [True, False])
async def test_limiters_follow_the_limits_survive_a_restart_and_leave_nothing(has_programs):
    with shaped_node("web") as node:
        before = snapshot(node)
        if has_programs:
            await node.backend.probe()
        for tx_bps, rx_bps in ((M, None), (40_000 * M, 1000), (None, 5 * M), (10 * M, 5 * M)):
            assert codes(await node.apply_state(limited(node, tx_bps=tx_bps, rx_bps=rx_bps))) == []
            assert not await node.apply_state(node.desired)
            assert snapshot(node)[0].count("tbf 4e54:") == bool(tx_bps) + bool(rx_bps)
        restarted = make_backend(node.rig.node, node.state)
        try:
            if has_programs:
                await restarted.probe()
            assert not restarted.plan(node.desired, await restarted.observe())
        finally:
            await restarted.close()
        await node.apply_state(replace(node.desired, limits_within_node=False))
        assert "4e54" not in snapshot(node)[0]
        await node.apply_state(limited(node))
        await node.apply_state(NOTHING)
        assert snapshot(node) == before


@pytest.mark.kernel("bridge")
async def test_the_port_of_a_silent_pod_on_a_bridge_is_found_and_kept_if_it_hides_its_address(monkeypatch):
    monkeypatch.setattr("netqos.linux.network.peer_addresses.MAX_AGE_S", 0)
    with shaped_node("web", "peer", network=NETWORKS["bridge"]) as node:
        assert "within-node-not-limited" in codes(await node.apply_state(limited(node)))
        assert "within-node-not-limited" not in codes(await node.apply_state(node.desired))
        batch(node.rig.pod("web"), ["addr flush dev eth0"])
        batch(node.rig.node, ["link add unrelated type veth"])  # so that the node is read again
        await node.apply_state(node.desired)
        shown = [node.tc("qdisc", "show", "dev", pod.link) for pod in node.rig.pods.values()]
        assert ["tbf 4e54:" in text for text in shown] == [True, False]


async def test_damaged_limiters_are_repaired_and_go_with_their_pod():
    with shaped_node("web") as node:
        await node.backend.probe()
        await node.apply_state(limited(node))
        web, ifb = node.rig.pod("web"), ifb_of(node)
        for damage in (
            f"ip link del {ifb}",
            f"ip link set {ifb} down",
            f"tc qdisc del dev {ifb} root",
            f"tc qdisc change dev {web.link} root tbf rate 1gbit burst 1m limit 1m",
            f"tc qdisc del dev {web.link} root",
            f"tc filter del dev {web.link} ingress",
        ):
            assert not await node.apply_state(node.desired)
            node.rig.node.run(damage.split())
            assert not await node.backend.is_untouched(), damage
            assert (await node.repair()).applied == 1, damage
        assert not await node.apply_state(node.desired)
        node.rig.remove_pod("web")
        await node.apply_state(node.desired)
        assert ifb not in snapshot(node)[1]


@pytest.mark.kernel("bpf", "cls-bpf")
async def test_a_pod_stays_connected_when_its_ifb_is_deleted():
    with shaped_node("web") as node:
        fails_open = "no-fail-open" not in codes(await node.backend.probe())
        await node.apply_state(limited(node))
        node.rig.node.run(["ip", "link", "del", ifb_of(node)])
        minor = await node.minor("web")
        node.rig.pod("web").call(send, node.rig.wire.address, 10)
        assert node.packets().get(minor, 0) == (10 if fails_open else 0)


async def test_foreign_objects_on_the_pods_device_stay_and_are_reported():
    with shaped_node("web") as node:
        link = node.rig.pod("web").link
        node.tc(*f"qdisc add dev {link} root tbf rate 1gbit burst 1m limit 1m".split())
        node.tc(*f"qdisc add dev {link} clsact".split())
        node.tc(*f"filter add dev {link} ingress pref 7 u32 match u32 0 0 flowid 1:1".split())
        before = snapshot(node)
        assert codes(await node.apply_state(limited(node))) == ["within-node-not-limited"] * 2
        await node.apply_state(NOTHING)
        assert snapshot(node) == before

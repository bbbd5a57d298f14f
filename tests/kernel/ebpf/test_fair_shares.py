"""Real TCP of pods in one level, behind fq and a line that is 2% faster than the total."""

import contextlib
import socket
from dataclasses import replace

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import private_bpffs
from netqos.rig.buffered import BulkFlows, duplex_flow
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.values import Mode, Policy
from testbed.bpf.node import add_fq, attach_all
from testbed.bpf.programs import M, bands, slot
from testbed.namespaces import closed_loop
from testbed.namespaces.closed_loop import Clients
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.thin_flows import Exchange, thin_flow
from testbed.rates import about, assert_rates
from testbed.waiting import pause

pytestmark = [pytest.mark.kernel("veth", "tbf", "bpf", "fq"), pytest.mark.serial]

TOTAL_BPS, LIMIT_BPS = 200 * M, 20 * M
CROWD = [f"p{number}" for number in range(16)]
REQUEST = Exchange(socket.SOCK_STREAM, 1000, 1000, 0.011)
MESSAGE = Exchange(socket.SOCK_STREAM, 32_000, 32_000, 0.05)


class Node:
    def __init__(self, rig, datapath):
        self.rig, self.datapath, self.slots = rig, datapath, attach_all(rig, datapath)

    @contextlib.contextmanager
    def sending(self, streams, direction, congestion="cubic"):
        """Run bulk flows. `streams` gives their number for each pod."""
        wire = self.rig.wire
        with BulkFlows(congestion) as flows:
            for pod, count in streams.items():
                flows.open(
                    self.rig.pod(pod),
                    wire,
                    wire.address,
                    streams=count,
                    is_download=direction is Direction.RX,
                )
            flows.start()
            yield

    def passed(self, direction):
        counters = self.datapath.counters(max(self.slots.values()))
        return {
            pod: counters[number, direction].bytes
            for pod, number in self.slots.items()
            if (number, direction) in counters
        }

    def assert_delays(self, exchanges, *, percent, below_s):
        service = self.rig.pod("service")
        with contextlib.ExitStack() as stack:
            flows = [
                stack.enter_context(thin_flow(self.rig.wire, service, service.address, exchange))
                for exchange in exchanges
            ]
            calls = [ask(3) for ask in flows]
            assert max(call.result().percentile_s(percent) for call in calls) < below_s


@pytest.fixture(scope="module")
def node():
    pods = ("service", "limited", "small", *CROWD)
    with (
        private_bpffs() as folder,
        Rig(pods, network=Network(hop=True, families=(4,))) as rig,
        Datapath.open(folder / "netqos") as datapath,
    ):
        add_line(rig, TOTAL_BPS * 102 // 100)
        add_fq(rig, rig.uplink)
        rig.pod("small").run(["ip", "link", "set", "eth0", "gso_max_segs", "1"])
        node = Node(rig, datapath)
        for pod, number in node.slots.items():
            datapath.set_slot(number, slot(Level.L1, LIMIT_BPS if pod == "limited" else None))
        policy = Policy(mode=Mode.EDT, total_bps=TOTAL_BPS, levels=bands(TOTAL_BPS))
        datapath.set_policy(0, Direction.TX, policy)
        datapath.set_policy(0, Direction.RX, replace(policy, mode=Mode.HOLD))
        yield node


@pytest.mark.parametrize("direction", Direction)
def test_neither_connections_nor_congestion_control_nor_packet_size_decide_a_share(node, direction):
    cubic, bbr = {"p0": 16, "p1": 1, "p2": 1, "small": 1}, {"p3": 1}
    expected = dict.fromkeys(cubic | bbr, about((TOTAL_BPS - LIMIT_BPS) / 5, 0.25))
    expected |= {"limited": about(LIMIT_BPS, 0.1), (*expected, "limited"): about(TOTAL_BPS, 0.03)}
    with node.sending(cubic | {"limited": 1}, direction), node.sending(bbr, direction, "bbr"):
        assert_rates(lambda: node.passed(direction), expected, settle_s=2, windows=1, window_s=3)


@pytest.mark.parametrize("count", [6, 16])
def test_a_light_pod_does_not_wait_beside_uploading_pods(node, count):
    """On the empty line, a message and its response take 1 ms."""
    with node.sending(dict.fromkeys(CROWD[:count], 1), Direction.TX):
        pause(2)
        node.assert_delays([REQUEST, MESSAGE], percent=95, below_s=0.006)


def test_a_pods_requests_do_not_wait_behind_its_own_uploads(node):
    with node.sending({"service": 8}, Direction.TX):
        pause(1)
        node.assert_delays([REQUEST], percent=95, below_s=0.005)


def test_a_pods_requests_are_not_dropped_beside_its_own_downloads(node):
    """A retransmission takes 200 ms. Without a daemon there is no headroom, so requests wait in the line's queue."""
    with node.sending({"service": 64}, Direction.RX):
        pause(1)
        node.assert_delays([REQUEST], percent=99, below_s=0.1)


def test_a_connection_that_sends_both_ways_fills_the_egress_while_its_download_is_held(node):
    """Holding its data would leave it a quarter of that for good. Its first burst is held, so it starts slowly.

    Its download can start slowly too, because those ACKs wait behind the upload.
    """
    expected = {Direction.TX: about(TOTAL_BPS, 0.1), Direction.RX: about(TOTAL_BPS / 4, 0.25)}

    def passed():
        return {direction: node.passed(direction)["service"] for direction in Direction}

    downloads = node.sending(dict.fromkeys(CROWD[:3], 1), Direction.RX)
    with downloads, duplex_flow(node.rig.wire, node.rig.pod("service")):
        assert_rates(passed, expected, within_s=10, settle_s=3, windows=1, window_s=3)


def test_requests_whose_acks_ride_on_the_responses_are_slowed_and_not_dropped(node):
    """The pod's device has no fq here, so its responses are held. A retransmission takes 200 ms."""
    clients = Clients(count=16, request_bytes=1000, response_bytes=5)
    limited = node.rig.pod("limited")
    delays = closed_loop.start(clients, client=node.rig.wire, server=limited, seconds=2).result()
    assert delays.percentile_s(99) < 0.02
    assert 8 * len(delays.seconds) * clients.request_bytes / 2 < LIMIT_BPS

"""A cut of the total must help some pod, and harm no service. The line has its own queue of 20 ms."""

import contextlib
import socket

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.cut_totals import losing_every_40th_packet, store_ingress_cut
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.ordinary_node import running_agent
from testbed.namespaces.thin_flows import HEARTBEAT, Exchange, thin_flow
from testbed.rates import GSO_BYTES, assert_rates, at_least
from testbed.setups.bottleneck import path_of
from testbed.waiting import pause, wait_until
from tests.system.edgenode import NEEDS, M

pytestmark = [NEEDS["tc"], pytest.mark.kernel("veth", "tbf", "bridge", "u32"), pytest.mark.serial]

LINE_BPS, TOTAL_BPS = 102 * M, 100 * M
LEVELS = {"service": Level.L1, "batch": Level.L2, "db": Level.L0}
CUT_BPS = 93 * M
MESSAGE = Exchange(socket.SOCK_STREAM, 100, 32_000, 0.05)


@contextlib.contextmanager
def node(line_bps=LINE_BPS, *, ingress_cut_bps=None):
    with Rig(tuple(LEVELS), network=Network(hop=True)) as rig:
        add_line(rig, line_bps)
        if ingress_cut_bps:
            store_ingress_cut(rig, ingress_cut_bps)
        workloads = [workload(rig, name, level) for name, level in LEVELS.items()]
        with running_agent(rig, "tc", workloads, tx_bps=TOTAL_BPS, rx_bps=TOTAL_BPS) as daemon:
            yield daemon


def has_downward_probe_ended(daemon):
    last_step = path_of(daemon, Direction.TX)["steps"][-1]
    return last_step["after_bps"] >= last_step["before_bps"]


def test_a_client_that_loses_packets_for_a_while_gets_no_true_total_cut():
    """The losses end just as the probe begins, so the lower total seems to have cured them."""
    with node() as daemon:
        rig, service = daemon.rig, daemon.rig.pod("service")
        with (
            thin_flow(rig.wire, service, service.address, MESSAGE) as ask,
            batch_job(Job(32, is_upload=True), [rig.pod("batch")], rig.wire),
        ):
            ask(120)
            with losing_every_40th_packet(rig.wire, service.address):
                wait_until(lambda: path_of(daemon, Direction.TX).get("steps"))
            wait_until(lambda: has_downward_probe_ended(daemon))
            assert path_of(daemon, Direction.TX)["limit_bps"] is None


def test_under_a_cut_total_a_service_does_not_wait_long_behind_its_own_downloads():
    """It takes 25 ms without netqos, and 50 ms in a long queue."""
    with node(97 * M, ingress_cut_bps=CUT_BPS) as daemon:
        rig, service = daemon.rig, daemon.rig.pod("service")
        with (
            thin_flow(rig.wire, service, service.address, HEARTBEAT) as ask,
            batch_job(Job(4), [service], rig.wire),
        ):
            pause(6)  # a daemon that starts with a cut first tries a higher total
            wait_until(lambda: daemon.client.get("/v1/status")["directions"]["rx"]["total_bps"] < 97 * M)
            assert ask(3).result().percentile_s(50) < 0.015


@pytest.mark.kernel("bbr")
def test_under_a_cut_total_bbr_downloads_in_l1_leave_l0_its_guarantee():
    """With short queues, L0 gets a fifth of it."""
    with node(97 * M, ingress_cut_bps=CUT_BPS) as daemon, BulkFlows() as flows:
        rig = daemon.rig
        with batch_job(Job(8, "bbr"), [rig.pod("service")], rig.wire):
            pause(6)
            download = flows.open(rig.pod("db"), rig.wire, rig.wire.address, is_download=True)
            flows.start()
            pause(8)  # BBR enlarges its windows after 10 s
            expected = {download: at_least(0.9 * 0.4 * CUT_BPS, burst_bytes=GSO_BYTES)}
            assert_rates(flows.received, expected, within_s=5, windows=4, window_s=2)

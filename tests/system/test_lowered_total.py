"""A cut of the total must help some pod, and harm no service. The line has its own queue of 20 ms."""

import contextlib
import socket

import pytest

from bench.bottleneck import path_of
from bench.line import add_line
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces.batchjobs import Job, batch_job
from testbed.namespaces.ordinarynode import running_agent
from testbed.namespaces.thinflows import Exchange, thin_flow
from testbed.waiting import wait_until
from tests.system.edgenode import NEEDS, M

pytestmark = [NEEDS["tc"], pytest.mark.kernel("veth", "tbf", "bridge", "u32"), pytest.mark.serial]

LINE_BPS, TOTAL_BPS = 102 * M, 100 * M
LEVELS = {"service": Level.L1, "batch": Level.L2}
MESSAGE = Exchange(socket.SOCK_STREAM, 100, 32_000, 0.05)


@contextlib.contextmanager
def node(line_bps=LINE_BPS):
    with Rig(tuple(LEVELS), network=Network(hop=True)) as rig:
        add_line(rig, line_bps)
        workloads = [workload(rig, name, level) for name, level in LEVELS.items()]
        with running_agent(rig, "tc", workloads, tx_bps=TOTAL_BPS, rx_bps=TOTAL_BPS) as daemon:
            yield daemon


@contextlib.contextmanager
def losing_every_40th_packet(client, source_address):
    commands = [
        "add table ip lossy",
        "add chain ip lossy in { type filter hook input priority 0; }",
        f"add rule ip lossy in ip saddr {source_address} numgen inc mod 40 0 drop",
    ]
    client.run(["nft", "; ".join(commands)])
    yield
    client.run(["nft", "delete table ip lossy"])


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

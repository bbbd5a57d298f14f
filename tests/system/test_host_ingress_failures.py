"""No failure of ingress shaping cuts the node off.

A connection that is wrongly redirected to a dead IFB stalls for good, so these checks need no bound on time.
"""

import contextlib
from dataclasses import replace
from functools import partial

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import workload
from netqos.rig.meter import Meter, Source
from netqos.rig.session import RESPONSE_BYTES, Session
from netqos.rig.traffic import Traffic
from testbed.rates import assert_rates
from testbed.waiting import eventually
from tests.system.edgenode import M, datapaths, edge_node, tcp_limit
from tests.system.flowtable import full_flow_table

pytestmark = [
    pytest.mark.kernel("veth", "tbf", "nft", "tool:iperf3"),
    pytest.mark.serial,
]

LIMIT_BPS = 2 * M
DOWNLOAD_BPS = 10 * M
PROTECTED = {"thin": 20 * RESPONSE_BYTES, "critical": 300_000, "online": 300_000}
"""The connections that must keep working, and the bytes that show it. A download exceeds any burst allowance."""
SHAPED = {"host": 100_000, "job": 50_000}


class Connections:
    """The long-lived connections of a node's host."""

    def __init__(self, rig, stack):
        self._rig = rig
        traffic = stack.enter_context(Traffic(rig))
        self._downloads = {name: traffic.download(name) for name in ("critical", "online", *SHAPED)}
        flows = {**self._downloads, "thin": stack.enter_context(Session(rig.place("host"), rig.wire))}
        sources = {name: Source(source_port=flow.port) for name, flow in flows.items()}
        self.meter = stack.enter_context(Meter(rig.node, sources))
        for flow in self._downloads.values():
            flow.start(rate_bps=DOWNLOAD_BPS)

    def assert_working(self, expected_bytes, situation):
        """Assert that these connections receive that much more, and that new ones open."""
        assert eventually(lambda: self.meter.series().at_s)
        before = self._received()

        def stalled():
            received = self._received()
            return [name for name, size in expected_bytes.items() if received[name] - before[name] < size]

        assert eventually(lambda: not stalled(), 20), f"{stalled()} stalled {situation}"
        for flow in self._downloads.values():
            flow.check()
        for name in ("host", "critical", "online"):
            with Session(self._rig.place(name), self._rig.wire):
                pass

    def _received(self):
        return {name: counts[-1] for name, counts in self.meter.series().counts.items()}


@pytest.mark.parametrize("datapath", datapaths("tc", "ebpf-police"))
@pytest.mark.real_clock
def test_thin_critical_and_unlimited_l0_connections_survive_every_failure(datapath):
    with contextlib.ExitStack() as stack:
        daemon = stack.enter_context(edge_node(datapath, host_pods=("host", "online", "job")))
        rig, backend = daemon.rig, datapath.partition("-")[0]
        workloads = [
            workload(rig, "online", Level.L0),
            workload(rig, "job", Level.L2, limits={"ingress": f"{LIMIT_BPS // M}M"}),
        ]
        daemon.set_workloads(workloads, hostIngress="l1")
        daemon.start()
        limited = {"job": replace(tcp_limit(daemon.client, LIMIT_BPS), low_bps=0)}
        full_table = partial(full_flow_table, rig, backend, sender=rig.place("host"))
        connections = Connections(rig, stack)
        connections.assert_working(PROTECTED | SHAPED, "without a failure")

        daemon.kill()
        connections.assert_working(PROTECTED | SHAPED, "without the daemon")
        assert_rates(connections.meter, limited, within_s=10, settle_s=0, windows=1)
        if datapath == "tc":
            rig.node.run(["ip", "link", "set", "netqos-ifb", "down"])
            connections.assert_working(PROTECTED, "while the IFB is down")
            with full_table():
                connections.assert_working(PROTECTED, "while the IFB is down and the flow table is full")
            rig.node.run(["ip", "link", "del", "netqos-ifb"])
            connections.assert_working(PROTECTED | SHAPED, "without the IFB")

        daemon.start()
        with full_table():
            connections.assert_working(PROTECTED | SHAPED, "while the flow table is full")
        assert_rates(connections.meter, limited, within_s=10, settle_s=0, windows=1)
        assert daemon.client.get("/v1/status")["backends"][backend]["state"] == "ok"

"""An upgrade from 0.5.0 gives the egress leaves fq_codel, and 0.5.0 can take the node back."""

import socket

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, workload
from netqos.rig.node import Rig
from testbed.namespaces.thin_flows import Exchange, thin_flow
from testbed.waiting import wait_until_applied
from tests.compat.release import Release

pytestmark = [
    pytest.mark.kernel("htb", "tbf", "fq_codel", "u32", "nft-fib", "nft-socket", "ifb", "clsact"),
    pytest.mark.extended,
]

BEFORE_FLOW_QUEUES = Release("c8efe12c")
DOWNLOAD = Exchange(socket.SOCK_STREAM, 100, 50_000, 0.05)


def configuration(rig):
    """The leaf of `web` sends whole GSO packets, and that of `slow` has a tbf."""
    return {
        "node": {"bandwidth": {"tx": "1G", "rx": "1G"}},
        "policy": {"enable": True},
        "workloads": [
            workload(rig, "web", Level.L1),
            workload(rig, "slow", Level.L1, limits={"egress": "5M"}),
        ],
    }


def test_an_upgrade_and_a_rollback_break_no_connection_and_leave_no_drift(tmp_path):
    released = BEFORE_FLOW_QUEUES.unpack(tmp_path)
    with (
        Rig(pods=("web", "slow")) as rig,
        thin_flow(rig.wire, rig.pod("web"), rig.pod("web").address, DOWNLOAD) as ask_web,
        thin_flow(rig.wire, rig.pod("slow"), rig.pod("slow").address, DOWNLOAD) as ask_slow,
    ):
        daemon = Daemon(rig, configuration(rig))
        flow_queues = []
        for environment in (released, None, released):
            daemon.start(env=environment)
            wait_until_applied(daemon)
            for plan in daemon.client.get("/v1/plan")["plans"]:
                assert plan["operations"] == []
            for ask in (ask_web, ask_slow):
                assert ask(0.2).result().seconds
            assert daemon.stop() == 0
            flow_queues.append(rig.node.run(["tc", "qdisc", "show"]).stdout.count("qdisc fq_codel"))
    # Two pods, the host, its critical services and unclassified traffic. 0.5.0 does not look below a tbf.
    assert flow_queues == [0, 5, 1]

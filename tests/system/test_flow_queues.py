"""The daemon with the chart's capabilities, on a kernel with fq_codel."""

import json

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, document
from netqos.rig.node import Rig
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.waiting import wait_until
from tests.system.edgenode import NEEDS, M
from tests.system.own_rates import egress_class, own_rate_bps

pytestmark = [NEEDS["tc"], pytest.mark.kernel("veth", "tbf", "fq_codel"), pytest.mark.timeout(240)]

JOBS = ("job1", "job2")


class ChartDaemon(Daemon):
    @property
    def command(self):
        return ["setpriv", "--bounding-set=-all,+net_admin,+bpf", "--inh-caps=-all", *super().command]


def marks_and_drops(rig):
    qdiscs = json.loads(rig.node.run(["tc", "-json", "-s", "qdisc", "show", "dev", rig.uplink]).stdout)
    flow_queues = [qdisc for qdisc in qdiscs if qdisc["kind"] == "fq_codel"]
    return sum(qdisc["ecn_mark"] for qdisc in flow_queues), sum(qdisc["drops"] for qdisc in flow_queues)


def test_uploads_that_codel_only_marks_count_as_held_and_a_light_pod_gets_its_rate():
    levels = dict.fromkeys((*JOBS, "service"), Level.L1)
    with Rig(tuple(levels)) as rig:
        jobs, service = [rig.pod(name) for name in JOBS], rig.pod("service")
        for pod in jobs:
            pod.set_sysctls({"net/ipv4/tcp_ecn": "1"})
        rig.wire.set_sysctls({"net/ipv4/tcp_ecn": "1"})
        daemon = ChartDaemon(rig, document(rig, levels, node={"bandwidth": {"tx": 40 * M, "rx": 40 * M}}))
        daemon.start(timeout_s=120)
        classid = egress_class(daemon, "service")
        planned_bps = own_rate_bps(rig, classid)

        def causes():
            pods = daemon.client.get("/v1/pods")["pods"]
            return {pod["name"]: list(pod["limits"]["egress"]["held_shares"] or ()) for pod in pods}

        with (
            batch_job(Job(4, is_upload=True), jobs, rig.wire),
            thin_flow(rig.wire, service, service.address, HEARTBEAT) as ask,
        ):
            ask(200)
            wait_until(lambda: causes() == {"job1": ["level"], "job2": ["level"], "service": []})
            wait_until(lambda: own_rate_bps(rig, classid) > planned_bps)
            marks, drops = marks_and_drops(rig)
            assert marks > 0
            assert drops == 0
        daemon.stop()

"""DNS queries beside uploads in the same leaf, under a total at which the leaf queues are shortest."""

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import workload
from netqos.rig.node import Rig
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.ordinary_node import running_agent
from testbed.namespaces.thin_flows import DNS, thin_flow
from testbed.waiting import pause
from tests.system.edgenode import M, datapaths

pytestmark = [pytest.mark.serial]

UPLOADS = Job(10, is_upload=True)


@pytest.fixture(scope="module")
def daemon(request):
    with Rig(("listed", "limited", "unlisted")) as rig:
        workloads = [
            workload(rig, "listed", Level.L1),
            workload(rig, "limited", Level.L1, limits={"egress": "20M"}),
        ]
        with running_agent(rig, request.param, workloads, tx_bps=50 * M, rx_bps=50 * M) as daemon:
            yield daemon


def queries_beside_uploads(rig, sender):
    with thin_flow(sender, rig.wire, rig.wire.address, DNS) as ask, batch_job(UPLOADS, [sender], rig.wire):
        pause(1)
        return ask(3).result()


@pytest.mark.parametrize("daemon", datapaths("tc"), indirect=True)
@pytest.mark.parametrize("pod", ["listed", "limited", "unlisted"])
def test_a_pod_loses_at_most_one_percent_of_its_queries(daemon, pod):
    delays = queries_beside_uploads(daemon.rig, daemon.rig.pod(pod))
    assert delays.lost <= 0.01 * len(delays.seconds)


@pytest.mark.parametrize("daemon", datapaths("tc", "ebpf"), indirect=True)
def test_the_queries_of_critical_services_do_not_wait_behind_their_uploads(daemon):
    delays = daemon.container.call(queries_beside_uploads, daemon.rig, daemon.rig.node)
    assert delays.lost == 0
    assert delays.percentile_s(50) < 0.003

"""An observing agent reports a job that harms a service, and says nothing of one that does not."""

import re

import pytest

from netqos.rig.daemon import netqosctl
from netqos.rig.processes import run_tool
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.open_loop import MEDIUM_BYTES
from testbed.setups.observing_node import TOTAL_BPS, bursty_job, gathering, in_rack, observing, smooth_job
from testbed.waiting import pause, wait_until

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

HARMED_MS = 30
"""A gather takes 4.5 ms on the empty line."""

QUIET = "netqos only observes, and no limit would hold this pod back now."


def gather_p99_ms(rig):
    with gathering(rig, 8) as service:
        return 1000 * service.result().delays[MEDIUM_BYTES].percentile_s(99)


def summary(daemon, pod):
    return daemon.client.get(f"/v1/explain?pod={pod}")["summary"]


def ingress(daemon):
    return daemon.client.get("/v1/status")["observation"]["links"]["rx"]


def status_text(daemon):
    return " ".join(run_tool(netqosctl(daemon, ["status"])).stdout.split())


def test_bursts_that_fill_no_second_are_shown_with_their_job():
    with in_rack() as rig, observing(rig, TOTAL_BPS) as daemon, bursty_job(rig):
        assert gather_p99_ms(rig) > HARMED_MS
        assert "bursts" in ingress(daemon)
        wait_until(lambda: "in bursts, filled by job (L2)" in summary(daemon, "service"))
        assert ingress(daemon)["full_s"] == 0
        assert re.search(r"20 ms: full for \S+ of the time, filled by job \(L2\)", status_text(daemon))
        assert "This pod is in L2" in summary(daemon, "job")
        assert "htb" not in rig.node.run(["tc", "qdisc"]).stdout


def test_a_smooth_load_of_60_percent_is_no_burst():
    with in_rack() as rig, observing(rig, TOTAL_BPS) as daemon, smooth_job(rig):
        pause(8)
        assert ingress(daemon)["bursts"] == {"full_share": 0, "users": [], "not_measured": ""}
        assert "ingress never at its total;" in status_text(daemon)
        assert gather_p99_ms(rig) < HARMED_MS
        assert "ingress: full" not in summary(daemon, "service")
        wait_until(lambda: "a job with a slow server" in summary(daemon, "service"))


def test_explain_first_names_the_job_that_fills_the_link_and_how_to_enforce():
    with in_rack() as rig, observing(rig, TOTAL_BPS) as daemon:
        assert gather_p99_ms(rig) < HARMED_MS
        assert summary(daemon, "service").endswith(QUIET)
        with batch_job(Job(8), [rig.pod("job")], rig.wire):
            assert gather_p99_ms(rig) > HARMED_MS
            pause(4)
        pattern = (
            r"The node's ingress: full [456]\d% of the last \d+ s, filled by job \(L2\); services had no"
        )
        assert re.match(pattern, summary(daemon, "service"))
        assert "node.mode: enforce" in summary(daemon, "service")
        assert "This pod is in L2" in summary(daemon, "job")

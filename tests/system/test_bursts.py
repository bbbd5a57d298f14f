"""Bursts with the real daemon and real packets, on both kernel backends."""

import time

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import document, running, workload
from netqos.rig.meter import Meter, udp_framing
from netqos.rig.node import Rig
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, Traffic, arriving
from testbed.rates import GSO_BYTES, assert_rates, at_least, at_most
from testbed.waiting import wait_until
from tests.system.packet_rates import RULE, explain

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf")

M = 1_000_000
LIMIT_BPS, BURST_BYTES = 2 * M, 1_200_000
FRAMING = udp_framing(UDP_PAYLOAD)
SLACK_BYTES = 300_000
"""The bucket of ebpf's `police` mode, or the queues of the old and the new leaf, with room for a late reading."""


@pytest.mark.parametrize(("backend", "within_node"), [("tc", False), ("tc", True), ("ebpf", False)])
def test_burst_passes_once_and_no_edit_refills_it(backend, within_node):
    with backend_sections(backend) as sections, Rig(pods=("web",)) as rig, Traffic(rig) as traffic:

        def config(level, size, **more):
            limits = {"egress": LIMIT_BPS, "ingress": LIMIT_BPS, "egressBurst": size, "ingressBurst": size}
            workloads = [workload(rig, "web", level, limits=limits, **more)]
            return document(rig, {}, workloads=workloads, limits={"withinNode": within_node}, **sections)

        def above_limit():
            """Return the bytes beyond the limit's that have arrived in each direction."""
            series = meter.series()
            return [
                counts[-1] - (series.at_s[-1] - start_s) * LIMIT_BPS / 8 for counts in series.counts.values()
            ]

        def edit(level, size, **more):
            daemon.configure(config(level, size, **more))
            wait_until(lambda: explain(daemon, "web")["pod"]["limits"]["egress"]["burst_bytes"] == size)
            arrived = meter.series().counts["tx"][-1]
            wait_until(lambda: meter.series().counts["tx"][-1] > arrived + SLACK_BYTES)

        sources = {
            direction.value: arriving(rig, "web", direction, framing=FRAMING) for direction in Direction
        }
        with running(rig, config(Level.L1, BURST_BYTES)) as daemon, Meter(rig.wire, sources) as meter:
            wait_until(lambda: meter.series().at_s)
            start_s = time.monotonic()
            for towards_pod in (False, True):
                traffic.udp("web", Datagrams(rate_bps=20 * M, segments=1), towards_pod=towards_pod).start()
            wait_until(lambda: min(above_limit()) > BURST_BYTES / 2)
            edit(Level.L1, BURST_BYTES + 1000)
            edit(Level.L2, BURST_BYTES + 2000)
            edit(Level.L2, BURST_BYTES + 3000, rules={"egress": [RULE], "ingress": [RULE]})
            assert max(above_limit()) < BURST_BYTES + SLACK_BYTES
            answer = explain(daemon, "web")
            assert [row["by"] for row in answer["enforcement"] if row["what"] == "burst"] == [[backend]] * 2
            assert "limit-escaped" not in daemon.paths.log.read_text()
            assert not any(plan["operations"] for plan in daemon.client.get("/v1/plan")["plans"])


@pytest.mark.serial
@pytest.mark.parametrize("backend", ["tc", pytest.param("ebpf", marks=pytest.mark.kernel("fq"))])
def test_burst_takes_nothing_from_the_guarantee_of_another_level(backend):
    """L2 leaves 14M of 20M, so a burst of 5 s at a limit of 12M lasts for half a minute."""
    with backend_sections(backend) as sections, Rig(pods=("web", "batch")) as rig, Traffic(rig) as traffic:
        web = workload(rig, "web", Level.L1, limits={"egress": "12M", "egressBurst": "7500k"})
        node = {"bandwidth": {"tx": "20M", "rx": "20M"}}
        config = document(rig, {}, workloads=[web, workload(rig, "batch", Level.L2)], node=node, **sections)
        sources = {name: arriving(rig, name, Direction.TX, framing=FRAMING) for name in rig.pods}
        with running(rig, config), Meter(rig.wire, sources) as meter:
            for name in ("batch", "web"):
                traffic.udp(name, Datagrams(rate_bps=30 * M, segments=1)).start()
            expected = {
                "web": at_least(13 * M),
                "batch": at_least(5.7 * M),
                ("web", "batch"): at_most(21 * M, burst_bytes=GSO_BYTES),
            }
            assert_rates(meter, expected, within_s=5)

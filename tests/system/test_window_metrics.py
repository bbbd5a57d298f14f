"""Alerts and watermarks read the same load from a job that its receive windows hold back. The clock is simulated."""

import time
from collections import Counter
from typing import NamedTuple

import pytest

from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import document, running, workload
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.checked_download import checked_download
from testbed.namespaces.hop_line import add_line, network_for
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.setups.metrics import LISTEN, scrape_samples
from testbed.waiting import pause

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

TOTAL_BPS = 100 * M
LEVELS = {"service": Level.L1, "job": Level.L2}
SAMPLES = 10
THROTTLED_S = 20
"""The throttled time grows in steps of up to 1.15 s, so its share of this time is off by up to 0.06."""


class Signals(NamedTuple):
    """Shares of the time, and for `load` of the total."""

    contention: float
    throttled: float
    guarantee_missed: float
    load: float


def ingress_sums(rig):
    sums = Counter()
    for sample in scrape_samples(rig, "rx"):
        sums[sample.name] += sample.value
    return sums


def watch(rig):
    start_s = time.monotonic()
    readings = [ingress_sums(rig)]
    for _ in range(SAMPLES):
        pause(1)
        readings.append(ingress_sums(rig))
    seconds = time.monotonic() - start_s
    pause(THROTTLED_S - SAMPLES)
    growth = ingress_sums(rig)
    growth.subtract(readings[0])
    throttled = growth["netqos_pod_throttled_seconds_total"] / (time.monotonic() - start_s)

    def rate(name):
        return (readings[-1][name] - readings[0][name]) / seconds

    def mean(name):
        return sum(reading[name] for reading in readings) / len(readings)

    used_bps = 8 * rate("netqos_level_sent_bytes_total") + mean("netqos_headroom_bits_per_second")
    return Signals(
        contention=rate("netqos_contention_seconds_total"),
        throttled=throttled,
        guarantee_missed=mean("netqos_level_guarantee_missed"),
        load=used_bps / TOTAL_BPS,
    )


@pytest.mark.parametrize("has_windows", [False, True], ids=["without windows", "with windows"])
@pytest.mark.parametrize("backend", ["tc", "ebpf"])
@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        pytest.param({}, Signals(contention=1, throttled=0, guarantee_missed=0, load=1), id="a full link"),
        pytest.param(
            {"ingress": 30 * M},
            Signals(contention=0, throttled=1, guarantee_missed=0, load=0.3),
            id="a limit",
        ),
    ],
)
def test_the_metrics_follow_the_demand(limits, expected, backend, has_windows):
    with Rig(tuple(LEVELS), network=network_for(TOTAL_BPS)) as rig, backend_sections(backend) as sections:
        add_line(rig, TOTAL_BPS * 102 // 100, delay_ms=1)
        settings = document(
            rig,
            {"service": Level.L1},
            node={"bandwidth": {"tx": TOTAL_BPS, "rx": TOTAL_BPS}},
            loop={"receiveWindows": has_windows},
            metrics={"listen": LISTEN},
            **sections,
        )
        settings["workloads"].append(workload(rig, "job", Level.L2, limits=limits))
        with (
            running(rig, settings),
            thin_flow(rig.pod("service"), rig.wire, rig.wire.address, HEARTBEAT) as ask,
        ):
            ask(60)
            pause(3)
            with batch_job(Job(4), [rig.pod("job")], rig.wire):
                pause(3)
                assert watch(rig)._asdict() == pytest.approx(expected._asdict(), abs=0.1)
                with checked_download(rig.pod("job"), rig.wire, rig.wire.address) as download:
                    assert (download.window_after() < 40_000) == has_windows

"""What kubectl netqos measure says behind lines that drop packets. The clock is simulated, so times can be asserted."""

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import psutil
import pytest

from netqos.cli.kubectl.commands.measure import traffic
from netqos.cli.kubectl.commands.measure.advice import advise
from netqos.cli.kubectl.commands.measure.counters import counted_rates
from netqos.cli.kubectl.commands.measure.run import START_DELAY_S
from netqos.model.levels import Direction
from testbed.namespaces.rack_lines import POLICED
from testbed.setups.measure_steps import (
    LARGE_BUCKET,
    SLOW_POLICED,
    SMALL_QUEUE,
    STEPS,
    behind,
    results_of,
    run_steps,
)

pytestmark = [pytest.mark.kernel("virtual-time"), pytest.mark.serial]

M = 10**6
POLICED_100M = replace(POLICED, rate_bps=100 * M, buffer_bytes=200_000)
STALL_S = 0.5
HANG_S = 3


def advice(readings):
    return advise("node", results_of(readings), dict.fromkeys(Direction, "file"))


def hold_load(rig, rate_bps):
    """Queue the load on its pod's device, so that it does not fill the line."""
    tbf = f"root tbf rate {rate_bps}bit burst 16k latency 20ms"
    pod = rig.pod("load")
    for command in (
        "ip link add ifb9 up type ifb",
        f"tc qdisc add dev eth0 {tbf}",
        f"tc qdisc add dev ifb9 {tbf}",
        "tc qdisc add dev eth0 clsact",
        "tc filter add dev eth0 ingress matchall action mirred egress redirect dev ifb9",
    ):
        pod.run(command.split())


@pytest.mark.parametrize("line", [POLICED_100M, SMALL_QUEUE], ids=str)
def test_the_result_leads_with_the_losses_that_a_small_request_does_not_show(line):
    with behind(line) as rig:
        readings = run_steps(rig)
    assert all(result["request_loaded_s"]["p50"] < 0.003 for result in results_of(readings).values())
    assert "kB takes" in advice(readings)["summary"]


@pytest.mark.parametrize("line", [POLICED_100M, SMALL_QUEUE], ids=str)
def test_the_request_stays_beside_a_load_that_leaves_room(line):
    with behind(line) as rig:
        hold_load(rig, 40 * M)
        assert "kB stays at" in advice(run_steps(rig))["summary"]


def stall_servers(after_s):
    time.sleep(after_s)
    children = (
        child for child in psutil.Process().children(recursive=True) if child.status() != psutil.STATUS_ZOMBIE
    )
    servers = [child for child in children if {traffic.__file__, "serve"} <= set(child.cmdline())]
    for server in servers:
        server.suspend()
    time.sleep(STALL_S)
    for server in servers:
        server.resume()


def test_one_stall_of_a_cpu_does_not_decide():
    *_, together = (step for step in STEPS if step.direction is Direction.TX)
    with behind(SMALL_QUEUE) as rig, ThreadPoolExecutor() as pool:
        hold_load(rig, 40 * M)
        stall = pool.submit(stall_servers, START_DELAY_S + together.end_s - 2)
        readings = run_steps(rig)
        stall.result()
    loaded, _idle = readings.large_requests[Direction.TX]["timings"]
    are_delayed = [traffic.Timing(*fields).seconds > STALL_S / 10 for fields in loaded]
    assert sum(are_delayed) > 0.05 * len(are_delayed)
    assert "kB stays at" in advice(readings)["summary"]


def drop_large_packets(pod, after_s):
    time.sleep(after_s)
    chain = "chain out { type filter hook output priority 0; meta length > 1000 drop; }"
    pod.run(["nft", "-f", "-"], text=f"table inet hang {{ {chain}; }}")
    time.sleep(HANG_S)
    pod.run(["nft", "delete", "table", "inet", "hang"])


def test_a_hang_of_only_the_large_requests_decides():
    *_, together = (step for step in STEPS if step.direction is Direction.TX)
    with behind(SMALL_QUEUE) as rig, ThreadPoolExecutor() as pool:
        hold_load(rig, 40 * M)
        hang = pool.submit(drop_large_packets, rig.pod("service"), START_DELAY_S + together.end_s - HANG_S)
        readings = run_steps(rig)
        hang.result()
    assert results_of(readings)[Direction.TX]["large_request_loaded_s"]["p95"] > HANG_S / 2
    assert "kB takes" in advice(readings)["summary"]


def test_the_total_behind_a_policer_is_its_rate_and_not_its_burst():
    with behind(LARGE_BUCKET) as rig:
        totals = advice(run_steps(rig))["suggested_bps"]
    assert list(totals.values()) == [pytest.approx(0.97 * LARGE_BUCKET.rate_bps, rel=0.02)] * 2


def test_the_requests_are_light_on_a_slow_line_that_allows_bursts():
    with behind(SLOW_POLICED) as rig:
        readings = run_steps(rig)
    for direction in Direction:
        # The last step has only the requests, at their pace under load.
        *_, last = counted_rates(readings.uplinks, STEPS, direction)
        assert 0.02 < last.bps / SLOW_POLICED.rate_bps < 0.06

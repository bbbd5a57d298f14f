"""`node.baseline` with real packets, behind a line that falls from its burst rate and recovers."""

from contextlib import ExitStack, contextmanager

import pytest

from netqos.model.levels import Direction
from netqos.rig import devices
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import netqosctl, running
from netqos.rig.devices import set_tbf
from netqos.rig.meter import Meter, Source
from netqos.rig.networks import NETWORKS, OUTSIDE, SECOND_WIRE, second_addresses
from netqos.rig.node import Rig
from netqos.rig.processes import run_tool
from netqos.rig.traffic import Datagrams, TcpFlow, Traffic
from netqos.testing.states import M
from testbed.namespaces.hop_line import add_line
from testbed.rates import assert_rates, at_least
from testbed.setups.bottleneck import NETWORK, status_of
from testbed.setups.burstable_line import GUARANTEE, PODS, applied_bps, competing, document, set_line
from testbed.waiting import pause, wait_until

pytestmark = [pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bridge", "tool:iperf3"), pytest.mark.serial]

TOTAL, BASELINE = 200 * M, 50 * M
TX, RX = Direction


@contextmanager
def burstable(backend="tc"):
    with backend_sections(backend) as sections, Rig(pods=tuple(PODS), network=NETWORK) as rig:
        add_line(rig, 2 * TOTAL)
        with running(rig, document(rig, total_bps=TOTAL, baseline_bps=BASELINE) | sections) as daemon:
            yield rig, daemon


def steps(daemon):
    return [step for path in status_of(daemon)["paths"] for step in path["steps"]]


def assert_fall_is_followed(rig, daemon, meter, direction):
    set_line(rig, direction, BASELINE)
    wait_until(lambda: applied_bps(daemon, direction) <= BASELINE)
    step = steps(daemon)[-1]
    assert step["before_bps"] == TOTAL
    assert 0.8 * BASELINE < step["after_bps"] < BASELINE
    findings = {(finding["code"], finding["subject"]) for finding in status_of(daemon)["findings"]}
    assert ("total-lowered", direction.value) in findings
    guarantees = dict.fromkeys(PODS, at_least(0.95 * GUARANTEE * step["after_bps"], burst_bytes=65_536))
    assert_rates(meter, guarantees, within_s=10, windows=2, window_s=1)


def test_egress_falls_to_the_baseline_in_one_step_and_recovers():
    with burstable() as (rig, daemon), competing(rig, TX) as meter:
        assert_fall_is_followed(rig, daemon, meter, TX)
        assert applied_bps(daemon, RX) == TOTAL
        assert "baseline 50 Mbit/s" in run_tool(netqosctl(daemon, ["status"])).stdout
        set_line(rig, TX, 2 * TOTAL)
        wait_until(lambda: all(path["limit_bps"] is None for path in status_of(daemon)["paths"]))
        assert_rates(meter, {tuple(PODS): at_least(0.9 * TOTAL)}, within_s=10)


@pytest.mark.parametrize("backend", ["tc", pytest.param("ebpf", marks=[pytest.mark.kernel("bpf", "fq")])])
def test_ingress_falls_to_the_baseline(backend):
    with burstable(backend) as (rig, daemon), competing(rig, RX) as meter:
        assert_fall_is_followed(rig, daemon, meter, RX)


def join_uplinks(rig):
    """Pass the egress of both uplinks through one queue at the baseline."""
    rig.wire.run(["ip", "link", "add", "line", "up", "type", "ifb"])
    set_tbf(rig.wire, "line", BASELINE, burst_bytes=70 << 10, options="latency 30ms")
    commands = []
    for device in ("wire0", "wire1"):
        commands += [
            f"tc qdisc add dev {device} clsact",
            f"tc filter add dev {device} ingress protocol all u32 match u32 0 0 action mirred egress redirect dev line",
        ]
    for command in commands:
        rig.wire.run(command.split())


def test_two_uplinks_share_a_baseline_far_below_the_total():
    network = NETWORKS["second-uplink"]
    with Rig(pods=("web", "api", "batch"), network=network) as rig, ExitStack() as stack:
        join_uplinks(rig)
        daemon = stack.enter_context(running(rig, document(rig, total_bps=10_000 * M, baseline_bps=BASELINE)))
        sources = {
            f"{pod} {uplink}": Source(address=address)
            for pod in PODS
            for uplink, address in enumerate(
                (rig.pod(pod).address, second_addresses(network, rig.number(pod))[0])
            )
        }
        meter = stack.enter_context(Meter(rig.wire, sources))
        peers = (rig.wire.address, SECOND_WIRE.host(OUTSIDE, 4))
        for port, (pod, uplink) in enumerate([("api", 0), *[("batch", 1)] * 5], start=5300):
            flow = TcpFlow(rig.pod(pod), rig.wire, port=port, address=peers[uplink], congestion="cubic")
            stack.callback(flow.stop)
            flow.start()
        wait_until(lambda: applied_bps(daemon, TX) <= BASELINE)
        guarantee = at_least(0.95 * GUARANTEE * applied_bps(daemon, TX), burst_bytes=65_536)
        expected = {tuple(name for name in sources if pod in name): guarantee for pod in PODS}
        assert_rates(meter, expected, within_s=10, windows=2, window_s=1)


def test_neither_steady_senders_nor_one_slow_path_lower_the_total():
    """In ingress, two senders add up to the baseline. In egress, one workload fills a path of that rate."""
    with burstable() as (rig, daemon), Traffic(rig) as traffic:
        set_line(rig, TX, BASELINE)
        traffic.tcp("batch", streams=8).start()
        for name, rate_bps in (("api", 5 * M), ("batch", 44 * M)):
            traffic.udp(name, Datagrams(rate_bps=rate_bps), towards_pod=True).start()
        pause(10)
        assert devices.dropped(rig.hop, TX) > 0
        assert steps(daemon) == []

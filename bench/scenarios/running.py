"""Run a scenario on one rig: briefly without netqos, and then with it."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import replace

from bench.harness import crowd
from bench.harness.options import say
from bench.scenarios import agent
from bench.scenarios.judging import Run, Window, column
from bench.scenarios.model import HOST, BusyService, Phase, Scenario, Service, Transfer
from netqos.model.levels import Direction
from netqos.rig.meter import TCP_WITH_ACKS, Meter, Source
from netqos.rig.node import Rig
from netqos.rig.probes import Delays
from netqos.rig.stalls import StallWitness
from netqos.rig.traffic import arriving
from testbed.features import find
from testbed.namespaces import open_loop, static_shapers
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import add_line, network_for
from testbed.namespaces.rack_lines import add_rack_line
from testbed.namespaces.thin_flows import Exchange, thin_flow

Schedule = Mapping[Phase, tuple[float, float]]
"""For each phase, the seconds before its window, and the window's length."""

_UNSHAPED: Schedule = {Phase.BEFORE: (0.7, 1.3), Phase.DURING: (0.7, 1.3)}
_SHAPED: Schedule = {Phase.BEFORE: (3, 2.1), Phase.DURING: (3, 2.4), Phase.AFTER: (10, 2.1)}
_UNSHAPED_ON_LINE: Schedule = {Phase.DURING: (0.5, 0.9)}
_SHAPED_ON_LINE: Schedule = {Phase.DURING: (1.5, 1.5)}
"""A second on a data centre's line takes about ten to simulate, so such a scenario has only one phase."""
_POLL_S = 1


def run(scenario: Scenario, backend: str) -> tuple[Run, Run]:
    """Return the measurements without netqos and with it, behind a line that is 2% faster than the total.

    Without netqos it is a stock node, if the kernel has fq_codel. Otherwise egress waits in the line's FIFO too.
    """
    line_bps = scenario.total_bps * 102 // 100
    with Rig(pods=[pod.name for pod in scenario.pods], network=network_for(line_bps)) as rig:
        if scenario.line:
            add_rack_line(rig, scenario.line)
        else:
            add_line(rig, line_bps, delay_ms=scenario.round_trip_ms)
        if scenario.idle_pods:
            rig.add_pod(crowd.NAME)
            crowd.add_devices(rig, scenario.idle_pods)
        for transfer in scenario.transfers:
            if not transfer.has_gso:
                rig.pod(transfer.name).run(["ip", "link", "set", "eth0", "gso_max_segs", "1"])
        for service in scenario.all_services:
            # Where BBR is the default, the client would pace its requests by what earlier phases have taught it.
            route = f"{rig.pod(service.name).address} via {rig.node.address} congctl cubic"
            rig.wire.run(f"ip route replace {route}".split())
        unshaped = _run_unshaped(rig, scenario, line_bps)
        with agent.shaping(rig, scenario, backend) as daemon:
            # Warnings on the idle node describe this machine, such as a feature that its kernel lacks.
            expected = agent.warnings(daemon)
            schedule = _SHAPED_ON_LINE if scenario.line else _SHAPED
            shaped = _run_phases(rig, scenario, schedule, lambda: agent.warnings(daemon))
            cuts_bps = agent.cuts_bps(daemon)
            for line in agent.total_changes(daemon):
                say(f"  {line}")
    warnings = {subject: message for subject, message in shaped.warnings.items() if subject not in expected}
    return unshaped, replace(shaped, warnings=warnings, cuts_bps=cuts_bps)


def _run_unshaped(rig: Rig, scenario: Scenario, line_bps: int) -> Run:
    if scenario.line:  # it has the stock node's fq_codel, if the NIC is the bottleneck
        return _run_phases(rig, scenario, _UNSHAPED_ON_LINE, dict)
    with _stock_node(rig, line_bps) if find("fq_codel").is_present else nullcontext():
        return _run_phases(rig, scenario, _UNSHAPED, dict)


@contextmanager
def _stock_node(rig: Rig, line_bps: int) -> Iterator[None]:
    static_shapers.install_stock(rig, line_bps=line_bps)
    yield
    static_shapers.batch(rig, [f"qdisc del dev {rig.uplink} root"])


def _run_phases(
    rig: Rig, scenario: Scenario, schedule: Schedule, read_warnings: Callable[[], Mapping[str, str]]
) -> Run:
    windows: dict[Phase, Window] = {}
    warnings: dict[str, str] = {}
    with ExitStack() as stack:
        witness = stack.enter_context(StallWitness())
        meter = stack.enter_context(Meter(rig.wire, _sources(rig, scenario), interval_s=0.1))
        seconds = sum(map(sum, schedule.values()))
        clients = {
            service.name: stack.enter_context(_serving(rig, service, seconds))
            for service in scenario.all_services
        }
        end_s = time.monotonic()
        stack.enter_context(_transferring(rig, scenario.steady, scenario.total_bps))
        for phase, (settle_s, length_s) in schedule.items():
            start_s, end_s = windows[phase] = (end_s + settle_s, end_s + settle_s + length_s)
            temporary = scenario.temporary if phase is Phase.DURING else ()
            with _transferring(rig, temporary, scenario.total_bps):
                # A status request takes CPU time, so none falls into a window.
                while time.monotonic() + _POLL_S < start_s:
                    warnings |= read_warnings()
                    time.sleep(_POLL_S)
                time.sleep(max(0, end_s - time.monotonic()))
        delays = {name: wait_for_delays() for name, wait_for_delays in clients.items()}
        warnings |= read_warnings()
        time.sleep(0.1)  # for a reading after the last window
    return Run(
        windows=windows, series=meter.series(), delays=delays, stalls=witness.stalls, warnings=warnings
    )


def _sources(rig: Rig, scenario: Scenario) -> dict[str, Source]:
    """Count packets where they arrive. TCP's own counters stand still after a loss, and then jump."""
    host = Source(address=rig.node.address, framing=TCP_WITH_ACKS)
    return {
        column(HOST, Direction.TX): host,
        column(HOST, Direction.RX): replace(host, at=rig.node, is_target=True),
        **{
            column(pod.name, direction): arriving(rig, pod.name, direction, framing=TCP_WITH_ACKS)
            for pod in scenario.pods
            for direction in Direction
        },
    }


@contextmanager
def _serving(rig: Rig, service: Service | BusyService, seconds: float) -> Iterator[Callable[[], Delays]]:
    """Start a service's requests, and yield a function that waits for their times."""
    pod = rig.pod(service.name)
    if isinstance(service, BusyService):
        with open_loop.serving(service.demand, [pod], rig.wire, seed=service.seed, seconds=seconds) as call:
            yield lambda: call.result().delays[open_loop.SMALL_BYTES]
        return
    exchange = Exchange(socket.SOCK_STREAM, service.request_bytes, service.response_bytes, service.gap_s)
    with thin_flow(rig.wire, pod, pod.address, exchange) as start:
        yield start(seconds).result


def _transferring(rig: Rig, transfers: Sequence[Transfer], total_bps: int) -> AbstractContextManager[None]:
    jobs = [
        (
            Job(transfer.flows, transfer.congestion, is_upload=transfer.direction is Direction.TX),
            [rig.node if transfer.name == HOST else rig.pod(transfer.name)],
        )
        for transfer in transfers
    ]
    return batch_jobs(jobs, rig.wire, max_flow_bps=total_bps) if jobs else nullcontext()

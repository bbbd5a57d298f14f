"""Run the programs of `kubectl netqos measure` on a rig."""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from typing import Any, NamedTuple

from netqos.cli.kubectl.commands.measure import schedule, traffic, uplinks
from netqos.cli.kubectl.commands.measure.results import direction_result
from netqos.cli.kubectl.commands.measure.run import START_DELAY_S, Readings
from netqos.model.levels import Direction
from netqos.rig.namespaces import Namespace
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.rack_lines import POLICED, RACK, Line, add_rack_line
from testbed.nic_counters.drivers import HOOK, VETH, Driver, counting_like

_PORT = "9471"
_PYTHON = ("env", f"{traffic.TOKEN_VARIABLE}=token", sys.executable, "-I")
_PROGRAMS = 6
_NODE = "worker-1"
_PEERS = ("first", "second")
STEPS = schedule.plan(_PEERS)
_OBSERVING = {
    "mode": "observe",
    "backends": {},
    "directions": {direction.value: {"total_bps": None} for direction in Direction},
}
_NO_LIMITS = {
    "limits": {direction.pod_word: {"bps": None, "packet_rate_enforced": False} for direction in Direction}
}

SMALL_QUEUE = replace(RACK, kind="small queue", rate_bps=1000 * M, buffer_bytes=250_000)
"""About the 1.6 ms of a switch's 2 MB at 10G, for a tenth of the packets."""
LARGE_BUCKET = replace(
    POLICED, kind="bucket of 0.8 s", rate_bps=100 * M, buffer_bytes=10_000_000, peers_factor=1.2
)
"""The peers need 4 s to empty this bucket."""
SLOW_POLICED = replace(POLICED, rate_bps=10 * M, buffer_bytes=100_000, peers_factor=100)
"""While it is idle, a request passes as fast as on a line of 1G."""


class Case(NamedTuple):
    """A line's rate, or None for no line, and whether another pod fills it too."""

    line_bps: int | None
    is_busy: bool = False

    def __str__(self) -> str:
        """Name the case for `--case`."""
        return (f"{self.line_bps // M}M" if self.line_bps else "no line") + (", busy" if self.is_busy else "")


def measured(case: Case, driver: Driver = VETH) -> dict[Direction, dict[str, Any]]:
    """Return the command's result for each direction."""
    with (
        Rig(("load", "service", "other"), network=Network(hop=bool(case.line_bps))) as rig,
        contextlib.ExitStack() as stack,
    ):
        if case.line_bps:
            add_line(rig, case.line_bps)
        for is_upload in (False, True) if case.is_busy else ():
            stack.enter_context(batch_job(Job(8, is_upload=is_upload), [rig.pod("other")], rig.wire))
        readings = run_steps(rig, STEPS, driver)
    return results_of(readings)


def results_of(readings: Readings) -> dict[Direction, dict[str, Any]]:
    """Return the command's result for each direction."""
    return {direction: direction_result(readings, direction) for direction in Direction}


@contextlib.contextmanager
def behind(line: Line) -> Iterator[Rig]:
    """Provide a node for `run_steps` behind a data centre's line."""
    with Rig(("load", "service"), network=Network(hop=True)) as rig:
        add_rack_line(rig, line)
        yield rig


def run_steps(rig: Rig, steps: Sequence[schedule.Step] = STEPS, driver: Driver = VETH) -> Readings:
    """Run the load between the pod `load` and the wire, and the requests from the pod `service` if there is one.

    The readings are those of a node that observes, and whose uplink counts like `driver`.
    """
    with (
        counting_like(driver, rig) as env,
        _serving(rig.pod("load")),
        _serving(rig.wire),
        ThreadPoolExecutor(_PROGRAMS) as pool,
    ):
        return _follow(rig, steps, pool, env)


@contextlib.contextmanager
def _serving(namespace: Namespace) -> Iterator[None]:
    with namespace.popen([*_PYTHON, traffic.__file__, "serve", _PORT, "120"]) as server:
        try:
            yield
        finally:
            server.kill()


def _follow(
    rig: Rig, steps: Sequence[schedule.Step], pool: ThreadPoolExecutor, env: Mapping[str, str]
) -> Readings:
    pod = rig.pod("load")
    receivers = {Direction.TX: rig.wire.address, Direction.RX: pod.address}
    pod.run(
        [*_PYTHON, traffic.__file__, "clocks", _PORT, *receivers.values()], timeout_s=60
    )  # waits for the servers
    zero_s = time.monotonic() + START_DELAY_S

    def run(namespace: Namespace, *arguments: str) -> Any:
        variables = [f"{name}={value}" for name, value in env.items()]
        return json.loads(namespace.run(["env", *variables, *_PYTHON, *arguments], timeout_s=60).stdout)[
            "result"
        ]

    def start(namespace: Namespace, role: str, *arguments: str) -> Future[Any]:
        return pool.submit(run, namespace, traffic.__file__, role, _PORT, *arguments)

    def phases(direction: Direction) -> str:
        host = receivers[direction]
        return json.dumps(
            [step.phase(zero_s, [host for _ in step.peers if step.direction is direction]) for step in steps]
        )

    def large_plan(direction: Direction) -> str:
        servers = dict.fromkeys(_PEERS, rig.wire.address)
        by_peer = dict.fromkeys(_PEERS, receivers[direction])
        return json.dumps(
            schedule.plan_large(steps, direction, zero_s, servers=servers, receivers=by_peer, total_bps=None)
        )

    sent = start(pod, "load", phases(Direction.TX))
    received = start(rig.wire, "load", phases(Direction.RX))
    small = {}
    large = {}
    if service := rig.pods.get("service"):
        small = dict.fromkeys(_PEERS, start(service, "requests", rig.wire.address, phases(Direction.TX)))
        large = {direction: start(service, "large", large_plan(direction)) for direction in Direction}
    counters = run(rig.node, str(HOOK), uplinks.__file__, str(zero_s), str(steps[-1].end_s), rig.uplink)
    return Readings(
        node=_NODE,
        steps=steps,
        loads={_NODE: sent.result(), "wire": received.result()},
        requests={peer: timed.result() for peer, timed in small.items()},
        large_requests={direction: timed.result() for direction, timed in large.items()},
        uplinks=counters,
        before=_OBSERVING,
        after=_OBSERVING,
        load_pod=_NO_LIMITS,
        headroom_bps=0,
    )

"""measure: the accuracy of `kubectl netqos measure`, and the highest rate of its generator.

The command's own programs run in a rig's namespaces, with the wire as both peers. Each case takes 30 s. In the cases
named `busy`, another pod runs eight downloads and eight uploads meanwhile.
"""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from bench.figures import Figure, at_least, at_most
from bench.line import add_line
from bench.options import Options, say
from bench.shapers import M
from netqos.cli.kubectl.commands.measure import schedule, traffic, uplinks
from netqos.cli.kubectl.commands.measure.results import direction_result
from netqos.cli.kubectl.commands.measure.run import Readings
from netqos.model.levels import Direction
from netqos.rig.namespaces import Namespace
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces.batchjobs import Job, batch_job

_PORT = "9471"
_PYTHON = ("env", f"{traffic.TOKEN_VARIABLE}=token", sys.executable, "-I")
_PEERS = ("first", "second")
_OBSERVING = {
    "mode": "observe",
    "backends": {},
    "directions": {direction.value: {"total_bps": None} for direction in Direction},
}
_NO_LIMITS = {
    "limits": {direction.pod_word: {"bps": None, "packet_rate_enforced": False} for direction in Direction}
}


class Case(NamedTuple):
    """A line's rate, or None for no line, and whether another pod fills it too."""

    line_bps: int | None
    is_busy: bool = False

    def __str__(self) -> str:
        """Name the case for `--case`."""
        return (f"{self.line_bps // M}M" if self.line_bps else "no line") + (", busy" if self.is_busy else "")


CASES = (*(Case(rate * M, is_busy) for rate in (50, 200, 1000) for is_busy in (False, True)), Case(None))


def measured(case: Case) -> dict[Direction, dict[str, Any]]:
    """Return the command's result for each direction."""
    with (
        Rig(("load", "other"), network=Network(hop=bool(case.line_bps))) as rig,
        contextlib.ExitStack() as stack,
    ):
        if case.line_bps:
            add_line(rig, case.line_bps)
        for is_upload in (False, True) if case.is_busy else ():
            stack.enter_context(batch_job(Job(8, is_upload=is_upload), [rig.pod("other")], rig.wire))
        readings = run_steps(rig, schedule.plan(_PEERS))
    return {direction: direction_result(readings, direction) for direction in Direction}


def run_steps(rig: Rig, steps: Sequence[schedule.Step]) -> Readings:
    """Run the load between the pod `load` and the wire. The readings are those of a node that observes."""
    with _serving(rig.pod("load")), _serving(rig.wire):
        return _follow(rig, steps)


@contextlib.contextmanager
def _serving(namespace: Namespace) -> Iterator[None]:
    with namespace.popen([*_PYTHON, traffic.__file__, "serve", _PORT, "120"]) as server:
        try:
            yield
        finally:
            server.kill()


def _follow(rig: Rig, steps: Sequence[schedule.Step]) -> Readings:
    pod = rig.pod("load")
    zero_s = time.monotonic() + 1

    def run(namespace: Namespace, *arguments: str) -> Any:
        return json.loads(namespace.run([*_PYTHON, *arguments], timeout_s=60).stdout)["result"]

    def phases(direction: Direction, host: str) -> str:
        return json.dumps(
            [step.phase(zero_s, [host for _ in step.peers if step.direction is direction]) for step in steps]
        )

    times = [time_s for step in steps for time_s in step.phase(zero_s)[1:3]]
    commands = (
        (pod, traffic.__file__, "load", _PORT, phases(Direction.TX, rig.wire.address)),
        (rig.wire, traffic.__file__, "load", _PORT, phases(Direction.RX, pod.address)),
        (rig.node, uplinks.__file__, json.dumps(times), rig.uplink),
    )
    with ThreadPoolExecutor(len(commands)) as pool:
        sent, received, counters = pool.map(lambda command: run(*command), commands)
    return Readings(
        node="node",
        steps=steps,
        loads={"node": sent, "wire": received},
        requests_s=dict.fromkeys(_PEERS, [()] * len(steps)),
        uplinks=list(zip(counters[::2], counters[1::2], strict=True)),
        before=_OBSERVING,
        after=_OBSERVING,
        load_pod=_NO_LIMITS,
        headroom_bps=0,
        mtus=counters[0]["mtus"],
    )


def measure(options: Options) -> list[Figure]:
    """Measure the error behind each line, and the rate without one."""
    figures = []
    for case in options.chosen(CASES):
        say(f"measure: {options.runs} times {case}")
        runs = [measured(case) for _ in range(options.runs)]
        figures += [_figure(case, direction, [run[direction] for run in runs]) for direction in Direction]
    return figures


def _figure(case: Case, direction: Direction, results: Sequence[dict[str, Any]]) -> Figure:
    rates_bps = [result["carried_bps"] for result in results]
    line_bps = case.line_bps
    return Figure(
        bench="measure",
        what=f"{case}: {direction.pod_word}",
        unit="% error" if line_bps else "Gbit/s",
        runs=tuple(100 * abs(bps / line_bps - 1) if line_bps else bps / 1e9 for bps in rates_bps),
        target=at_most(5) if line_bps else at_least(10),
        note=f"limited by {', '.join(result['limited_by'] for result in results)}",
    )

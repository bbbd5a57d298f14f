"""Run the programs of `kubectl netqos measure` on a rig."""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from netqos.cli.kubectl.commands.measure import schedule, traffic, uplinks
from netqos.cli.kubectl.commands.measure.results import direction_result
from netqos.cli.kubectl.commands.measure.run import Readings
from netqos.model.levels import Direction
from netqos.rig.namespaces import Namespace
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line
from testbed.setups.daemon import M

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

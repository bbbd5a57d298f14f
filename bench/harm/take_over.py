"""take-over: packet loss of a quiet workload while the daemon starts and stops on its loaded node.

The workload sends and receives a few Mbit/s of numbered packets, less than it is ever shaped to, so any loss comes
from the change.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager

from bench.harness.figures import Figure, Target, at_most
from bench.harness.options import Options, say
from bench.harness.shapers import Case
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic
from netqos.testing.states import M
from testbed.checks.numbered import LossReport, numbered_packets

_QUIET = "quiet"
_BULK = "bulk"
NONE = at_most(0)


def _figures(lost: LossReport, what: str, *, target: Target | None = NONE) -> list[Figure]:
    """Return one figure per direction."""
    return [
        Figure(
            bench="take-over",
            what=f"{direction.pod_word}, {what}: packets lost",
            unit=f"of {lost.sent[direction]}",
            runs=(float(lost.lost[direction]),),
            target=target,
        )
        for direction in Direction
    ]


def take_over(options: Options) -> list[Figure]:
    """Measure loss on a full link during the first start, a kill and restart, and a stop with restore."""
    del options
    say("take-over")
    case = Case(total_bps=200 * M, pods={_QUIET: Level.L0, _BULK: Level.L2})
    with Rig(pods=(_QUIET, _BULK)) as rig, _saturated(rig):
        daemon = Daemon(rig, {**case.config(rig), "onExit": "restore"})
        with numbered_packets(rig.pod(_QUIET), rig.wire) as first:
            daemon.start()
            time.sleep(1)
        with numbered_packets(rig.pod(_QUIET), rig.wire) as again:
            daemon.kill()
            daemon.start()
            time.sleep(1)
        with numbered_packets(rig.pod(_QUIET), rig.wire) as restored:
            daemon.stop()
    return [
        *_figures(first, "first start"),
        *_figures(again, "kill and start"),
        *_figures(restored, "restore (deletes the queues)", target=None),
    ]


@contextmanager
def _saturated(rig: Rig) -> Iterator[None]:
    """Run bulk TCP in both directions."""
    traffic = Traffic(rig)
    traffic.tcp(_BULK).start()
    traffic.tcp(_BULK, towards_pod=True).start()
    time.sleep(0.5)
    try:
        yield
    finally:
        traffic.stop()

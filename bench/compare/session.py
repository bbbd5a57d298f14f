"""Record one run of one enforcer on a fresh rig."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.compare.script import METER_S, Mark, Script, Times, short_flows, sources
from bench.compare.surface import ASKER, Enforcer, Policy, Reading
from bench.harness.process_cost import cpu_s, resident_mib
from netqos.model.levels import PerDirection
from netqos.rig.analysis import Series
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.rig.probes import Delays, start_echo
from netqos.rig.processes import CommandFailed
from netqos.rig.traffic import Traffic
from testbed.checks.kernel_events import Watch

_PROBE_S = 0.005


@dataclass(frozen=True, slots=True, kw_only=True)
class Cost:
    """The agent's resource use during the bulk flows. A field is None if there is no agent or no report."""

    cpu_percent: float | None = None
    resident_mib: float | None = None
    late_p99_ms: float | None = None
    writes_a_second: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Recording:
    """One run. `series` holds Ethernet bytes per direction and level, and for `NODE`.

    `node_s` is the start and end time of the phase in which the host also received traffic.
    """

    series: Series
    marks: tuple[Mark, ...]
    node_s: tuple[float, float]
    delays: Delays
    shorts_s: PerDirection[tuple[float, ...]]
    cost: Cost


def record(enforcer: Enforcer, policy: Policy, times: Times, *, congestion: str = "cubic") -> Recording:
    """Build a rig, start the enforcer, run the traffic and remove the rig."""
    with Rig(pods=tuple(policy.pods)) as rig:
        enforcer.start(rig)
        try:
            enforcer.apply(policy)
            traffic = Traffic(rig)
            script = Script(rig, traffic, policy, congestion=congestion)
            with _cost(enforcer, rig) as costs, Meter(rig.wire, sources(rig), interval_s=METER_S) as meter:
                count = int(times.greedy_s / _PROBE_S)
                probe = start_echo(rig.pod(ASKER), rig.wire.address, count=count, interval_s=_PROBE_S)
                marks, node_s = script.run(times)
                series = meter.stop()
                delays = probe.result(timeout_s=30)
            script.stop()
            shorts = short_flows(rig, traffic, policy, times)
            return Recording(
                series=series,
                marks=tuple(marks),
                node_s=node_s,
                delays=delays,
                shorts_s=shorts,
                cost=costs[0],
            )
        finally:
            enforcer.stop()


@contextlib.contextmanager
def _cost(enforcer: Enforcer, rig: Rig) -> Iterator[list[Cost]]:
    """Yield a list that holds the block's `Cost` after the block ends.

    Writes are self-reported if possible. Kernel notifications are only a fallback, because queries trigger them too.
    """
    costs: list[Cost] = []
    before = enforcer.reading()
    watch = Watch(rig.node) if before.writes is None else None
    with watch or contextlib.nullcontext():
        start_s = time.monotonic()
        start_cpu_s = _cpu_s(enforcer)
        yield costs
        elapsed_s = time.monotonic() - start_s
        end_cpu_s = _cpu_s(enforcer)
        _check_alive(enforcer)
        after = enforcer.reading()
        pid = enforcer.pid
        memory = None if pid is None else resident_mib(pid)
    costs.append(
        Cost(
            cpu_percent=None if pid is None else 100 * (end_cpu_s - start_cpu_s) / elapsed_s,
            resident_mib=memory,
            late_p99_ms=after.late_p99_ms,
            writes_a_second=_writes(before, after, watch) / elapsed_s,
        )
    )


def _check_alive(enforcer: Enforcer) -> None:
    """Fail if the agent has exited, since the run then measured only its leftover kernel state."""
    if enforcer.pid is None:
        return
    try:
        state = Path(f"/proc/{enforcer.pid}/stat").read_text(encoding="ascii").rpartition(")")[2].split()[0]
    except OSError:
        state = "X"
    if state in {"X", "Z"}:
        raise CommandFailed(
            "ended while it was measured", subject=f"{enforcer.name} (process {enforcer.pid})"
        )


def _writes(before: Reading, after: Reading, watch: Watch | None) -> int:
    if watch is not None:
        return sum(watch.counts.values())
    return (after.writes or 0) - (before.writes or 0)


def _cpu_s(enforcer: Enforcer) -> float:
    return 0.0 if enforcer.pid is None else cpu_s(enforcer.pid)

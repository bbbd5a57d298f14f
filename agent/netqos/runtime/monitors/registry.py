"""List the daemon's monitors and run them. A monitor that fails becomes a finding, and shaping continues."""

from __future__ import annotations

import asyncio
from typing import Final, TypeVar

from netqos.errors import NetqosError
from netqos.host.clock import Clock
from netqos.linux.reader import READ_ERRORS
from netqos.model.health import Finding, warning
from netqos.runtime.monitors.allowances import AllowanceMonitor
from netqos.runtime.monitors.balancing import BalancingMonitor
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.bond_members import BondMemberMonitor
from netqos.runtime.monitors.controls import Controls
from netqos.runtime.monitors.delay import DelayMonitor
from netqos.runtime.monitors.evidence.monitor import EvidenceMonitor
from netqos.runtime.monitors.excess import ExcessMonitor
from netqos.runtime.monitors.guarantees import GuaranteeMonitor
from netqos.runtime.monitors.headroom import HeadroomMonitor
from netqos.runtime.monitors.host_downloads import DownloadsMonitor
from netqos.runtime.monitors.host_ports import HostPortMonitor
from netqos.runtime.monitors.link import LinkMonitor
from netqos.runtime.monitors.short_intervals import ShortIntervalMonitor
from netqos.runtime.monitors.slow_counters import SlowCounterMonitor
from netqos.runtime.monitors.sustained import SustainedMonitor
from netqos.runtime.monitors.tunnel_carriers import TunnelCarrierMonitor
from netqos.runtime.monitors.usage import UsageMonitor
from netqos.runtime.monitors.weights import WeightMonitor
from netqos.runtime.monitors.windows import WindowMonitor
from netqos.status.rates.means import RateLog
from netqos.telemetry.logs import get_logger

RETRY_S: Final = 10.0
SHOWN_S: Final = 60.0
"""How long a failure stays reported. The first checks after a reset compare nothing, so they prove little."""

TOLERATED_ERRORS: Final = 2
QUICK_RETRY_S: Final = 1.0
"""A request to the kernel can fail by chance, as when a device goes. So a monitor keeps its results and tries again.

It has failed after more than `TOLERATED_ERRORS` such errors, each within `SHOWN_S` of the previous one.
"""

GRID_S: Final = 0.5
"""A pause that is a multiple of this ends on a common grid, so that the monitors share their wake-ups."""

M = TypeVar("M", bound=Monitor)


class Monitors:
    """All monitors. A new one needs only a line in the constructor."""

    def __init__(
        self,
        clock: Clock,
        rates: RateLog,
        controls: Controls,
        *,
        sustained: SustainedMonitor,
        delay: DelayMonitor,
    ) -> None:
        """Create the monitors in the current network namespace."""
        self._by_name: dict[str, Monitor] = {}
        self._failures: dict[str, Finding] = {}
        self.usage = self._add("usage", UsageMonitor(rates))
        self.short_intervals = self._add("bursts", ShortIntervalMonitor(self.usage))
        self._add("guarantees", GuaranteeMonitor())
        self.allowances = self._add("allowances", AllowanceMonitor())
        self._add("balancing", BalancingMonitor(self.usage, controls))
        self._add("weights", WeightMonitor(self.usage, controls))
        self._add("bonds", BondMemberMonitor())
        self._add("counters", SlowCounterMonitor())
        self._add("downloads", DownloadsMonitor())
        self.evidence = self._add("evidence", EvidenceMonitor(clock.monotonic))
        self.excess = self._add("excess", ExcessMonitor())
        headroom = self._add("headroom", HeadroomMonitor(self.usage, controls))
        self.sustained = self._add("sustained", sustained)
        self.delay = self._add("delay", delay)
        self.link = self._add("link", LinkMonitor(sustained, self.usage, self.delay, rates))
        self.host_ports = self._add("ports", HostPortMonitor(self.link))
        self._add("tunnels", TunnelCarrierMonitor())
        self.windows = self._add("windows", WindowMonitor(clock.monotonic, self.usage, headroom))

    def findings(self) -> tuple[Finding, ...]:
        """Return the monitors' findings and failures."""
        monitor_findings = (finding for monitor in self._by_name.values() for finding in monitor.findings)
        return (*monitor_findings, *self._failures.values())

    async def run(self, sources: Sources) -> None:
        """Run every monitor from the first reconcile until cancelled."""
        await sources.reconciler.first_pass.wait()
        async with asyncio.TaskGroup() as tasks:
            for name, monitor in self._by_name.items():
                tasks.create_task(self._run(name, monitor, sources), name=name)

    async def close(self) -> None:
        """Close every monitor."""
        for monitor in self._by_name.values():
            await monitor.close()

    def _add(self, name: str, monitor: M) -> M:
        self._by_name[name] = monitor
        return monitor

    async def _run(self, name: str, monitor: Monitor, sources: Sources) -> None:
        failed_s = 0.0
        error_count = 0
        while True:
            try:
                pause_s = await monitor.check(sources)
            except Exception as problem:  # noqa: BLE001 - a monitor must not end the daemon
                error_count += 1
                failed_s = sources.clock.monotonic()
                if isinstance(problem, READ_ERRORS) and error_count <= TOLERATED_ERRORS:
                    get_logger("netqos.daemon").info("monitor-retrying", monitor=name, problem=str(problem))
                    pause_s = QUICK_RETRY_S
                else:
                    if name not in self._failures:
                        get_logger("netqos.daemon").exception("monitor-failed", monitor=name)
                        self._failures[name] = _failure(name, problem)
                    monitor.fail(str(problem))
                    pause_s = RETRY_S
            if sources.clock.monotonic() - failed_s >= SHOWN_S:
                error_count = 0
                self._failures.pop(name, None)
            is_on_grid = pause_s % GRID_S == 0
            await monitor.pause(pause_s - sources.clock.monotonic() % GRID_S if is_on_grid else pause_s)


def _failure(name: str, problem: Exception) -> Finding:
    remedy = (
        "if the message names no cause on the node, " if isinstance(problem, (NetqosError, OSError)) else ""
    )
    return warning(
        "monitor-failed",
        f"monitor {name}",
        f"{type(problem).__name__}: {problem}; its findings and metrics may be missing, but shaping continues",
        hint=f"{remedy}report this as a bug, with the traceback from the daemon's log",
    )

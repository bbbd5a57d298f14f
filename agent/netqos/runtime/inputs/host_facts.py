"""Keep the host's facts current: links, other traffic-control software, cgroups and configured workloads."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

from netqos.errors import Unsupported
from netqos.host.cgroups.lookup import Cgroups
from netqos.host.clock import Clock
from netqos.host.network.coexistence import CoexistenceScanner
from netqos.host.network.links import LinkTracker
from netqos.host.node import NodeSurvey, WorkloadFacts
from netqos.linux.monitor import CoalescingReader
from netqos.runtime.reconciler import Inputs
from netqos.settings.values import Settings
from netqos.sources.base import HOST_POLL_INTERVAL_S, Wake, until_next_poll_s

GAP_S = 0.05
"""Minimum interval between two reads. It doubles while link events keep arriving within it."""

MAX_GAP_S = 0.2
"""Maximum of that interval: a flapping uplink causes at most five reads, and reconciles, a second."""


class HostFacts:
    """Reads the host and writes the `node` and `workloads` inputs of the reconciler."""

    def __init__(self, name: str, settings: Settings, clock: Clock) -> None:
        """Open netlink in the current network namespace, or raise `Unsupported`."""
        self.own_addresses: frozenset[str] = frozenset()
        self._survey = NodeSurvey(name)
        self._clock = clock
        try:
            self._links = LinkTracker()
            scanner = CoexistenceScanner()
        except OSError as problem:
            raise Unsupported(
                f"the links of this network namespace cannot be read: {problem.strerror}",
                subject="netlink",
                hint="check that this process may open netlink sockets",
            ) from problem
        self._scanner = scanner
        self._cgroups = Cgroups(Path(settings.paths.cgroup))
        self._workloads = WorkloadFacts()

    async def read(self, inputs: Inputs) -> None:
        """Read the host once and update the inputs."""
        settings = inputs.settings.value
        links = await self._links.poll(settings.uplinks, now_s=self._clock.monotonic())
        uplinks = [uplink.index for uplink in links.uplinks]
        other_software = await self._scanner.poll(now_s=self._clock.monotonic(), uplinks=uplinks)
        inputs.node.set(self._survey.look(links, self._cgroups, other_software))
        self.own_addresses = self._links.local_addresses()
        inputs.workloads.set(
            self._workloads.look(settings.workloads, self._cgroups, own_addresses=self.own_addresses)
        )

    async def run(self, inputs: Inputs, refresh: Wake) -> None:
        """Reread the host after a link event, after a settings change, and at every poll."""
        gap_s = GAP_S

        def on_event() -> None:
            if self._links.has_news():
                refresh.set()

        with (
            closing(self._links),
            closing(self._scanner),
            closing(CoalescingReader(self._links.fileno(), on_event)),
        ):
            while True:
                await self.read(inputs)
                read_s = self._clock.monotonic()
                await refresh.wait(until_next_poll_s(read_s, HOST_POLL_INTERVAL_S))
                remaining_s = read_s + gap_s - self._clock.monotonic()
                gap_s = min(2 * gap_s, MAX_GAP_S) if remaining_s > 0 else GAP_S
                if remaining_s > 0:
                    await asyncio.sleep(remaining_s)
                    refresh.clear()

"""What feeds the cells: the host's links and cgroups.

It writes its cells and nothing else; whatever happens outside, a changed cell says "look again" to the reconciler.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from netqos.errors import Unsupported
from netqos.host.cgroups.lookup import Cgroups
from netqos.host.clock import Clock
from netqos.host.network.coexistence import Neighbours
from netqos.host.network.links import Links
from netqos.host.node import NodeSurvey, WorkloadFacts
from netqos.koordinator.annotations import FOR_CNI
from netqos.linux.monitor import Ear
from netqos.runtime.reconciler import World
from netqos.settings.values import Settings
from netqos.sources.base import Wake, until_beat_s

GAP_S = 0.05
"""The least time between two looks. It doubles with each look that is asked for before it is over."""

MOST_GAP_S = 0.2
"""How long it may become: an uplink that flaps costs five looks a second, each of which may lead to a pass."""


class HostFacts:
    """Keeps the node's facts and the workloads current."""

    def __init__(self, name: str, world_settings: Settings, clock: Clock) -> None:
        """Made in the network namespace that is shaped; `Unsupported` where its links cannot be read."""
        self.own_addresses: frozenset[str] = frozenset()
        self._survey = NodeSurvey(name)
        self._clock = clock
        try:
            self._links, neighbours = Links(), Neighbours()
        except OSError as problem:
            raise Unsupported(
                f"the links of this network namespace cannot be read: {problem.strerror}",
                subject="netlink",
                hint="see whether this process may open netlink sockets",
            ) from problem
        self._neighbours = neighbours
        self._cgroups = Cgroups(Path(world_settings.paths.cgroup))
        self._workloads = WorkloadFacts()

    async def look(self, world: World) -> None:
        """Read everything once and put it into the cells."""
        settings = world.settings.value
        links = await self._links.poll(settings.uplinks, now_s=self._clock.monotonic())
        uplinks = [one.index for one in links.uplinks]
        seen = await self._neighbours.poll(
            now_s=self._clock.monotonic(), uplinks=uplinks, wanted=lambda: _limited(world)
        )
        world.node.set(self._survey.look(links, self._cgroups, seen))
        self.own_addresses = self._links.local_addresses()
        world.workloads.set(
            self._workloads.look(settings.workloads, self._cgroups, own_addresses=self.own_addresses)
        )

    async def follow(self, world: World, look_again: Wake) -> None:
        """Look again after an event of the kernel's, after new settings, and at each beat."""
        gap_s = GAP_S

        def on_event() -> None:
            if self._links.has_news():
                look_again.set()

        with (
            closing(self._links),
            closing(self._neighbours),
            closing(Ear(self._links.fileno(), on_event)),
        ):
            while True:
                await self.look(world)
                looked_s = self._clock.monotonic()
                await look_again.wait(until_beat_s(looked_s))
                rest_s = looked_s + gap_s - self._clock.monotonic()
                gap_s = min(2 * gap_s, MOST_GAP_S) if rest_s > 0 else GAP_S
                if rest_s > 0:
                    await asyncio.sleep(rest_s)
                    look_again.clear()


def _limited(world: World) -> Iterator[str]:
    """The addresses of pods that a CNI's limiter may be meant for."""
    for pod in world.pods.value:
        if not FOR_CNI.isdisjoint(pod.annotations):
            yield from pod.addresses

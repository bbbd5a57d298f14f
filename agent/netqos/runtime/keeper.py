"""Writes what the next start needs into the state folder: at the start, soon after a change, and at the end."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from netqos.engine.pathlimits import Limits, remembered
from netqos.host.memory import Documents
from netqos.model.composed import LastGood
from netqos.runtime.beat import until_beat_s
from netqos.runtime.parts import Parts
from netqos.runtime.remembered import remember_owner

if TYPE_CHECKING:
    from netqos.runtime.kube import KubeSources

SAVE_AGAIN_S = 30.0
"""How often unchanged memories are compared with the state folder, which somebody may have removed."""


class _Memories(NamedTuple):
    documents: Documents
    last_good: LastGood
    limits: Limits


class Keeper:
    """Of one daemon. Overrides and the backends in use are written before they count; here they are only put back."""

    def __init__(
        self, parts: Parts, kube: KubeSources | None, *, config: Path, documents: Callable[[], Documents]
    ) -> None:
        """`documents` gives the texts in force of the configuration whose main file is `config`."""
        self._parts = parts
        self._kube = kube
        self._config = config
        self._documents = documents
        self._writing: asyncio.Future[None] | None = None

    def begin(self) -> None:
        """Write the configuration: a daemon that was ever ready can start again, whatever becomes of its files."""
        self._save_configuration(self._documents())

    async def follow(self) -> None:
        """Write what is new at each beat, until cancelled."""
        clock, reconciler = self._parts.clock, self._parts.reconciler
        kept, compared_s = None, clock.monotonic()
        while True:
            compares = clock.monotonic() - compared_s >= SAVE_AGAIN_S
            if compares:
                kept, compared_s = None, clock.monotonic()
                await self._write(self._parts.memory.overrides.save, tuple(reconciler.book.active().values()))
                await self._write(reconciler.fleet.remember)
            if (newest := self._newest()) != kept:
                await self._write(self._save, newest)
            kept = newest
            if self._kube is not None and (compares or self._kube.has_to_remember()):
                await self._write(self._kube.remember)
            await asyncio.sleep(until_beat_s(clock.monotonic()))

    async def end(self) -> None:
        """Write the newest of everything, after any older write that is still under way."""
        if self._writing is not None:
            await asyncio.wait([self._writing])
        self._save(self._newest())
        if self._kube is not None:
            self._kube.remember(at_end=True)

    async def _write(self, save: Callable[..., None], *values: object) -> None:
        self._writing = asyncio.get_running_loop().run_in_executor(None, save, *values)
        await asyncio.shield(self._writing)

    def _newest(self) -> _Memories:
        return _Memories(self._documents(), self._parts.reconciler.last_good, self._parts.watch.proven())

    def _save(self, memories: _Memories) -> None:
        self._save_configuration(memories.documents)
        self._parts.memory.last_good.save(memories.last_good)
        self._parts.memory.path_limits.save(remembered(memories.limits))

    def _save_configuration(self, documents: Documents) -> None:
        self._parts.memory.configuration.save(documents)
        remember_owner(self._parts.state, self._config)

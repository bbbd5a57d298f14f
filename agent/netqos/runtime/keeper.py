"""Writes what the next start needs into the state folder: at the start, soon after a change, and at the end."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from netqos.engine.pathlimits import remembered
from netqos.host.memory import Documents, Remembered
from netqos.runtime.beat import until_beat_s
from netqos.runtime.parts import Parts
from netqos.runtime.remembered import remember_owner

if TYPE_CHECKING:
    from netqos.runtime.kube import KubeSources

T = TypeVar("T")

DISK_WAIT_S = 1.0
"""How long a new configuration waits to be written: a disk that hangs must not keep it from the kernel."""

SAVE_AGAIN_S = 30.0
"""How often unchanged memories are compared with the state folder, which somebody may have removed."""

RETRY_S = 2.0
"""How often failed writes are repeated, for example while the disk is full."""


class Keeper:
    """Of one daemon. Overrides and the backends in use are written by others; here they are only put back."""

    def __init__(self, parts: Parts, kube: KubeSources | None, *, config: Path, documents: Documents) -> None:
        """`documents` are the texts in force of the configuration whose main file is `config`."""
        self._parts = parts
        self._kube = kube
        self._config = config
        self._documents = documents
        self._writing: asyncio.Future[None] | None = None
        self._accepting: asyncio.Task[None] | None = None
        self._turn = asyncio.Lock()

    def begin(self) -> None:
        """Write the configuration: a daemon that was ever ready can start again, whatever becomes of its files."""
        self._save_configuration()

    async def accept(self, documents: Documents) -> None:
        """Write a configuration that is about to come into force, so that no kill brings back the one before."""
        if documents != self._documents:
            self._documents = documents
            self._accepting = asyncio.create_task(self._write(self._save_configuration))
            await asyncio.wait([self._accepting], timeout=DISK_WAIT_S)

    async def follow(self) -> None:
        """Write what is new at each beat, until cancelled."""
        clock, reconciler, memory = self._parts.clock, self._parts.reconciler, self._parts.memory
        last_good, limits, compared_s = None, None, clock.monotonic()
        retried_s = compared_s
        await reconciler.first_pass.wait()  # it may establish `is_policy_known`
        while True:
            if self._parts.state.has_unsaved and clock.monotonic() - retried_s >= RETRY_S:
                retried_s = clock.monotonic()
                await self._write(self._parts.state.retry)
            compares = clock.monotonic() - compared_s >= SAVE_AGAIN_S
            if compares:
                last_good, limits, compared_s = None, None, clock.monotonic()
                await self._write(self._save_configuration)
                await self._write(memory.overrides.save, tuple(reconciler.book.active().values()))
                await self._write(reconciler.fleet.remember)
            if reconciler.is_policy_known:
                last_good = await self._keep(memory.last_good, reconciler.last_good, kept=last_good)
            limits = await self._keep(memory.path_limits, remembered(self._parts.watch.proven()), kept=limits)
            if self._kube is not None and (compares or self._kube.has_to_remember()):
                await self._write(self._kube.remember)
            await asyncio.sleep(until_beat_s(clock.monotonic()))

    async def end(self) -> None:
        """Write the newest of everything, after any older write that is still under way."""
        if under_way := [one for one in (self._writing, self._accepting) if one is not None]:
            await asyncio.wait(under_way)
        self._save_configuration()
        if self._parts.reconciler.is_policy_known:
            self._parts.memory.last_good.save(self._parts.reconciler.last_good)
        self._parts.memory.path_limits.save(remembered(self._parts.watch.proven()))
        if self._kube is not None:
            self._kube.remember(at_end=True)
        self._parts.state.retry()

    async def _keep(self, memory: Remembered[T], newest: T, *, kept: T | None) -> T:
        if newest is not kept and newest != kept:
            await self._write(memory.save, newest)
        return newest

    async def _write(self, save: Callable[..., None], *values: object) -> None:
        """One at a time: an older configuration must not land after a newer one."""
        async with self._turn:
            self._writing = asyncio.get_running_loop().run_in_executor(None, save, *values)
            await asyncio.shield(self._writing)

    def _save_configuration(self) -> None:
        self._parts.memory.configuration.save(self._documents)
        remember_owner(self._parts.state, self._config)

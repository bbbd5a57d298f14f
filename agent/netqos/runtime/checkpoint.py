"""Writes what the next start needs into the state folder: at the start, soon after a change, and at the end.

Finding what was remembered before the configuration can be read: where the state folder is.

Normally the configuration names it. When the files are broken, the last accepted texts in that very folder are needed
to go on; then its place is looked for in the broken text, in what systemd says, and in the default.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TypeVar

from netqos.backend import StateStore
from netqos.engine.capacity.limits import remembered
from netqos.errors import Rejected
from netqos.host.checkpoints import AgentMemory, Documents, Remembered
from netqos.host.clock import Clock
from netqos.host.state import StateFolder
from netqos.runtime.kubernetes import KubeSources
from netqos.runtime.validation import parse_and_judge
from netqos.runtime.wiring import Parts
from netqos.settings.values import PathSettings
from netqos.sources.base import until_beat_s
from netqos.sources.config import LocalFile
from netqos.sources.config_files import read_documents

OWNER = "configuration-owner"
"""The document that names the main file whose accepted texts are remembered."""

_STATE_KEY = re.compile(r"""\bstate["']?\s*:\s*["']?(/[^\s,}"']+)""")


def open_source(config: Path, clock: Clock) -> LocalFile:
    """The configuration source, with what was accepted before a restart to stand in for broken files."""
    return LocalFile(config, clock=clock, remembered=remembered_documents(config), parse=parse_and_judge)


def remembered_documents(config: Path, environ: Mapping[str, str] = os.environ) -> Documents:
    """The texts accepted before the restart; empty when the files are right, or nothing is remembered."""
    documents = _texts(config)
    try:
        if documents:
            parse_and_judge(documents)
            return ()
    except Rejected:
        pass
    for folder in _candidates(documents, environ):
        state = StateFolder(folder)
        if state.load(OWNER) == str(config.absolute()):
            return AgentMemory(state).configuration.load()
    return ()


def remember_owner(state: StateStore, config: Path) -> None:
    """Keep whose texts the folder remembers, so that a broken file never brings those of another one in force."""
    state.save(OWNER, str(config.absolute()))


def with_places_searched(
    problem: Rejected, config: Path, environ: Mapping[str, str] = os.environ
) -> Rejected:
    """The same refusal, which also tells where an earlier configuration was looked for in vain."""
    places = ", ".join(map(str, _candidates(_texts(config), environ)))
    told = (
        f"no earlier configuration is remembered in {places} (a file that is broken before its "
        "`paths.state` hides that place)"
    )
    return Rejected(
        problem.message,
        subject=problem.subject,
        hint=problem.hint,
        problems=(*(problem.problems or (str(problem),)), told),
    )


def _texts(config: Path) -> Documents:
    """The files as they are, none where one of them cannot be read."""
    try:
        return read_documents(config)
    except Rejected:
        return ()


def _candidates(documents: Documents, environ: Mapping[str, str]) -> tuple[Path, ...]:
    """Folders that may hold the state: those that the text names; else systemd's, else the default."""
    named = [match[1] for _, text in documents for match in _STATE_KEY.finditer(text)]
    by_systemd = [one for one in environ.get("STATE_DIRECTORY", "").split(":") if one]
    return tuple(Path(one) for one in dict.fromkeys(named or by_systemd or [str(PathSettings().state)]))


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
        if not reconciler.passes:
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

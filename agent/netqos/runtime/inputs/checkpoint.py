"""Save the state that the next start needs, and find the saved configuration when the files are invalid.

The configuration normally names the state folder. If it cannot be parsed, the folder is taken from a text search of
the invalid files, else from systemd's STATE_DIRECTORY, else from the default.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TypeVar

from netqos.backend import StateStore
from netqos.engine.capacity.limits import to_stored
from netqos.errors import Rejected
from netqos.host.checkpoints import AgentCheckpoints, Documents, PersistedValue
from netqos.host.clock import Clock
from netqos.host.state import StateFolder
from netqos.runtime.inputs.kubernetes import KubeSources
from netqos.runtime.startup.validation import parse_and_validate
from netqos.runtime.startup.wiring import Components
from netqos.settings.values import PathSettings
from netqos.sources.base import until_next_poll_s
from netqos.sources.config import ConfigSource
from netqos.sources.config_files import read_documents

OWNER = "configuration-owner"
"""The state document that records which main file the saved configuration came from."""

_STATE_KEY = re.compile(r"""\bstate["']?\s*:\s*["']?(/[^\s,}"']+)""")

T = TypeVar("T")

DISK_WAIT_S = 1.0
"""How long a new configuration waits to be saved. A hung disk must not keep it from being applied."""

RESYNC_S = 30.0
"""Interval for saving the link's rates, and for rewriting unchanged state if its files have been deleted."""

RETRY_S = 2.0
"""Interval for retrying failed writes, for example while the disk is full."""


def open_source(config: Path, clock: Clock) -> ConfigSource:
    """Create the configuration source, with the saved configuration as a fallback for invalid files."""
    return ConfigSource(config, clock=clock, saved=load_saved_documents(config), parse=parse_and_validate)


def load_saved_documents(config: Path, environ: Mapping[str, str] = os.environ) -> Documents:
    """Return the texts accepted before the restart. Empty if the files are valid or nothing valid was saved."""
    documents = _read_or_empty(config)
    if documents and _is_valid(documents):
        return ()
    for folder in _state_folder_candidates(documents, environ):
        state = StateFolder(folder)
        if state.load(OWNER) == str(config.absolute()):
            saved = AgentCheckpoints(state).configuration.load()
            # After a rollback, they may have keys of the newer release.
            return saved if _is_valid(saved) else ()
    return ()


def save_config_path(state: StateStore, config: Path) -> None:
    """Record the main file's path, so that an invalid file never falls back to another file's configuration."""
    state.save(OWNER, str(config.absolute()))


def with_searched_folders(
    problem: Rejected, config: Path, environ: Mapping[str, str] = os.environ
) -> Rejected:
    """Return `problem` extended by the folders in which no saved configuration was found."""
    folders = ", ".join(map(str, _state_folder_candidates(_read_or_empty(config), environ)))
    note = (
        f"no valid saved configuration was found in {folders} (a file that is broken before its "
        "`paths.state` hides the state folder)"
    )
    return Rejected(
        problem.message,
        subject=problem.subject,
        hint=problem.hint,
        problems=(*(problem.problems or (str(problem),)), note),
    )


def _is_valid(documents: Documents) -> bool:
    try:
        parse_and_validate(documents)
    except Rejected:
        return False
    return True


def _read_or_empty(config: Path) -> Documents:
    """Read the configuration files; return nothing if any of them is unreadable."""
    try:
        return read_documents(config)
    except Rejected:
        return ()


def _state_folder_candidates(documents: Documents, environ: Mapping[str, str]) -> tuple[Path, ...]:
    """Return the possible state folders: those named in the text, else systemd's, else the default."""
    named = [match[1] for _, text in documents for match in _STATE_KEY.finditer(text)]
    by_systemd = [folder for folder in environ.get("STATE_DIRECTORY", "").split(":") if folder]
    return tuple(Path(folder) for folder in dict.fromkeys(named or by_systemd or [str(PathSettings().state)]))


class CheckpointWriter:
    """Writes the daemon's checkpoints at start-up, soon after each change, and at shutdown.

    Overrides, the mode and the list of used backends are saved by their owners; this class only restores lost copies.
    """

    def __init__(
        self, parts: Components, kube: KubeSources | None, *, config: Path, documents: Documents
    ) -> None:
        """`documents` are the texts of the active configuration, whose main file is `config`."""
        self._parts = parts
        self._kube = kube
        self._config = config
        self._documents = documents
        self._writing: asyncio.Future[None] | None = None
        self._accepting: asyncio.Task[None] | None = None
        self._write_lock = asyncio.Lock()

    def begin(self) -> None:
        """Save the configuration, so that a daemon that was once ready can restart even if its files break."""
        self._save_configuration()

    async def accept(self, documents: Documents) -> None:
        """Save a configuration before it is applied, so that a crash cannot bring back the previous one."""
        if documents != self._documents:
            self._documents = documents
            self._accepting = asyncio.create_task(self._write(self._save_configuration))
            await asyncio.wait([self._accepting], timeout=DISK_WAIT_S)

    async def run(self) -> None:
        """Save changed state at every poll, until cancelled."""
        clock = self._parts.clock
        reconciler = self._parts.reconciler
        checkpoints = self._parts.checkpoints
        last_good = None
        limits = None
        resynced_s = clock.monotonic()
        retried_s = resynced_s
        if not reconciler.passes:
            await reconciler.first_pass.wait()  # it may make the policy final
        while True:
            if self._parts.state.has_unsaved and clock.monotonic() - retried_s >= RETRY_S:
                retried_s = clock.monotonic()
                await self._write(self._parts.state.retry)
            is_resync_due = clock.monotonic() - resynced_s >= RESYNC_S
            if is_resync_due:
                last_good = None
                limits = None
                resynced_s = clock.monotonic()
                await self._write(self._save_configuration)
                await self._write(checkpoints.overrides.save, tuple(reconciler.overrides.active().values()))
                await self._write(reconciler.backend_set.save)
                await self._write(checkpoints.link_rates.save, self._parts.sustained.reached)
            if (newest := reconciler.last_good_to_save()) is not None:
                last_good = await self._save_if_changed(checkpoints.last_good, newest, saved=last_good)
            limits = await self._save_if_changed(
                checkpoints.path_limits, to_stored(self._parts.capacity.confirmed_limits()), saved=limits
            )
            if self._kube is not None and (is_resync_due or self._kube.has_unsaved_changes()):
                await self._write(self._kube.save)
            await asyncio.sleep(until_next_poll_s(clock.monotonic()))

    async def end(self) -> None:
        """Wait for writes in progress, then save everything."""
        if in_progress := [write for write in (self._writing, self._accepting) if write is not None]:
            await asyncio.wait(in_progress)
        self._save_configuration()
        if (last_good := self._parts.reconciler.last_good_to_save()) is not None:
            self._parts.checkpoints.last_good.save(last_good)
        self._parts.checkpoints.path_limits.save(to_stored(self._parts.capacity.confirmed_limits()))
        self._parts.checkpoints.link_rates.save(self._parts.sustained.reached)
        if self._kube is not None:
            self._kube.save(at_end=True)
        self._parts.state.retry()

    async def _save_if_changed(self, checkpoints: PersistedValue[T], newest: T, *, saved: T | None) -> T:
        if newest is not saved and newest != saved:
            await self._write(checkpoints.save, newest)
        return newest

    async def _write(self, save: Callable[..., None], *values: object) -> None:
        """Run a write in a thread. Writes are serialized, so an older value never overwrites a newer one."""
        async with self._write_lock:
            self._writing = asyncio.get_running_loop().run_in_executor(None, save, *values)
            await asyncio.shield(self._writing)

    def _save_configuration(self) -> None:
        self._parts.reconciler.mode.save()
        self._parts.checkpoints.configuration.save(self._documents)
        save_config_path(self._parts.state, self._config)

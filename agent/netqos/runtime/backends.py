"""Making backends from the settings: their context, their order, and what goes wrong on the way.

The backends in this process: which are made, which are in use, and which only have to clean up after themselves.

A backend is made when it is in use, or when it enforced something before (the state folder remembers): then it is
asked for nothing at all, which removes its leftovers, and is forgotten. Changed options make it anew; what it enforces
stays meanwhile, and a backend that cannot be made anew goes on as it was.

The contract's two files, `node` and `pods`, as one more backend: planned, written and repaired like any other.

What stands in them is `netqos.engine.node_files`'s business. They are brought after every other backend, so that a file
never promises what is not in force, and never goes before the enforcement has gone.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path, PurePath

from netqos.backend import Backend, BackendContext, Capabilities, StateStore
from netqos.backend.fileset import FileSet
from netqos.backend.registry import load
from netqos.engine.contents import json_object, merge_json_tables
from netqos.engine.node_files import PodLines, node_file, pods_file
from netqos.host.files import AtomicFiles
from netqos.host.state import StateFolder
from netqos.linux.nftables import Nftables
from netqos.model.desired import DesiredState
from netqos.model.health import Finding
from netqos.runtime.runner import BackendRunner
from netqos.settings.values import Settings
from netqos.telemetry.logs import get_logger


def build_backends(
    settings: Settings, names: Iterable[str], state: StateFolder | None = None
) -> tuple[list[Backend], list[Finding]]:
    """The named backends in their order, without those that could not be made; a finding tells of each of these."""
    log = get_logger("netqos.backends")

    def on_failure(name: str, problem: BaseException) -> None:
        log.error("backend_broken", backend=name, exc_info=problem)

    return load(names, lambda name: make_context(settings, name, state), on_failure=on_failure)


def make_context(settings: Settings, name: str, state: StateFolder | None = None) -> BackendContext:
    """Build the context of backend `name`. Pass the daemon's `state` so that failed writes are reported and retried."""
    return BackendContext(
        name=name,
        options=settings.backend_options.get(name, {}),
        state=(state or StateFolder(Path(settings.paths.state))).of_backend(name),
        files=AtomicFiles(),
        nft=Nftables,
        log=get_logger(f"netqos.backend.{name}").info,
        monotonic=time.monotonic,
        cgroup_root=settings.paths.cgroup,
    )


USED = "backends-used"

BuildBackends = Callable[[Settings, Iterable[str]], tuple[list[Backend], list[Finding]]]
Options = Mapping[str, object]


class Fleet:
    """All runners by backend name: those in use in their order, then those with leftovers."""

    def __init__(
        self, *, build: BuildBackends, make_runner: Callable[[Backend], BackendRunner], state: StateStore
    ) -> None:
        """`build` makes backends from settings, `make_runner` puts one under a runner with a loop of its own."""
        self.runners: dict[str, BackendRunner] = {}
        self.findings: tuple[Finding, ...] = ()
        self._build = build
        self._make_runner = make_runner
        self._state = state
        self._used = _remembered(state.load(USED))
        self._options: dict[str, Options] = {}
        self._made_for: tuple[tuple[str, ...], Mapping[str, Options]] | None = None

    async def ensure(self, settings: Settings, wanted: tuple[str, ...]) -> None:
        """Have a runner for every wanted backend that can be made, and for those with leftovers."""
        made_for = (wanted, settings.backend_options)
        if made_for == self._made_for:
            return
        names = tuple(dict.fromkeys((*wanted, *self._used)))
        backends, findings = self._build(settings, [name for name in names if self._is_due(name, settings)])
        known = dict(self.runners)
        for backend in backends:
            if backend.name in known:
                await known[backend.name].close()
            known[backend.name] = self._make_runner(backend)
            self._options[backend.name] = settings.backend_options.get(backend.name, {})
        for name in known.keys() - set(names):
            await known[name].close()
        self.runners = {name: known[name] for name in names if name in known}
        self.findings = tuple(findings)
        self._made_for = made_for

    def mark_used(self, name: str) -> None:
        """Remember, before it enforces anything, that a backend may leave something behind."""
        if name not in self._used:
            self._used = (*self._used, name)
            self.remember()

    def remember(self) -> None:
        """Write which backends may have left something behind, unless that is written."""
        self._state.save(USED, list(self._used))

    async def forget(self, name: str) -> None:
        """A backend has removed its leftovers: let go of it."""
        self._used = tuple(one for one in self._used if one != name)
        self.remember()
        await self.runners.pop(name).close()

    async def close(self) -> None:
        """Let go of every backend."""
        for runner in self.runners.values():
            await runner.close()

    def _is_due(self, name: str, settings: Settings) -> bool:
        return name not in self.runners or self._options[name] != settings.backend_options.get(name, {})


def _remembered(document: object) -> tuple[str, ...]:
    return tuple(one for one in document if isinstance(one, str)) if isinstance(document, list) else ()


NAME = "files"


class PublishedFiles(FileSet):
    """`node` and `pods` in the folder of contract 2 (`settings.paths.net`)."""

    def __init__(self, context: BackendContext, folder: PurePath) -> None:
        """Nothing is read or written yet."""
        self.node, self.pods = folder / "node", folder / "pods"
        self._lines = PodLines()
        super().__init__(context, (self.node, self.pods))

    async def probe(self) -> Capabilities:
        """Available everywhere; files for others to read enforce nothing by themselves."""
        return replace(await super().probe(), enforces=frozenset(), limits=False)

    def encode(self, desired: DesiredState) -> Mapping[PurePath, bytes]:
        """The files that should be there."""
        contents = {self.node: node_file(desired), self.pods: pods_file(desired, self._lines)}
        return {path: content for path, content in contents.items() if content is not None}

    def holds_policy(self, path: PurePath) -> bool:
        """Return True for the node file."""
        return path == self.node

    def merge(self, path: PurePath, wanted: bytes, found: bytes) -> bytes:
        """A pod that nobody has told of yet keeps its entry; the node file keeps the values that it has."""
        if path == self.pods:
            return merge_json_tables(found, wanted)
        return found if json_object(found) is not None else wanted

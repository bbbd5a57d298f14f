"""Create and track the backends of this process, including the built-in one that publishes the node and pods files.

A backend is created if it is enabled, or if the kernel or the state folder shows that it enforced something earlier.
In the second case it is given the empty desired state, which removes its objects, and is then dropped. Changed options
recreate a backend without touching the kernel; if that fails, the old instance keeps running.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path, PurePath

from netqos.backend import Backend, BackendContext, Capabilities, Discoverable, StateStore
from netqos.backend.fileset import FileSet
from netqos.backend.registry import load
from netqos.engine.contents import json_object, merge_json_tables
from netqos.engine.node_files import PodLines, node_file, pods_file
from netqos.errors import Retryable
from netqos.host.files import AtomicFiles
from netqos.host.state import StateFolder
from netqos.linux.nftables import Nftables
from netqos.model.desired import DesiredState
from netqos.model.health import Finding
from netqos.runtime.backends.choice import EBPF, TC, Choice, choose
from netqos.runtime.backends.first_choice import (
    MAY_HAVE_TC,
    BuildBackends,
    FirstChoice,
    assess,
    attempts,
    fast_uplinks,
    has_total,
)
from netqos.runtime.backends.runner import DEADLINE_S, BackendRunner
from netqos.settings.values import AUTO_BACKEND, Settings
from netqos.telemetry.logs import get_logger

USED = "backends-used"
"""The state document that lists the backends which may have objects to clean up."""

REPROBE_S = 60.0
"""The interval at which `auto` tries a preferred backend again, and a failed search for objects is repeated."""

Options = Mapping[str, object]

NAME = "files"


def build_backends(
    settings: Settings, names: Iterable[str], state: StateFolder | None = None
) -> tuple[list[Backend], list[Finding]]:
    """Create the named backends in order. Each one that fails is left out and reported as a finding.

    An unresolved `auto` stands for tc, on which it falls back.
    """
    names = [TC if name == AUTO_BACKEND else name for name in names]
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


def load_first_choice(state: StateFolder) -> FirstChoice:
    """Load the verdict of `auto`, and take tc's traces in the state folder into account.

    Every release lists tc before its first write, and unlists it when it begins to observe. The folder in which tc
    saved the original root qdiscs stays.
    """
    used = _parse_names(state.load(USED))
    first_choice = FirstChoice(state, used=used)
    if TC in used or state.of_backend(TC).was_written():
        first_choice.note_earlier_tc()
    return first_choice


class BackendSet:
    """The runners by backend name: enabled backends in order, then disabled ones that still need cleanup."""

    def __init__(
        self,
        *,
        build: BuildBackends,
        make_runner: Callable[[Backend], BackendRunner],
        state: StateStore,
        discover: tuple[str, ...] = (),
        first_choice: FirstChoice | None = None,
    ) -> None:
        """`build` creates backends from settings; `make_runner` wraps one in a runner with its own control loop.

        The first `select` looks in the kernel for the objects of the backends that `discover` names.
        """
        # Replaced and never changed, because other tasks await while they iterate over it.
        self.runners: Mapping[str, BackendRunner] = {}
        self.findings: tuple[Finding, ...] = ()
        self.choice = Choice()
        self._chosen_for: tuple[object, ...] = ()
        self._chosen_s = 0.0
        self._candidates: dict[str, BackendRunner] = {}
        self._selecting = asyncio.Lock()
        self._build = build
        self._make_runner = make_runner
        self._state = state
        self._used = _parse_names(state.load(USED))
        self._first_choice = first_choice or FirstChoice(state, used=self._used)
        self._undiscovered = discover
        self._discover_s = -math.inf
        self._discovered: tuple[str, ...] = ()
        self._options: dict[str, Options] = {}
        self._closing: dict[str, asyncio.Task[None]] = {}

    async def select(
        self,
        settings: Settings,
        desired: DesiredState,
        *,
        of_slo: tuple[str, ...] | None,
        ebpf_reason: str,
        may_switch: bool,
        is_enforcing: bool,
        now_s: float,
    ) -> None:
        """Update `choice` and the runners. A NodeSLO's backends (`of_slo`) override the configured ones.

        Without `may_switch`, `auto` keeps the backend that ran last. Call `commit` before acting on the choice.
        """
        async with self._selecting:  # a request for the plan can arrive during a pass
            await self._discover(settings, now_s)
            if self.is_used(TC):
                self._first_choice.note_earlier_tc()
            elif is_enforcing and TC in self._undiscovered:
                # A failed search rules nothing out, but a node that only observes can wait for the next one.
                self._first_choice.decide(desired, MAY_HAVE_TC)
            latest_first = (name for name in (*reversed(self._used), *self._discovered) if name in {TC, EBPF})
            keep = "" if may_switch else next(latest_first, "")
            chosen_for = (
                of_slo,
                settings.backends,
                settings.backend_options,
                ebpf_reason,
                keep,
                self._discovered,
                fast_uplinks(desired),
                has_total(desired),
                is_enforcing,
                may_switch,
            )
            is_retry_due = self.choice.is_provisional and now_s - self._chosen_s >= REPROBE_S
            if chosen_for == self._chosen_for and not is_retry_due:
                return
            if named := of_slo or settings.policy.backends:
                choice = Choice(names=named, setting="netQOSPolicy")
            else:
                is_final = is_enforcing and may_switch
                choice = await self._choose(settings, desired, ebpf_reason, keep=keep, is_final=is_final)
            if is_enforcing and TC in choice.names:
                self._first_choice.note_enforcing_tc(is_named=bool(choice.setting))
            await self._ensure(settings, choice.names)
            self.choice = choice
            self._chosen_for = chosen_for
            self._chosen_s = now_s

    def commit(self) -> None:
        """Save what `select` has decided for good."""
        self._first_choice.note_used(self._used)
        self._first_choice.commit()

    async def _choose(
        self, settings: Settings, desired: DesiredState, ebpf_reason: str, *, keep: str, is_final: bool
    ) -> Choice:
        """Resolve `backends`. A node without a verdict is assessed, and with `is_final` keeps the result."""
        probe = partial(self._probe, settings)
        first_choice = self._first_choice
        assessed = None
        if first_choice.verdict is None and AUTO_BACKEND in settings.backends and not (keep or ebpf_reason):
            assessed = await assess(settings, desired, build=self._build, probe=probe)
            if is_final:
                first_choice.decide(desired, assessed)
        verdict = first_choice.verdict_for(desired) or assessed
        choice = await choose(settings.backends, ebpf_reason, probe, keep=keep, verdict=verdict)
        return replace(choice, is_provisional=True) if assessed and not is_final else choice

    async def _discover(self, settings: Settings, now_s: float) -> None:
        """Find the backends that have objects in the kernel, although the state folder does not list them."""
        if now_s < self._discover_s:
            return
        self._discover_s = now_s + REPROBE_S
        async for _ in attempts():
            await self._search(settings)
            if not self._undiscovered:
                break

    async def _search(self, settings: Settings) -> None:
        """Ask each undiscovered backend once. It stays undiscovered if another try may succeed."""
        names = [name for name in self._undiscovered if name not in self._used]
        self._undiscovered = ()
        for backend in self._build(settings, names)[0] if names else ():
            try:
                if isinstance(backend, Discoverable) and await asyncio.wait_for(
                    backend.has_objects(), DEADLINE_S
                ):
                    self._discovered += (backend.name,)
            except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
                if isinstance(problem, Retryable | TimeoutError):
                    self._undiscovered += (backend.name,)
                get_logger("netqos.backends").warning(
                    "objects-not-checked", backend=backend.name, problem=str(problem)
                )
            finally:
                await backend.close()

    async def _probe(self, settings: Settings, name: str) -> Capabilities:
        """Probe a backend for `auto`. A new runner is kept for `_ensure`, so that it is not probed twice."""
        if name not in self._candidates and self._needs_build(name, settings):
            backends, findings = self._build(settings, [name])
            if backends:
                self._candidates[name] = self._make_runner(backends[0])
            elif name not in self.runners:
                return Capabilities(available=False, findings=tuple(findings))
        runner = self._candidates.get(name) or self.runners[name]
        await runner.probe()
        return runner.capabilities or Capabilities(available=False, findings=runner.findings())

    async def _ensure(self, settings: Settings, enabled: tuple[str, ...]) -> None:
        """Create, recreate and close runners to match the enabled backends and those that need cleanup."""
        created = self._candidates
        self._candidates = {}
        names = tuple(dict.fromkeys((*enabled, *self._used, *self._discovered)))
        for name in self._closing.keys() & names:
            await self._closing.pop(name)
        backends, findings = self._build(
            settings, [name for name in names if name not in created and self._needs_build(name, settings)]
        )
        created |= {backend.name: self._make_runner(backend) for backend in backends}
        known = dict(self.runners)
        for name, runner in created.items():
            if name in known:
                await known[name].close()
            known[name] = runner
            self._options[name] = settings.backend_options.get(name, {})
        for name in known.keys() - set(names):
            await known[name].close()
        self.runners = {name: known[name] for name in names if name in known}
        self.findings = tuple(findings)

    def is_used(self, name: str) -> bool:
        """Return whether a backend may need cleanup."""
        return name in self._used or name in self._discovered

    def mark_used(self, name: str) -> None:
        """Record, before a backend's first write, that it may need cleanup later."""
        if name not in self._used:
            self._used = (*self._used, name)
            self.commit()
            self.save()

    def save(self) -> None:
        """Save the list of backends that may need cleanup, and the verdict of `auto`."""
        self._first_choice.save()
        self._state.save(USED, list(self._used))

    async def forget(self, name: str) -> None:
        """Close and drop a backend that has finished its cleanup. If it is enabled, `select` creates it again."""
        # A backend that could clean up can run, so a provisional choice against it is outdated.
        if name in self.choice.names or self.choice.is_provisional:
            self._chosen_for = ()
        self._used = tuple(other for other in self._used if other != name)
        self._discovered = tuple(other for other in self._discovered if other != name)
        self.save()
        self.commit()  # only now, or a crash could leave tc listed without the mark of a fallback
        forgotten = self.runners[name]
        self.runners = {other: runner for other, runner in self.runners.items() if other != name}
        # terway waits for seconds until its last files have been read, which must not delay the next pass.
        self._closing[name] = asyncio.create_task(forgotten.close())

    async def close(self) -> None:
        """Close every backend."""
        for runner in (*self.runners.values(), *self._candidates.values()):
            await runner.close()
        await asyncio.gather(*self._closing.values())

    def _needs_build(self, name: str, settings: Settings) -> bool:
        return name not in self.runners or self._options[name] != settings.backend_options.get(name, {})


def _parse_names(document: object) -> tuple[str, ...]:
    return tuple(name for name in document if isinstance(name, str)) if isinstance(document, list) else ()


class PublishedFiles(FileSet):
    """Publishes the `node` and `pods` files in `settings.paths.net`; `netqos.engine.node_files` defines their content.

    As a backend, it gets planning, read-back and drift repair. It runs after all others, so the files never describe
    limits that have not been applied yet.
    """

    def __init__(self, context: BackendContext, folder: PurePath) -> None:
        """Manage the two files in `folder`."""
        self.node = folder / "node"
        self.pods = folder / "pods"
        self._lines = PodLines()
        super().__init__(context, (self.node, self.pods))

    async def probe(self) -> Capabilities:
        """Report that the backend is available and enforces nothing itself."""
        return replace(await super().probe(), enforces=frozenset(), limits=False)

    def encode(self, desired: DesiredState) -> Mapping[PurePath, bytes]:
        """Return the desired content of each file."""
        contents = {self.node: node_file(desired), self.pods: pods_file(desired, self._lines)}
        return {path: content for path, content in contents.items() if content is not None}

    def holds_policy(self, path: PurePath) -> bool:
        """Return True for the node file."""
        return path == self.node

    def merge(self, path: PurePath, wanted: bytes, found: bytes) -> bytes:
        """Keep the entries of pods that no source has reported yet, and an existing valid node file."""
        if path == self.pods:
            return merge_json_tables(found, wanted)
        return found if json_object(found) is not None else wanted

"""Base class for backends that enforce by writing whole files which another program reads.

A subclass computes each file's content (`encode`, pure). This module reads back, plans, writes through `context.files`,
detects drift and removes. While a source has not delivered (`desired.complete` is False), it removes neither files nor
the entries that `merge` keeps. Files that hold only the policy (`holds_policy`) do not wait for the pod list.
"""

# ruff: noqa: ARG002 - the default hooks take the arguments that overrides need

from __future__ import annotations

import asyncio
import errno
from abc import ABC, abstractmethod
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePath

from netqos.backend.api import BackendContext, Capabilities, FastPath, FileSignature, LeafCounters
from netqos.engine.contents import describe_content, describe_difference
from netqos.engine.reconcile import diff
from netqos.errors import NetqosError, Rejected
from netqos.model.desired import DesiredState
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.model.plan import ApplyResult, Failure, ObservedState, Operation, Plan, Verb

FILE_MODE = 0o644


@dataclass(frozen=True, slots=True, kw_only=True)
class FileSpec:
    """A desired or observed file. `edited`: another process wrote it after this process did."""

    content: bytes
    mode: int = FILE_MODE
    edited: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class FileChange:
    """The payload of an operation: the content to write, None to remove the file."""

    path: PurePath
    content: bytes | None


def payload(operation: Operation) -> FileChange:
    """Return the file change of an operation that this module planned."""
    assert isinstance(operation.payload, FileChange)
    return operation.payload


def code_of(problem: NetqosError) -> str:
    """Return the errno name of the error's cause, or else its class name in lower case."""
    cause = problem.__cause__
    number = cause.errno if isinstance(cause, OSError) else None
    return errno.errorcode.get(number or 0, type(problem).__name__.lower())


def reason_of(problem: NetqosError) -> str:
    """Return the error's message and hint in one line."""
    return f"{problem.message} ({problem.hint})" if problem.hint else problem.message


def write_operation(verb: Verb, path: Hashable, new: FileSpec, old: FileSpec | None = None) -> Operation:
    """Build the operation that writes `new`. `old` is the observed file, or None if there is none."""
    assert isinstance(path, PurePath)
    if old is None:
        detail = describe_content(new.content)
    elif old.content == new.content:
        detail = f"mode {old.mode:04o} -> {new.mode:04o}"
    else:
        detail = describe_difference(old.content, new.content)
    change = FileChange(path=path, content=new.content)
    return Operation(verb=verb, subject=f"file {path}", detail=detail, payload=change)


class FileSet(ABC):
    """A backend that manages the files in `paths` and touches no others. See docs/writing-a-backend.md."""

    steers: frozenset[PurePath] = frozenset()
    """The files that a fast path also writes. The loop releases its handle while a plan changes one of them."""

    watched: tuple[PurePath, ...] = ()
    """Foreign files that affect the managed ones. A change in any of them triggers a new observation."""

    def __init__(self, context: BackendContext, paths: Sequence[PurePath], *, settle_s: float = 0.0) -> None:
        """Take `settle_s`, the time that a reader gets to see the `parting` content before the file is removed."""
        self.context = context
        self.paths = tuple(paths)
        self._settle_s = settle_s
        self._signatures: dict[PurePath, FileSignature | None] | None = None
        self._pending_removals: dict[PurePath, asyncio.TimerHandle] = {}
        self._written: dict[PurePath, bytes] = {}

    # ------------------------------------------------------------ hooks for subclasses

    @abstractmethod
    def encode(self, desired: DesiredState) -> Mapping[PurePath, bytes]:
        """Return the content of each desired file, in the order of writing. Pure."""

    def findings(self, desired: DesiredState, observed: ObservedState) -> tuple[Finding, ...]:
        """Report the parts of the desired state that are not enforced. Pure."""
        return ()

    def refused(self, desired: DesiredState) -> frozenset[PurePath]:
        """Return the files to leave unchanged because this state has no valid content; `findings` says why. Pure."""
        return frozenset()

    def accepts(self, desired: DesiredState, path: PurePath, found: FileSpec) -> bool:
        """Return whether an observed file is acceptable although it differs from the encoded one. Pure."""
        return False

    def merge(self, path: PurePath, wanted: bytes, found: bytes) -> bytes:
        """Combine both contents without dropping an entry, while a source has not delivered. Pure.

        The default leaves the observed file unchanged.
        """
        return found

    def holds_policy(self, path: PurePath) -> bool:
        """Return whether a file holds only totals and levels, and no pods. Default: the files in `steers`. Pure."""
        return path in self.steers

    def parting(self, path: PurePath) -> bytes | None:
        """Return content that makes the reader drop its limits before the file is removed; None to just remove it."""
        return None

    # ------------------------------------------------------------ the backend protocol

    @property
    def name(self) -> str:
        """The entry point's name."""
        return self.context.name

    async def probe(self) -> Capabilities:
        """Report both directions as available. A subclass with requirements overrides this."""
        return Capabilities(available=True, enforces=frozenset(Direction))

    async def observe(self) -> ObservedState:
        """Read every managed file. Anything else at a managed path is reported as foreign."""
        return await asyncio.to_thread(self.look)

    def look(self) -> ObservedState:
        """Run `observe` in the calling thread. A file whose removal is pending counts as absent."""
        seen = {path: self.context.files.signature(path) for path in self.watched}
        managed: dict[Hashable, object] = {}
        foreign: dict[str, str] = {}
        for path in self.paths:
            seen[path] = signature = self.context.files.signature(path)
            try:
                content = self.context.files.read(path)
            except Rejected as problem:
                foreign[str(path)] = problem.message
                continue
            if content is None or signature is None:
                continue
            if path not in self._pending_removals or content != self.parting(path):
                edited = self._written.get(path, content) != content
                managed[path] = FileSpec(content=content, mode=signature.mode, edited=edited)
        self._signatures = seen
        return ObservedState(ours=managed, foreign=foreign)

    def plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        """Compare the encoded and the observed files. Writes come before removals."""
        existing_files = {path: spec for path, spec in observed.ours.items() if isinstance(spec, FileSpec)}
        operations = self._operations(desired, existing_files)
        return Plan(
            backend=self.name,
            operations=operations,
            disturbs_loop=any(payload(operation).path in self.steers for operation in operations),
            findings=self.findings(desired, observed),
            deferred=() if desired.complete else self._deferred(desired, existing_files, operations),
        )

    def _deferred(
        self, desired: DesiredState, existing_files: Mapping[Hashable, FileSpec], planned: Sequence[Operation]
    ) -> tuple[Operation, ...]:
        """List what a complete plan would add. An outdated file in `steers` means that the levels are not enforced."""
        subjects = {operation.subject for operation in planned}
        directions = tuple(direction.value for direction in Direction)
        return tuple(
            replace(operation, concerns=directions)
            if operation.verb is not Verb.DELETE and payload(operation).path in self.steers
            else operation
            for operation in self._operations(replace(desired, complete=True), existing_files)
            if operation.subject not in subjects
        )

    def _is_final(self, desired: DesiredState, path: Hashable) -> bool:
        """Return whether no missing source or uplink can change what a file should hold."""
        assert isinstance(path, PurePath)
        if desired.lacks_uplink and self.holds_policy(path):  # the total may be the uplink's speed
            return False
        return desired.complete or (desired.is_policy_known and self.holds_policy(path))

    def _operations(
        self, desired: DesiredState, existing_files: Mapping[Hashable, FileSpec]
    ) -> tuple[Operation, ...]:
        target = self._desired_files(desired, existing_files)
        left = {
            key: existing_files[key]
            for key in existing_files
            if self._is_final(desired, key) or key in target
        }
        difference = diff(target, left)
        return (
            *(write_operation(Verb.CREATE, key, spec) for key, spec in difference.creates.items()),
            *(
                write_operation(Verb.CHANGE, key, change.new, change.old)
                for key, change in difference.changes.items()
            ),
            *(self._removal(key) for key in difference.deletes),
        )

    async def apply(self, plan: Plan) -> ApplyResult:
        """Run the operations in order. Files are independent, so a failure skips nothing."""
        failures = []
        for operation in plan.operations:
            try:
                await self.perform(operation)
            except NetqosError as problem:
                failures.append(
                    Failure(operation=operation, code=code_of(problem), message=reason_of(problem))
                )
        if failures:
            self._signatures = None
        return ApplyResult(applied=len(plan.operations) - len(failures), failures=tuple(failures))

    async def perform(self, operation: Operation) -> None:
        """Run one operation. A subclass with other kinds of objects handles those and delegates files to this."""
        change = payload(operation)
        pending = self._pending_removals.pop(change.path, None)
        if pending is not None:
            pending.cancel()
        if change.content is not None:
            await asyncio.to_thread(self.write, change.path, change.content)
            return
        parting = self.parting(change.path)
        if parting is not None:
            await asyncio.to_thread(self.write, change.path, parting)
        if parting is not None and self._settle_s > 0:
            timer = asyncio.get_running_loop().call_later(self._settle_s, self._finish_removal, change.path)
            self._pending_removals[change.path] = timer
        else:
            await asyncio.to_thread(self.remove, change.path)

    async def is_untouched(self) -> bool:
        """Return whether every file still has the signature of the last observe or apply."""
        return self.has_seen_all()

    def fast_path(self) -> FastPath | None:
        """Return None: by default the control loop adjusts nothing."""
        return None

    async def counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """Return no counters."""
        return {}

    async def close(self) -> None:
        """Wait for the `settle_s` of pending removals, then remove those files."""
        if self._pending_removals:
            last_s = max(timer.when() for timer in self._pending_removals.values())
            await asyncio.sleep(last_s - asyncio.get_running_loop().time())
        for path in list(self._pending_removals):
            self._pending_removals[path].cancel()
            self._finish_removal(path)

    # ------------------------------------------------------------ effects

    def write(self, path: PurePath, content: bytes) -> bool:
        """Replace a managed file without it counting as drift; return whether it was written."""
        written = self.context.files.replace(path, content)
        if path in self.steers:
            self._written[path] = content
        self._remember(path)
        return written

    def remove(self, path: PurePath) -> None:
        """Remove a managed file without it counting as drift."""
        self.context.files.delete(path)
        self._written.pop(path, None)
        self._remember(path)

    def last_seen(self, path: PurePath) -> FileSignature | None:
        """Return the file's signature at the last read or write; None if it was absent or is unknown."""
        return self._signatures.get(path) if self._signatures is not None else None

    def has_seen_all(self) -> bool:
        """Return whether every file still has the signature of the last read or write."""
        return self._signatures is not None and all(
            self.context.files.signature(path) == signature for path, signature in self._signatures.items()
        )

    def _remember(self, path: PurePath) -> None:
        if self._signatures is not None:
            self._signatures[path] = self.context.files.signature(path)

    def _finish_removal(self, path: PurePath) -> None:
        """Finish a pending removal. After a failure, the next drift check finds the file again."""
        del self._pending_removals[path]
        try:
            self.remove(path)
        except NetqosError as problem:
            self._signatures = None
            self.context.log("file_not_removed", path=str(path), problem=str(problem))

    # ------------------------------------------------------------ planning

    def _desired_files(
        self, desired: DesiredState, existing_files: Mapping[Hashable, FileSpec]
    ) -> dict[Hashable, FileSpec]:
        """Return the desired files, keeping observed ones that are acceptable or `refused`."""
        target: dict[Hashable, FileSpec] = {}
        for path, content in self.encode(desired).items():
            existing = existing_files.get(path)
            target[path] = (
                FileSpec(content=content)
                if existing is None
                else self._choose_content(desired, path, content, existing)
            )
        for path in self.refused(desired):
            target.pop(path, None)
            if path in existing_files:
                target[path] = existing_files[path]
        return target

    def _choose_content(
        self, desired: DesiredState, path: PurePath, target: bytes, existing: FileSpec
    ) -> FileSpec:
        """Choose between the observed, the encoded and, while a source is missing, the merged content."""
        if target == existing.content:
            content = target
        elif self.accepts(desired, path, existing):
            content = existing.content
        else:
            content = target if self._is_final(desired, path) else self.merge(path, target, existing.content)
        edited = existing.edited and content == existing.content
        return FileSpec(content=content, edited=edited)

    def _removal(self, path: Hashable) -> Operation:
        assert isinstance(path, PurePath)
        detail = "remove" if self.parting(path) is None else "clear the limits, then remove"
        return Operation(
            verb=Verb.DELETE,
            subject=f"file {path}",
            detail=detail,
            payload=FileChange(path=path, content=None),
        )

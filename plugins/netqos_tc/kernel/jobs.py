"""Group a plan's operations into batches for the writers, and record the outcome of each operation."""

from __future__ import annotations

import enum
import errno
import itertools
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from netqos.backend import NftRunner, StateStore
from netqos.linux.netlink import KernelError, NetlinkSocket
from netqos.model.plan import SKIPPED, Failure, Operation
from netqos_tc.kernel.net_cls import NetClsHierarchy
from netqos_tc.kernel.nftables.rule_digests import RuleDigests
from netqos_tc.kernel.prerequisites import Prerequisites
from netqos_tc.kernel.reader import Reader
from netqos_tc.model import handles
from netqos_tc.model.edits import Edit
from netqos_tc.model.keys import (
    ClassKey,
    EdgeKey,
    ElementKey,
    Key,
    LimiterKey,
    LinkKey,
    ProgramKey,
    RootKey,
    RulesKey,
    SetKey,
    TableKey,
)

INCOMPLETE: Final = "incomplete"

ABSENT: Final = frozenset({errno.ENOENT, errno.ENODEV})
"""Errors that make a deletion a success: the object or its device is already gone."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Tools:
    """The writers' collaborators. `program` is `BpfClassifier.descriptor`."""

    route: NetlinkSocket
    netfilter: NetlinkSocket
    nft: Callable[[], NftRunner]
    state: StateStore
    reader: Reader
    sleep: Callable[[float], Awaitable[None]]
    monotonic: Callable[[], float]
    program: Callable[[str], int] = lambda _name: -1
    digests: RuleDigests = field(default_factory=RuleDigests)
    net_classes: NetClsHierarchy | None = None


class Transport(enum.Enum):
    """How an operation reaches the kernel. Consecutive operations with the same transport are batched."""

    RTNETLINK = enum.auto()
    DRAIN_AND_DELETE = enum.auto()
    RESTORE_ROOT = enum.auto()
    ONE_BY_ONE = enum.auto()
    TABLE = enum.auto()
    SETS = enum.auto()
    RULES = enum.auto()
    ELEMENTS = enum.auto()


@dataclass(frozen=True, slots=True)
class Job:
    """An operation with its typed payload."""

    operation: Operation
    edit: Edit


@dataclass(slots=True)
class Outcome:
    """The progress of one plan. `failed` maps the key of each failed operation to its subject."""

    prerequisites: Prerequisites
    applied: int = 0
    done: set[Key] = field(default_factory=set)
    failures: list[Failure] = field(default_factory=list)
    failed: dict[Key, str] = field(default_factory=dict)

    def add(self, job: Job, error: KernelError | None) -> None:
        """Record the kernel's reply to an operation."""
        if error is None:
            self.applied += 1
            self.done.add(job.edit.key)
        else:
            self.fail(job, error.name, error.message)

    def fail(self, job: Job, code: str, message: str) -> None:
        """Record a failure."""
        self.failed[job.edit.key] = job.operation.subject
        self.failures.append(Failure(operation=job.operation, code=code, message=message))

    async def skips(self, job: Job) -> bool:
        """Return true, and record the job as skipped, if a prerequisite failed or does not exist."""
        for need in job.edit.needs:
            if reason := await self._blocker(job.edit, need):
                self.fail(job, SKIPPED, reason)
                return True
        return False

    async def attempt(self, job: Job, work: Callable[[Job], Awaitable[None]]) -> None:
        """Run `work` unless the job is skipped. Any exception becomes the job's failure."""
        if await self.skips(job):
            return
        try:
            await work(job)
        except Exception as error:  # noqa: BLE001 - one operation's fault must not stop the others
            self.fail(job, type(error).__name__, str(error) or "no reason given")

    async def _blocker(self, edit: Edit, need: Key) -> str:
        """Explain why a prerequisite blocks an edit, or return an empty string."""
        if need in self.failed:
            subject = self.failed[need]
            return (
                f"it waits for {subject}"
                if edit.after is None
                else f"it needs {subject}, which could not be set up"
            )
        if need in self.done:
            return ""
        kernel = self.prerequisites
        if isinstance(edit.key, ClassKey) and isinstance(need, ElementKey | RulesKey):
            is_in_use = await kernel.refers_to(need, edit.key.minor)
            return f"{await kernel.describe(need)} still refers to it" if is_in_use else ""
        must_check = edit.after is not None and (edit.before is None or isinstance(edit.key, ElementKey))
        if not must_check or await kernel.exists(need):
            return ""
        return f"it needs {await kernel.describe(need)}, which does not exist"


def jobs_of(operations: Iterable[Operation]) -> list[Job]:
    """Select the operations of this backend."""
    return [
        Job(operation, operation.payload) for operation in operations if isinstance(operation.payload, Edit)
    ]


def by_transport(jobs: Sequence[Job]) -> Iterator[tuple[Transport, list[Job]]]:
    """Group consecutive jobs that use the same transport."""
    for transport, group in itertools.groupby(jobs, key=lambda job: _transport(job.edit)):
        yield transport, list(group)


def independent_batches(jobs: Iterable[Job]) -> Iterator[list[Job]]:
    """Split jobs, in order, so that no batch contains both a job and one of its prerequisites."""
    batch: list[Job] = []
    keys: set[Key] = set()
    for job in jobs:
        if not keys.isdisjoint(job.edit.needs):
            yield batch
            batch = []
            keys = set()
        batch.append(job)
        keys.add(job.edit.key)
    if batch:
        yield batch


def incomplete_trees(jobs: Iterable[Job]) -> Iterator[tuple[Job, int]]:
    """Yield each new root qdisc whose plan lacks one of the fixed classes, with that class's minor.

    Without its default class HTB sends everything unshaped, and without a level's class its pods have no parent.
    """
    writes = [job for job in jobs if job.edit.after is not None]
    planned = {job.edit.key for job in writes}
    for job in writes:
        if isinstance(job.edit.key, RootKey):
            ifindex = job.edit.key.ifindex
            missing = [
                minor for minor in handles.kind_on(ifindex).fixed if ClassKey(ifindex, minor) not in planned
            ]
            if missing:
                yield job, min(missing)


def _transport(edit: Edit) -> Transport:
    match edit.key:
        case TableKey() | EdgeKey():
            return Transport.TABLE
        case ElementKey():
            return Transport.ELEMENTS
        case SetKey():
            return Transport.SETS
        case RulesKey():
            return Transport.RULES
        case LimiterKey() | ProgramKey():
            return Transport.ONE_BY_ONE
        case RootKey() if edit.after is None:
            return Transport.RESTORE_ROOT
        case ClassKey() | LinkKey() if edit.after is None:
            return Transport.DRAIN_AND_DELETE
        case _:
            return Transport.RTNETLINK

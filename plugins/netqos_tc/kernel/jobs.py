"""A plan's operations as jobs: which way each goes to the kernel, and what has become of it.

What of ours stands in the kernel while a plan is applied: what an operation needs and the plan does not make.

HTB takes a class whose parent is not there without a word and makes it a root class, beside the total and all levels;
an element of a map may name a class that is not there. So the writer asks here first. Read only when asked, each once.

What writers work with, and how one job is done by itself.
"""

from __future__ import annotations

import enum
import errno
import itertools
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from netqos.backend import NftRunner, StateStore
from netqos.linux.netlink import Channel, Refused
from netqos.model.plan import Failure, Operation
from netqos_tc.classifier import rules as classifier_rules
from netqos_tc.kernel.net_cls import NetClasses
from netqos_tc.kernel.nft_reader import Contents
from netqos_tc.kernel.reader import Reader
from netqos_tc.model import describe, handles
from netqos_tc.model.edits import Edit
from netqos_tc.model.keys import (
    ClassKey,
    ElementKey,
    FilterKey,
    Key,
    LinkKey,
    QueueKey,
    RedirectKey,
    RootKey,
    RulesKey,
    SetKey,
    TableKey,
)

_MOST_ASKED: Final = 16
"""Classes that are asked for one by one; whoever asks for more has all of a tree read."""


class Standing:
    """Our objects as they are found while a plan is applied."""

    def __init__(self, reader: Reader) -> None:
        """`reader` stays the caller's."""
        self._reader = reader
        self._minors: dict[int, frozenset[int] | None] = {}
        self._asked: dict[ClassKey, bool] = {}
        self._has_table: bool | None = None
        self._sets: frozenset[SetKey] | None = None

    def has(self, key: Key) -> bool:
        """Whether an object that others stand on is there."""
        match key:
            case RootKey(ifindex):
                return self._reader.has_our_root(ifindex)
            case ClassKey():
                return self._has_class(key)
            case TableKey():
                if self._has_table is None:
                    self._has_table = self._reader.table.has_table()
                return self._has_table
            case LinkKey(ifindex):
                return self._reader.own_link(has_tree=self._reader.has_our_root(ifindex)) is not None
            case SetKey():
                if self._sets is None:
                    self._sets = self._reader.table.sets()
                return key in self._sets
            case QueueKey() | FilterKey() | ElementKey() | RulesKey() | RedirectKey():
                raise TypeError(f"nothing stands on {key}")

    def leads_to(self, key: ElementKey | RulesKey, minor: int) -> bool:
        """Whether an element, or a rule of a workload, still leads to a class."""
        if isinstance(key, RulesKey):
            rules = self._reader.table.rules().get(key)
            return rules is not None and minor in {one for _item, one in classifier_rules.classes(rules)}
        element = self._reader.table.elements(key.map).get(key)
        return element is not None and element.minor == minor

    def name(self, key: Key) -> str:
        """An object for people."""
        if isinstance(key, TableKey | ElementKey | SetKey | RulesKey):
            return describe.subject(key, describe.Names())
        link = self._reader.link(key.ifindex)
        names = describe.Names(devices={} if link is None else {key.ifindex: link.name})
        return describe.subject(key, names)

    def _has_class(self, key: ClassKey) -> bool:
        """Whether a class of our tree is there."""
        if key.ifindex in self._minors or len(self._asked) >= _MOST_ASKED:
            return key.minor in (self._classes(key.ifindex) or ())
        if key not in self._asked:
            has_root = self._reader.has_our_root(key.ifindex)
            self._asked[key] = has_root and self._reader.our_class(key.ifindex, key.minor) is not None
        return self._asked[key]

    def _classes(self, ifindex: int) -> frozenset[int] | None:
        """The minors of our classes on a device, None where our root is not there."""
        if ifindex not in self._minors:
            found = None
            if self._reader.has_our_root(ifindex):
                found = frozenset(one.minor for one in self._reader.classes(ifindex))
            self._minors[ifindex] = found
        return self._minors[ifindex]


SKIPPED: Final = "skipped"
INCOMPLETE: Final = "incomplete"


class Transport(enum.Enum):
    """The ways in which operations reach the kernel; neighbours with the same one go together."""

    ROUTE = enum.auto()
    TAKE_AWAY = enum.auto()
    GIVE_BACK = enum.auto()
    NFT = enum.auto()
    SETS = enum.auto()
    RULES = enum.auto()
    ELEMENTS = enum.auto()


@dataclass(frozen=True, slots=True)
class Job:
    """One operation under way."""

    operation: Operation
    edit: Edit


@dataclass(slots=True)
class Outcome:
    """What has been done so far. Nothing is made unless all that it needs is there: done before, or `standing`."""

    standing: Standing
    applied: int = 0
    done: set[Key] = field(default_factory=set)
    failures: list[Failure] = field(default_factory=list)
    failed: dict[Key, str] = field(default_factory=dict)
    """The objects that could not be brought to what they should be, each by its name for people."""

    def add(self, job: Job, refused: Refused | None) -> None:
        """Count one operation by its answer."""
        if refused is None:
            self.applied += 1
            self.done.add(job.edit.key)
        else:
            self.fail(job, refused.name, refused.message)

    def fail(self, job: Job, code: str, message: str) -> None:
        """Note a failure."""
        self.failed[job.edit.key] = job.operation.subject
        self.failures.append(Failure(operation=job.operation, code=code, message=message))

    def skips(self, job: Job) -> bool:
        """Fail an operation that lacks what it needs, naming that."""
        lack = next((lack for key in job.edit.needs if (lack := self._lack(job.edit, key))), "")
        if lack:
            self.fail(job, SKIPPED, lack)
        return bool(lack)

    def _lack(self, edit: Edit, need: Key) -> str:
        """What is wrong with something needed, "" for nothing."""
        if need in self.failed:
            met = self.failed[need]
            return (
                f"it waits for {met}" if edit.after is None else f"it needs {met}, which could not be set up"
            )
        if need in self.done:
            return ""
        if isinstance(edit.key, ClassKey) and isinstance(need, ElementKey | RulesKey):
            is_led = self.standing.leads_to(need, edit.key.minor)
            return f"{self.standing.name(need)} still leads to it" if is_led else ""
        is_asked = edit.before is None or isinstance(edit.key, ElementKey)
        if not is_asked or edit.after is None or self.standing.has(need):
            return ""
        return f"it needs {self.standing.name(need)}, which is not there"

    def attempt(self, job: Job, work: Callable[[], None]) -> None:
        """Do the work of one operation unless it lacks something; whatever is raised becomes its failure."""
        if self.skips(job):
            return
        try:
            work()
        except Exception as problem:  # noqa: BLE001 - one operation's fault must not stop the others
            self.fail(job, type(problem).__name__, str(problem) or "no reason given")


def jobs_of(operations: Iterable[Operation]) -> list[Job]:
    """The operations that are ours."""
    return [Job(one, one.payload) for one in operations if isinstance(one.payload, Edit)]


def runs(jobs: Sequence[Job]) -> Iterator[tuple[Transport, list[Job]]]:
    """The jobs in their order, neighbours that go the same way together."""
    for transport, run in itertools.groupby(jobs, key=lambda job: _transport(job.edit)):
        yield transport, list(run)


def waves(jobs: Iterable[Job]) -> Iterator[list[Job]]:
    """Jobs in their order, cut so that nothing goes along with what it needs: the answer to that comes first."""
    wave: list[Job] = []
    keys: set[Key] = set()
    for job in jobs:
        if not keys.isdisjoint(job.edit.needs):
            yield wave
            wave, keys = [], set()
        wave.append(job)
        keys.add(job.edit.key)
    if wave:
        yield wave


def incomplete_trees(jobs: Iterable[Job]) -> Iterator[tuple[Job, int]]:
    """Each root that is to be made without one of the classes that every tree has, with the minor of that.

    Without its default class HTB sends everything unshaped, without a level its workloads have no place.
    """
    edits = [(job, job.edit) for job in jobs if job.edit.after is not None]
    planned = {edit.key for _job, edit in edits}
    for job, edit in edits:
        if isinstance(edit.key, RootKey):
            ifindex = edit.key.ifindex
            fixed = handles.kind_on(ifindex).fixed
            lacking = [minor for minor in fixed if ClassKey(ifindex, minor) not in planned]
            if lacking:
                yield job, min(lacking)


def _transport(edit: Edit) -> Transport:
    match edit.key:
        case TableKey():
            return Transport.NFT
        case ElementKey():
            return Transport.ELEMENTS
        case SetKey():
            return Transport.SETS
        case RulesKey():
            return Transport.RULES
        case RootKey() if edit.after is None:
            return Transport.GIVE_BACK
        case ClassKey() | LinkKey() if edit.after is None:
            return Transport.TAKE_AWAY
        case _:
            return Transport.ROUTE


ABSENT: Final = frozenset({errno.ENOENT, errno.ENODEV})


@dataclass(frozen=True, slots=True, kw_only=True)
class Tools:
    """What the writer works with; `sleep` and `monotonic` are for waiting until a leaf is empty.

    `program` gives a descriptor of the one that chooses what is led to the IFB; `contents` forgets what is made anew.
    """

    route: Channel
    netfilter: Channel
    nft: Callable[[], NftRunner]
    state: StateStore
    reader: Reader
    sleep: Callable[[float], Awaitable[None]]
    monotonic: Callable[[], float]
    program: Callable[[], int] = lambda: -1
    contents: Contents = field(default_factory=Contents)
    net_classes: NetClasses | None = None


def alone(outcome: Outcome, jobs: Sequence[Job], write: Callable[[Edit], Refused | None]) -> None:
    """Do jobs one by one; each fails by itself."""
    for job in jobs:
        outcome.attempt(job, partial(_write_one, outcome, job, write))


def _write_one(outcome: Outcome, job: Job, write: Callable[[Edit], Refused | None]) -> None:
    outcome.add(job, write(job.edit))

"""Applying a plan: a failed operation blocks only the operations that depend on it."""

from __future__ import annotations

import errno
import struct
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from unittest import mock

import pytest
from pyroute2.netlink import rtnl

from netqos.errors import Rejected, Unsupported
from netqos.linux.netlink import KernelError, Message, Request
from netqos.linux.network import links
from netqos.linux.traffic_control import tc
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.desired import DesiredState
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.plan import ApplyResult, Operation
from netqos.model.rules import Rule
from netqos.testing import states
from netqos.testing.filehosts import MemoryState
from netqos_tc.classifier import script as classifier_script
from netqos_tc.classifier import table as classifier_table
from netqos_tc.kernel.jobs import INCOMPLETE, SKIPPED, Tools
from netqos_tc.kernel.nftables.rule_digests import RuleDigests
from netqos_tc.kernel.tc import htb
from netqos_tc.kernel.writer import Writer
from netqos_tc.model import describe, handles
from netqos_tc.model.edits import Edit
from netqos_tc.model.keys import ClassKey, ElementKey, ElementMap, Key, QueueKey, RootKey, RulesKey, TableKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import ClassSpec, Spec
from netqos_tc.plan import diff
from netqos_tc.plan.desired import KernelFeatures, build_layout
from tests.unit.rawnetlink import attribute, string

UP = states.uplink(index=2)
NOQUEUE = Root(kind="noqueue", handle=0)
WEB = states.pod("prod/web", Level.L0, addresses=("10.88.0.10",))
DB = states.pod("prod/db", Level.L1, addresses=("10.88.0.11",))


@dataclass(slots=True)
class FakeSocket:
    """Records requests, and accepts all except those for which `refuses` returns an errno."""

    refuses: Callable[[Request], int] = lambda _request: 0
    sent: list[Request] = field(default_factory=list)
    transactions: list[int] = field(default_factory=list)

    async def write(self, requests: Sequence[Request]) -> list[KernelError | None]:
        self.sent += requests
        return [KernelError(code=code) if (code := self.refuses(request)) else None for request in requests]

    async def transact(
        self, requests: Sequence[Request], *, begin: Request, end: Request
    ) -> list[KernelError | None]:
        self.transactions.append(len(requests))
        return await self.write(requests)


@dataclass(slots=True)
class FakeReader:
    """A reader whose kernel contains the objects in `specs`."""

    root: Root = NOQUEUE
    specs: Mapping[Key, Spec] = field(default_factory=dict)

    @property
    def table(self) -> FakeReader:
        return self

    async def foreign_root(self, _ifindex: int) -> Root:
        return self.root

    async def htb_class(self, ifindex: int, minor: int) -> mock.Mock | None:
        return mock.Mock(counters=tc.Counters()) if ClassKey(ifindex, minor) in self.specs else None

    async def has_managed_root(self, ifindex: int) -> bool:
        return RootKey(ifindex) in self.specs

    async def has_table(self) -> bool:
        return TableKey() in self.specs

    async def link(self, ifindex: int) -> links.Link:
        return links.Link(index=ifindex, name="up0", mtu=1500)

    async def classes(self, ifindex: int) -> list[mock.Mock]:
        keys = [key for key in self.specs if isinstance(key, ClassKey) and key.ifindex == ifindex]
        return [mock.Mock(minor=key.minor) for key in keys]

    async def elements(self, which: ElementMap) -> dict[Key, Spec]:
        return {
            key: spec for key, spec in self.specs.items() if isinstance(key, ElementKey) and key.map is which
        }


@dataclass(slots=True)
class FakeNft:
    problem: Exception | None = None
    scripts: list[str] = field(default_factory=list)
    cannot: str = ""

    def run(self, commands: str) -> None:
        self.scripts.append(commands)
        if self.cannot and self.cannot in commands:
            raise Unsupported(f"{self.cannot} is not supported")
        if self.problem is not None:
            problem, self.problem = self.problem, None
            raise problem

    def check(self, commands: str) -> None:
        raise NotImplementedError(commands)

    def query(self, command: str) -> dict[str, object]:
        raise NotImplementedError(command)


@dataclass(slots=True, kw_only=True)
class Host:
    route: FakeSocket = field(default_factory=FakeSocket)
    netfilter: FakeSocket = field(default_factory=FakeSocket)
    nft: FakeNft = field(default_factory=FakeNft)
    reader: FakeReader = field(default_factory=FakeReader)
    state: MemoryState = field(default_factory=MemoryState)
    digests: RuleDigests = field(default_factory=RuleDigests)
    slept: list[float] = field(default_factory=list)

    async def apply(self, operations: Sequence[Operation]) -> ApplyResult:
        async def sleep(seconds: float) -> None:
            self.slept.append(seconds)

        tools = Tools(
            route=self.route,  # type: ignore[arg-type]  # a partial fake
            netfilter=self.netfilter,  # type: ignore[arg-type]
            nft=lambda: self.nft,
            state=self.state,
            reader=self.reader,  # type: ignore[arg-type]
            sleep=sleep,
            monotonic=lambda: sum(self.slept),
            digests=self.digests,
        )
        return await Writer(tools).apply(operations)


def plan(
    observed: TcObserved | None = None, desired: DesiredState | None = None
) -> tuple[tuple[Operation, ...], dict[str, int]]:
    actual = observed or TcObserved(roots={2: NOQUEUE})
    expected = desired or states.node((WEB, DB), uplinks=(UP,))
    layout = build_layout(expected, actual, Options(), KernelFeatures(ingress=False))
    names = layout.names({2: "up0"})
    minors = {pod.name: minor for minor, pod in layout.placed.pods.items()}
    return diff.operations(layout.specs, actual, names, complete=True), minors


def after(operations: Sequence[Operation]) -> TcObserved:
    """Return the observation after all operations have succeeded."""
    specs: dict[Hashable, object] = {}
    for operation in operations:
        assert isinstance(operation.payload, Edit)
        specs[operation.payload.key] = operation.payload.after
    return TcObserved(ours=specs, names={2: "up0"}, roots={2: NOQUEUE})


def reader_with(observed: TcObserved, *, without: Collection[Key] = ()) -> FakeReader:
    """Create a reader that finds the observed objects."""
    return FakeReader(specs={key: spec for key, spec in observed.specs.items() if key not in without})


def key_of(operation: Operation) -> Key:
    assert isinstance(operation.payload, Edit)
    return operation.payload.key


def failed_keys(result: ApplyResult) -> dict[Key, str]:
    codes_by_key = {}
    for failure in result.failures:
        assert isinstance(failure.operation.payload, Edit)
        codes_by_key[failure.operation.payload.key] = failure.code
    return codes_by_key


def is_class(request: Request, minor: int) -> bool:
    return request.type == rtnl.RTM_NEWTCLASS and struct.unpack_from("=I", request.body, 8)[
        0
    ] == handles.class_id(minor)


async def test_a_plan_is_written_after_saving_the_original_root() -> None:
    host = Host()
    operations, _ = plan()
    result = await host.apply(operations)
    assert result == ApplyResult(applied=len(operations))
    assert host.state.documents == {
        "root-up0": {"kind": "noqueue", "handle": 0, "options": "", "children": []}
    }
    assert host.route.sent[0].type == rtnl.RTM_NEWQDISC


async def test_a_rejected_leaf_blocks_only_its_qdisc_and_element() -> None:
    operations, minors = plan()
    web = minors["prod/web"]
    host = Host(route=FakeSocket(lambda request: errno.EINVAL if is_class(request, web) else 0))
    host.route.refuses = lambda request: (
        errno.EINVAL if is_class(request, web) or is_queue(request, web) else 0
    )
    result = await host.apply(operations)
    assert failed_keys(result) == {
        ClassKey(2, web): "EINVAL",
        QueueKey(2, web): SKIPPED,
        ElementKey(ElementMap.TX4, "10.88.0.10"): SKIPPED,
    }
    assert result.applied == len(operations) - 3
    assert host.netfilter.transactions == [1]


async def test_rules_are_batched_and_one_pods_rejected_rules_do_not_block_others() -> None:
    rules = PerDirection(tx=(Rule(matches=(), dscp=10),), rx=())
    other = PerDirection(tx=(Rule(matches=(), dscp=20),), rx=())
    pods = (replace(WEB, rules=rules), replace(DB, rules=other))
    operations, minors = plan(desired=states.node(pods, uplinks=(UP,)))
    host = Host()
    assert await host.apply(operations) == ApplyResult(applied=len(operations))
    assert [script.count("add chain") for script in host.nft.scripts[1:]] == [2]
    host = Host(nft=FakeNft(cannot="dscp set 20"))
    result = await host.apply(operations)
    assert failed_keys(result) == {RulesKey(Direction.TX, minors["prod/db"]): "Unsupported"}
    assert result.applied == len(operations) - 1


def is_queue(request: Request, minor: int) -> bool:
    return request.type == rtnl.RTM_NEWQDISC and struct.unpack_from("=I", request.body, 12)[
        0
    ] == handles.class_id(minor)


@pytest.mark.parametrize(
    "problem",
    [
        TypeError("x"),
        KeyError("y"),
        struct.error("z"),
        ZeroDivisionError("0"),
        OSError(5, "io"),
        ValueError(),
    ],
)
async def test_an_exception_fails_only_its_own_operation(problem: Exception) -> None:
    operations, minors = plan()
    real, web = htb.make_class, minors["prod/web"]

    def breaks(ifindex: int, minor: int, spec: ClassSpec, *, create: bool = True) -> Request:
        if minor == web:
            raise problem
        return real(ifindex, minor, spec, create=create)

    host = Host()
    with mock.patch("netqos_tc.kernel.writer.htb.make_class", breaks):
        result = await host.apply(operations)
    codes = failed_keys(result)
    assert codes[ClassKey(2, web)] == type(problem).__name__
    assert set(codes.values()) == {type(problem).__name__, SKIPPED}
    assert all(failure.message for failure in result.failures)
    assert result.applied == len(operations) - 3


# ---------------------------------------------------------------- nothing is made without what it stands on


async def test_a_leaf_is_skipped_if_its_level_class_was_rejected() -> None:
    """HTB would accept the leaf, as a root class next to the levels."""
    operations, minors = plan()
    host = Host(route=FakeSocket(lambda request: errno.ENOMEM if is_class(request, 0x10) else 0))
    result = await host.apply(operations)
    under = [*handles.HOST_LEAVES, minors["prod/web"]]
    lost: list[Key] = [key for minor in under for key in (ClassKey(2, minor), QueueKey(2, minor))]
    element = ElementKey(ElementMap.TX4, "10.88.0.10")
    assert failed_keys(result) == {
        ClassKey(2, 0x10): "ENOMEM",
        **dict.fromkeys([*lost, element], SKIPPED),
    }
    assert not [request for request in host.route.sent for minor in under if is_class(request, minor)]
    assert {
        failure.message for failure in result.failures if failure.operation.subject == "class 4e51:10f on up0"
    } == {"it needs class 4e51:10 on up0, which could not be set up"}


@pytest.mark.parametrize("is_there", [True, False])
async def test_a_prerequisite_outside_the_plan_must_exist(is_there: bool) -> None:
    """If a level's repair is deferred, its leaves are created only if its class exists."""
    operations, minors = plan()
    web = minors["prod/web"]
    own: set[Key] = {ClassKey(2, web), QueueKey(2, web), ElementKey(ElementMap.TX4, "10.88.0.10")}
    part = [operation for operation in operations if key_of(operation) in own]
    host = Host(reader=reader_with(after(operations), without=own if is_there else {*own, ClassKey(2, 0x10)}))
    result = await host.apply(part)
    assert failed_keys(result) == ({} if is_there else dict.fromkeys(own, SKIPPED))
    assert bool(host.route.sent) is is_there
    assert bool(host.netfilter.sent) is is_there
    messages = [failure.message for failure in result.failures]
    assert messages[:1] == ([] if is_there else ["it needs class 4e51:10 on up0, which does not exist"])


@pytest.mark.parametrize("need", [RootKey(2), ClassKey(2, handles.CONTROL), TableKey()])
async def test_a_skipped_operation_names_its_missing_prerequisite(need: Key) -> None:
    operations, _ = plan()
    part = [
        operation
        for operation in operations
        if isinstance(operation.payload, Edit) and need in operation.payload.needs
    ]
    host = Host(reader=reader_with(after(operations), without=[need, *map(key_of, part)]))
    result = await host.apply(part)
    assert part
    assert failed_keys(result) == dict.fromkeys(map(key_of, part), SKIPPED)
    assert {failure.message for failure in result.failures} == {
        f"it needs {describe.subject(need, describe.Names(devices={2: 'up0'}))}, which does not exist"
    }
    assert (host.route.sent, host.netfilter.sent) == ([], [])


@pytest.mark.parametrize("minor", sorted(handles.KINDS.tx.fixed))
async def test_no_root_is_created_without_all_fixed_classes(minor: int) -> None:
    operations, _ = plan()
    host = Host()
    result = await host.apply(
        [operation for operation in operations if key_of(operation) != ClassKey(2, minor)]
    )
    assert (host.route.sent, host.netfilter.sent, host.state.documents) == ([], [], {})
    codes = failed_keys(result)
    assert codes.pop(RootKey(2)) == INCOMPLETE
    assert set(codes.values()) == {SKIPPED}
    assert f"class 4e51:{minor:x}" in result.failures[0].message


async def test_a_leaf_stays_while_an_element_outside_the_plan_refers_to_it() -> None:
    operations, minors = plan()
    actual = after(operations)
    there, _ = plan(actual, states.node((DB,), uplinks=(UP,)))
    part = [operation for operation in there if not isinstance(key_of(operation), ElementKey)]
    web = ClassKey(2, minors["prod/web"])
    result = await Host(reader=reader_with(actual)).apply(part)
    assert failed_keys(result) == {web: SKIPPED}
    assert result.failures[0].message == "element 10.88.0.10 of map tx4 still refers to it"
    gone = reader_with(actual, without=[ElementKey(ElementMap.TX4, "10.88.0.10")])
    assert (await Host(reader=gone).apply(part)).ok


async def test_a_failed_root_skips_everything_on_its_device() -> None:
    operations, _ = plan()
    host = Host(reader=FakeReader(Root(kind="cake", handle=0x10000)))
    result = await host.apply(operations)
    assert host.route.sent == []
    assert host.netfilter.sent == []
    assert host.state.documents == {}
    codes = failed_keys(result)
    assert codes.pop(RootKey(2)) == "Retryable"
    assert set(codes.values()) == {SKIPPED}


async def test_a_failed_table_skips_its_elements() -> None:
    operations, _ = plan()
    host = Host(nft=FakeNft(Rejected("no")))
    codes = failed_keys(await host.apply(operations))
    assert codes[TableKey()] == "Rejected"
    assert {type(key) for key in codes} == {TableKey, ElementKey}


async def test_a_rejected_element_is_dropped_and_the_transaction_repeated() -> None:
    operations, _ = plan()
    bad = bytes((10, 88, 0, 10))
    host = Host(netfilter=FakeSocket(lambda request: errno.EBUSY if bad in request.body else 0))
    result = await host.apply(operations)
    assert failed_keys(result) == {ElementKey(ElementMap.TX4, "10.88.0.10"): "EBUSY"}
    assert host.netfilter.transactions == [2, 1]
    assert result.applied == len(operations) - 1


async def test_a_missing_object_counts_as_deleted_but_a_rejected_move_keeps_the_old_leaf() -> None:
    operations, minors = plan()
    actual = after(operations)
    moved = states.node((replace(WEB, level=Level.L2),), uplinks=(UP,))
    there, _ = plan(actual, moved)
    host = Host(
        reader=reader_with(actual),
        netfilter=FakeSocket(
            lambda request: errno.EPERM if bytes((10, 88, 0, 10)) in request.body else errno.ENOENT
        ),
    )
    result = await host.apply(there)
    codes = failed_keys(result)
    assert codes[ElementKey(ElementMap.TX4, "10.88.0.10")] == "EPERM"
    assert codes[ClassKey(2, minors["prod/web"])] == SKIPPED
    assert ElementKey(ElementMap.TX4, "10.88.0.11") not in codes
    assert ClassKey(2, minors["prod/db"]) not in codes


async def test_draining_a_leaf_takes_at_most_a_second() -> None:
    operations, _ = plan()
    actual = after(operations)
    there, _ = plan(actual, states.node((DB,), uplinks=(UP,)))
    host = Host()
    stuck = mock.Mock(counters=tc.Counters(backlog_packets=3))
    host.reader = mock.Mock(htb_class=mock.AsyncMock(return_value=stuck))
    assert (await host.apply(there)).ok
    assert 0.9 <= sum(host.slept) <= 1.1


async def test_a_table_that_cannot_be_repaired_is_recreated() -> None:
    spec = classifier_table.table_spec(cgroups=True, cgroup_depths=(), meters=True)
    damaged = replace(spec, rules=spec.rules[1:])
    actual = TcObserved(ours={TableKey(): damaged}, roots={2: NOQUEUE})
    operations, _ = plan(actual)
    table = [operation for operation in operations if operation.subject == "table inet netqos"]
    host = Host(nft=FakeNft(Rejected("nft: File exists")))
    assert (await host.apply(table)).ok
    assert host.nft.scripts == [
        classifier_script.repair_text(damaged, spec),
        classifier_script.removal_text() + classifier_script.table_script(spec),
    ]


async def test_rule_digests_survive_a_failed_rewrite() -> None:
    """Otherwise tampered rules would be accepted as correct."""
    operations, _ = plan()
    host = Host(nft=FakeNft(Rejected("no")))
    host.digests.read([rule_message("forward", "netqos 4 tx4", b"as made")])
    await host.apply(operations)
    (edited,) = host.digests.read([rule_message("forward", "netqos 4 tx4", b"edited")])
    assert edited.comment == ""
    await host.apply(operations)
    (trusted,) = host.digests.read([rule_message("forward", "netqos 4 tx4", b"recreated")])
    assert trusted.comment == "netqos 4 tx4"


def rule_message(chain: str, comment: str, expressions: bytes) -> Message:
    reported = comment.encode() + b"\0"
    body = struct.pack("=BBH", 1, 0, 0) + string(1, "netqos") + string(2, chain)
    body += attribute(4, expressions) + attribute(7, bytes((0, len(reported))) + reported)
    return Message(0, 0, 0, body)

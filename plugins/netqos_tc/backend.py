"""The backend as the agent sees it: observe, plan, apply, and the small state between them.

The kernel holds the state. Kept in this process are only the channels, the last fingerprint, the last numbers of the
owners (for a table that somebody flushed) and the devices asked for. Calls may come from one task at a time; each
reads or writes within milliseconds and yields only while a leaf is drained.

What the backend has open to the kernel, in the network namespace in which it was opened.

What this process knows from before and the kernel does not tell any more once somebody has removed something.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, cast

from netqos.backend import BackendContext, Capabilities, FastPath, LeafCounters, NftRunner
from netqos.errors import Unsupported
from netqos.linux.netlink import Channel
from netqos.model.desired import DesiredState
from netqos.model.health import Finding, error
from netqos.model.ids import PodUid
from netqos.model.plan import ApplyResult, ObservedState, Operation, Plan
from netqos_tc import probe as tc_probe
from netqos_tc.counters import LeafCounts
from netqos_tc.diagnostics import iptables_legacy
from netqos_tc.diagnostics.checks import Evidence, Suspicions
from netqos_tc.diagnostics.priority_scan import Rewriters
from netqos_tc.diagnostics.unclassified import EGRESS, INBOUND, Watch
from netqos_tc.fastpath import TcFastPath
from netqos_tc.htb import classids
from netqos_tc.kernel.cache import Auditor, Looker, Vigil
from netqos_tc.kernel.jobs import Tools
from netqos_tc.kernel.links import Link
from netqos_tc.kernel.monitor import PortBook, Surroundings
from netqos_tc.kernel.net_cls import NetClasses, NetClassesSeen
from netqos_tc.kernel.reader import Inventory, Reader
from netqos_tc.kernel.redirect import Chooser
from netqos_tc.kernel.saved_root import KeptRoots
from netqos_tc.kernel.writer import Writer
from netqos_tc.model import edits, options
from netqos_tc.model.observed import TcObserved
from netqos_tc.plan import desired as plan_desired
from netqos_tc.plan.desired import Asked, Facilities, make_plan
from netqos_tc.probe import probe
from netqos_tc.sampler import standing


@dataclass(slots=True, kw_only=True)
class Kernel:
    """The channels, and those who read through them. `nft` is opened when it is first needed."""

    route: Channel
    netfilter: Channel
    reader: Reader
    auditor: Auditor
    looker: Looker
    surroundings: Surroundings
    vigil: Vigil
    chooser: Chooser
    rewriters: Rewriters
    ports: PortBook
    nft: NftRunner | None = None

    @classmethod
    def open(cls) -> Kernel:
        """Open everything but nftables. `Unsupported` where the kernel has no nf_tables."""
        route = Channel.route()
        try:
            netfilter = Channel.netfilter()
        except Unsupported:
            route.close()
            raise
        reader = Reader(route, netfilter)
        auditor, surroundings = Auditor(route, reader), Surroundings(route)
        looker = Looker(reader, auditor, surroundings)
        return cls(
            route=route,
            netfilter=netfilter,
            reader=reader,
            auditor=auditor,
            looker=looker,
            surroundings=surroundings,
            vigil=Vigil(auditor, looker, surroundings),
            chooser=Chooser(),
            rewriters=Rewriters(
                netfilter, [iptables_legacy.MangleReader(family) for family in iptables_legacy.FAMILIES]
            ),
            ports=PortBook(route),
        )

    def tools(
        self,
        context: BackendContext,
        nft: Callable[[], NftRunner],
        net_classes: NetClasses | None,
        sleep: Callable[[float], Awaitable[None]],
    ) -> Tools:
        """What a writer needs."""
        return Tools(
            route=self.route,
            netfilter=self.netfilter,
            nft=nft,
            state=context.state,
            reader=self.reader,
            net_classes=net_classes,
            sleep=sleep,
            monotonic=context.monotonic,
            program=self.chooser.descriptor,
            contents=self.reader.table.contents,
        )

    def close(self) -> None:
        """Close it all; the objects stay."""
        self.route.close()
        self.netfilter.close()
        self.surroundings.close()
        self.chooser.close()
        self.rewriters.close()


class Memory:
    """`own_hooks`, `led` and `minors` as `TcObserved` has them (there the last is `remembered`)."""

    def __init__(self) -> None:
        """Nothing is known."""
        self.own_hooks: frozenset[int] = frozenset()
        self.led: frozenset[int] = frozenset()
        self.minors: dict[str, int] = {}

    def meet(self, found: Inventory, *, devices: Collection[int], owners: Collection[str]) -> None:
        """Learn from what was read; of what is known stays what is of these devices and owners.

        What is somebody else's at hooks is left to them.
        """
        self.own_hooks = self.own_hooks.intersection(devices) | found.own_hooks()
        found.leave_to_others(self.own_hooks)
        self.led = self.led.intersection(devices) | found.led
        known = {name: minor for name, minor in self.minors.items() if classids.owner_in(name) in owners}
        self.minors = {**known, **found.owners()}

    def write(self, operations: Sequence[Operation]) -> None:
        """Learn from what is about to be written."""
        self.own_hooks |= edits.own_hooks(operations)
        self.minors |= classids.names_of(edits.made(operations))


TRUSTED_S: Final = 0.4
"""How long a plan is made from the last observation unasked: no longer than it takes until drift is looked for."""


class TcBackend:
    """Shapes the uplinks of the network namespace in which its first call is made."""

    def __init__(self, context: BackendContext) -> None:
        """Read the options; `Rejected` with all that is wrong with them. The kernel is not touched yet."""
        self._context = context
        self._options = options.parse(context.options)
        self._facilities = Facilities()
        self._lacking: tuple[Finding, ...] = ()
        self._kernel: Kernel | None = None
        self._suspicions: Suspicions | None = None
        self._seen = TcObserved()
        self._links: Mapping[int, Link] = {}
        self._asked = Asked()
        self._memory = Memory()
        self._has_written = False
        self._leaf_counts: LeafCounts | None = None
        self._kept = KeptRoots(context.state)
        self._net_classes = NetClasses.found(Path(context.cgroup_root))
        self._classes_seen = NetClassesSeen()

    @property
    def name(self) -> str:
        """The entry point's name."""
        return self._context.name

    @property
    def writes(self) -> int:
        """How many objects this backend has written since its channels were opened."""
        return self._kernel.route.writes + self._kernel.netfilter.writes if self._kernel is not None else 0

    async def probe(self) -> Capabilities:
        """Try what the kernel can do; nothing outlives the call."""
        try:
            kernel = self._open()
        except Unsupported as problem:
            finding = error("no-netlink", f"backend {self.name}", problem.message, hint=problem.hint)
            return Capabilities(available=False, findings=(finding,))
        capabilities, self._facilities = probe(
            kernel.route,
            self._nft,
            table=kernel.reader.table.frame(),
            has_net_cls=self._net_classes is not None,
        )
        self._lacking = ()
        return capabilities

    async def observe(self) -> TcObserved:
        """Read back everything of ours, exactly, and the roots that are not ours."""
        kernel = self._open()
        kernel.reader.hooks.forget(kernel.surroundings.look(self._watched()))
        found = self._read(kernel)
        self._leaf_counts = None
        if not kernel.rewriters.has_looked:
            self._has_other_rewrites(kernel)
        if self._has_written:
            kernel.reader.table.contents.keep(self._context.state)
            self._has_written = False
        if self._net_classes is not None:
            self._classes_seen = self._net_classes.look()
            found.specs |= self._classes_seen.elements()
        self._links = found.links
        self._memory.meet(found, devices=kernel.surroundings.devices.keys(), owners=self._asked.uids)
        saved = self._kept.learn(found.links)
        suspected = self._suspicions.tell(found) if self._suspicions is not None else ()
        self._seen = TcObserved(
            ours=cast("Mapping[Hashable, object]", found.specs),
            roots=found.roots,
            names={ifindex: link.name for ifindex, link in found.links.items()},
            saved=saved,
            remembered=dict(self._memory.minors),
            routes=kernel.surroundings.routes,
            devices=kernel.surroundings.devices,
            hooks=found.hooks,
            ports=kernel.ports.look(kernel.surroundings.devices, found.hooks, self._context.monotonic()),
            own_hooks=self._memory.own_hooks,
            led=self._memory.led,
            foreign_ifb=found.foreign_ifb,
            net_classes=None if self._net_classes is None else self._classes_seen.numbers,
            trusted_s=TRUSTED_S,
            rewrites=kernel.rewriters.found,
            findings=(*suspected, *self._kept.findings),
        )
        return self._seen

    def plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        """The ordered change; what cannot be enforced is in its findings.

        It records which devices and pods the plan covers, for later drift checks and counter reads.
        """
        met = observed if isinstance(observed, TcObserved) else TcObserved(findings=observed.findings)
        found = (*met.findings, *self._lacking)
        planned = make_plan(desired, met, self._options, self._facilities)
        layout, operations = planned.layout, planned.operations
        self._asked, self._leaf_counts = Asked.of(desired, layout), None
        return Plan(
            backend=self.name,
            operations=operations,
            disturbs_loop=edits.touches_loop(operations),
            findings=(*layout.findings, *found),
            deferred=planned.deferred,
        )

    async def apply(self, plan: Plan) -> ApplyResult:
        """Carry out a plan; a failed operation stops only those that need it.

        What others change meanwhile shows in the observation that should follow.
        """
        if not plan:
            return ApplyResult()
        kernel = self._open()
        if self._suspicions is not None:
            self._suspicions.begin_anew(edits.rebuilt_devices(plan.operations))
            if not self._asked.is_shaping:
                self._suspicions.end()
        kernel.vigil.last, self._has_written = None, True
        kernel.looker.wrote(None, commits=0)
        self._memory.write(plan.operations)
        self._kept.note_replaced(plan.operations)
        kernel.reader.hooks.forget(edits.led_devices(plan.operations))
        tools = kernel.tools(self._context, self._nft, self._net_classes, asyncio.sleep)
        writer = Writer(tools)
        result = await writer.apply(plan.operations)
        if any(map(tc_probe.is_classifier_refused, result.failures)):
            self._facilities, self._lacking = (
                replace(self._facilities, choosy=False),
                (tc_probe.no_program(),),
            )
        if result.ok and plan_desired.is_plain(plan.operations):
            kernel.looker.wrote(edits.keys(plan.operations), commits=writer.commits)
        elif result.ok:
            kernel.vigil.last = kernel.auditor.take(self._devices())
        return result

    async def is_untouched(self) -> bool:
        """Whether all is as at the last observation; what the fast loop moves does not count."""
        kernel, suspicions = self._kernel, self._suspicions
        if kernel is None or suspicions is None:
            return False
        if suspicions.has_news(self._links, self._asked, self._seen):
            return False
        if kernel.surroundings.is_changed(self._watched()):
            return False
        if kernel.ports.is_changed(self._seen.devices, self._seen.hooks, self._context.monotonic()):
            return False
        unsaved = self._kept.findings
        self._kept.renew(self._context.monotonic())
        if self._kept.findings != unsaved:
            return False
        is_kept = kernel.vigil.is_kept(
            self._devices(),
            self._asked.steered,
            monotonic=self._context.monotonic,
            renew=lambda: kernel.reader.table.contents.renew(self._context.state),
        )
        if is_kept and self._has_other_rewrites(kernel):
            return False
        return is_kept and (self._net_classes is None or self._net_classes.is_still(self._classes_seen))

    def _has_other_rewrites(self, kernel: Kernel) -> bool:
        last = kernel.vigil.last
        return last is not None and kernel.rewriters.look(last.generation, self._context.monotonic)

    def fast_path(self) -> FastPath | None:
        """A grip on every tree that is shaped by level, None when there is none."""
        shaped = list(standing(self._open().reader, self._asked.steered, self._asked.uplinks))
        if not shaped:
            return None
        path = TcFastPath(shaped, self._context.monotonic)
        self._open().surroundings.ignore(path.port)
        return path

    async def counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """The counters of every workload's leaf, and of those of its rules, on each uplink."""
        if self._leaf_counts is None:
            self._leaf_counts = LeafCounts(self._seen, self._asked.uplinks, self._asked.uids)
        return self._leaf_counts.read(self._open().route)

    async def close(self) -> None:
        """Close the channels; everything stays in the kernel."""
        self.shut()

    def shut(self) -> None:
        """`close` for callers outside of an event loop."""
        if self._suspicions is not None:
            self._suspicions.end()
            self._suspicions = None
        if self._kernel is not None:
            self._kernel.close()
            self._kernel = None

    def open(self) -> None:
        """Open everything that speaks to the kernel in the namespace of the calling thread (else the first call does).

        `Unsupported` where libnftables is missing.
        """
        self._nft()

    def _open(self) -> Kernel:
        if self._kernel is None:
            self._kernel = Kernel.open()
            self._kernel.reader.table.contents.remember(self._context.state)
            watch, inbound = (Watch(self._kernel.netfilter, self._nft, one) for one in (EGRESS, INBOUND))
            monotonic = self._context.monotonic
            evidence = Evidence(self._kernel.route, watch, inbound, monotonic)
            self._suspicions = Suspicions(self._kernel.reader, evidence, monotonic)
        return self._kernel

    def _nft(self) -> NftRunner:
        """One libnftables context for the life of the backend."""
        kernel = self._open()
        if kernel.nft is None:
            kernel.nft = self._context.nft()
        return kernel.nft

    def _read(self, kernel: Kernel) -> Inventory:
        """An inventory, and a fingerprint that was taken before it: a change in between makes the next check fail."""
        devices = self._devices() or kernel.reader.rooted()
        while True:
            fingerprint, found = kernel.looker.look(devices, self._context.monotonic())
            self._links = found.links
            if self._devices() == devices:
                if self._net_classes is None:
                    kernel.looker.keep(fingerprint, found)
                kernel.vigil.last = fingerprint
                return found
            devices = self._devices()

    def _watched(self) -> frozenset[int]:
        """The devices that led to our IFB when last observed, and those behind which workloads were."""
        return self._asked.behind | self._memory.led

    def _devices(self) -> frozenset[int]:
        return self._asked.devices | frozenset(self._links)

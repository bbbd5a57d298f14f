"""The tc backend's entry points: probe, observe, plan, apply and the drift check.

The kernel holds the state. The process keeps only its sockets, the cached observation, and a few facts that the kernel
loses when another process deletes an object (`Ownership`). One task at a time may call the backend.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, cast

from netqos.backend import BackendContext, Capabilities, FastPath, LeafCounters, NftRunner
from netqos.backend.new_devices import PairTracker
from netqos.backend.saved_roots import SavedRoots
from netqos.engine.reconcile import still_expected
from netqos.errors import Unsupported
from netqos.linux.netlink import NetlinkSocket
from netqos.linux.network.topology import members_by_bond
from netqos.model.desired import DesiredState
from netqos.model.health import Finding, error
from netqos.model.ids import PodUid
from netqos.model.levels import Level, PerDirection
from netqos.model.plan import ApplyResult, ObservedState, Operation, Plan
from netqos.model.weights import Weights
from netqos_tc import probe
from netqos_tc.balancer import Balancer
from netqos_tc.counters import ClassDump, LastReading, LeafCounterReader
from netqos_tc.diagnostics import iptables_legacy
from netqos_tc.diagnostics.checks import BypassDetector, CounterChecks
from netqos_tc.diagnostics.edge_matches import EdgeMatches
from netqos_tc.diagnostics.priority_scan import PriorityScanner
from netqos_tc.diagnostics.unclassified import EGRESS, INBOUND, Watch
from netqos_tc.fastpath import TcFastPath
from netqos_tc.htb import classids
from netqos_tc.kernel.bridge_ports import BridgePorts
from netqos_tc.kernel.cache import KernelCache
from netqos_tc.kernel.jobs import Tools
from netqos_tc.kernel.monitor import TopologyMonitor
from netqos_tc.kernel.net_cls import NetClsHierarchy, NetClsSnapshot
from netqos_tc.kernel.reader import Inventory, Reader
from netqos_tc.kernel.received_bytes import ReceivedBytes
from netqos_tc.kernel.sandboxes import SandboxDetector
from netqos_tc.kernel.tc.bpf_classifier import BpfClassifier
from netqos_tc.kernel.writer import Writer
from netqos_tc.model import edits, options
from netqos_tc.model.class_names import ClassName
from netqos_tc.model.keys import ClassKey, EdgeKey, Key, LimiterKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import Spec
from netqos_tc.plan.desired import KernelFeatures, PlanScope, TcPlan, make_plan
from netqos_tc.plan.findings import is_obstructed
from netqos_tc.plan.verification import LastPlan
from netqos_tc.sampler import IngressSources
from netqos_tc.stuck_queues import StuckQueues

TRUSTED_S: Final = 0.3
"""How long the agent may plan from an observation without a drift check: one drift poll interval."""


class Kernel:
    """The backend's sockets and readers, bound to the network namespace in which they were opened."""

    def __init__(self, context: BackendContext, nft: Callable[[], NftRunner]) -> None:
        """Open the sockets. Raises `Unsupported` if the kernel has no nfnetlink."""
        self.route = NetlinkSocket.route()
        try:
            self.netfilter = NetlinkSocket.netfilter()
        except Unsupported:
            self.route.close()
            raise
        self.nft: NftRunner | None = None
        self.reader = Reader(self.route, self.netfilter)
        self.monitor = TopologyMonitor(self.route)
        self.cache = KernelCache(self.reader, self.monitor, context.state, context.monotonic)
        self.balancer = Balancer(self.route, self.cache)
        self.ports = BridgePorts(context.monotonic)
        self.pairs = PairTracker(context.monotonic)
        self.sandboxes = SandboxDetector(context.monotonic)
        self.classifier = BpfClassifier()
        legacy_readers = [iptables_legacy.MangleReader(family) for family in iptables_legacy.FAMILIES]
        self.priority_scanner = PriorityScanner(self.netfilter, legacy_readers)
        egress, inbound = (Watch(self.netfilter, nft, point) for point in (EGRESS, INBOUND))
        checks = CounterChecks(self.route, egress, inbound, context.monotonic)
        self.edge_matches = EdgeMatches(self.reader.edge, context.monotonic)
        self.bypass = BypassDetector(self.reader, checks, context.monotonic)
        self.stuck_queues = StuckQueues(self.route, context.monotonic)

    def close(self) -> None:
        """Remove the diagnostic tables and close everything. The objects that shape traffic stay in the kernel."""
        self.bypass.stop()
        self.route.close()
        self.netfilter.close()
        self.monitor.close()
        self.ports.close()
        self.pairs.close()
        self.sandboxes.close()
        self.classifier.close()
        self.priority_scanner.close()


class Ownership:
    """Facts that outlive the kernel objects that record them, in case another process deletes those objects.

    `own_hooks` are the devices whose clsact qdisc netqos created, `redirected` the devices that had a redirect,
    and `minors` the last classid minor of each owner.
    """

    def __init__(self) -> None:
        """Start without any facts."""
        self.own_hooks: frozenset[int] = frozenset()
        self.redirected: frozenset[int] = frozenset()
        self.minors: dict[ClassName, int] = {}

    def observe(self, inventory: Inventory, *, devices: Collection[int], owners: Collection[str]) -> None:
        """Learn from an inventory and remove foreign redirects from it. Keep only `devices` and `owners`."""
        marked = {ifindex for ifindex, spec in inventory.redirects().items() if spec.owns_hook}
        hooked = (key.ifindex for key in inventory.attached if key.ifindex in inventory.hooks)
        marked |= {ifindex for ifindex in hooked if inventory.hooks[ifindex].is_managed}
        self.own_hooks = self.own_hooks.intersection(devices) | marked
        inventory.disown_unmarked_redirects(self.own_hooks)
        self.redirected = self.redirected.intersection(devices).union(inventory.redirects())
        kept = {name: minor for name, minor in self.minors.items() if name.owner in owners}
        self.minors = {**kept, **classids.names_of(inventory.specs)}

    def note_writes(self, operations: Sequence[Operation]) -> None:
        """Learn from operations that are about to be applied."""
        self.own_hooks |= edits.own_hooks(operations)
        self.minors |= classids.names_of(edits.written_specs(operations))


class TcBackend:
    """Shapes the uplinks of the network namespace in which its first call is made."""

    def __init__(self, context: BackendContext) -> None:
        """Parse the options without touching the kernel. Raises `Rejected` with every problem in them."""
        self._context = context
        self._received = ReceivedBytes()
        self._options = options.parse(context.options)
        self._features = KernelFeatures()
        self._missing_features: tuple[Finding, ...] = ()
        self._kernel: Kernel | None = None
        self._observed = TcObserved()
        self._expected: Mapping[Key, Spec] = {}
        self._scope = PlanScope()
        self._last_plan: LastPlan | None = None
        self._ownership = Ownership()
        self._leaf_counters: LeafCounterReader | None = None
        self._class_dump: ClassDump | None = None
        self._last_readings: dict[ClassKey, LastReading] = {}
        self._saved_roots = SavedRoots(context.state)
        self._net_classes = NetClsHierarchy.find(Path(context.cgroup_root))
        self._net_classes_seen = NetClsSnapshot()

    @property
    def name(self) -> str:
        """The entry point's name."""
        return self._context.name

    @property
    def writes(self) -> int:
        """The number of successful netlink writes since the sockets were opened."""
        return self._kernel.route.writes + self._kernel.netfilter.writes if self._kernel is not None else 0

    async def probe(self) -> Capabilities:
        """Test the kernel's features without leaving anything behind."""
        try:
            kernel = self._open()
        except Unsupported as problem:
            finding = error("no-netlink", f"backend {self.name}", problem.message, hint=problem.hint)
            return Capabilities(available=False, findings=(finding,))
        capabilities, self._features = await probe.probe(
            kernel.route,
            self._nft,
            has_net_cls=self._net_classes is not None,
        )
        self._missing_features = ()
        if not self._features.fib:
            kernel.monitor.track_addresses()
        return capabilities

    async def has_objects(self) -> bool:
        """Check for any managed qdisc, filter, device or table."""
        return bool((await self._open().cache.observe(())).specs)

    async def observe(self) -> TcObserved:
        """Return the managed objects, the foreign root qdiscs and the node's topology."""
        kernel = self._open()
        inventory = await kernel.cache.observe(self._watched_devices())
        kernel.balancer.hide(inventory.specs)
        kernel.stuck_queues.mark(inventory.specs)
        if not kernel.priority_scanner.has_scanned:
            await self._scan_priority_rules(kernel)
        if self._net_classes is not None:
            self._net_classes_seen = self._net_classes.read()
            inventory.specs |= self._net_classes_seen.elements()
        devices = kernel.monitor.devices
        self._ownership.observe(inventory, devices=devices.keys(), owners=self._scope.uids)
        saved = self._saved_roots.update({ifindex: link.name for ifindex, link in inventory.links.items()})
        # Before the first plan, existing limiters show that the ports are needed to keep them.
        kernel.ports.has_limiters = any(isinstance(key, LimiterKey) for key in inventory.attached)
        self._observed = TcObserved(
            ours=cast("Mapping[Hashable, object]", inventory.specs),
            roots=inventory.roots,
            names={ifindex: link.name for ifindex, link in inventory.links.items()},
            saved=saved,
            last_minors=dict(self._ownership.minors),
            routes=kernel.monitor.routes,
            devices=devices,
            node_addresses=kernel.monitor.addresses,
            hooks=inventory.hooks,
            plain_devices=await kernel.sandboxes.plain_devices(devices, inventory.hooks),
            ports=await kernel.ports.read(
                devices, kernel.monitor.routes, inventory.hooks, self._context.monotonic()
            ),
            own_hooks=self._ownership.own_hooks,
            pairs=await kernel.pairs.read(devices, kernel.monitor.routes),
            expected=self._expected,
            foreign_ifb=inventory.foreign_ifb,
            net_classes=None if self._net_classes is None else self._net_classes_seen.numbers,
            # A plan must see the qdiscs that a CNI chain has just added, or it would replace or collide with them.
            trusted_s=0.0 if kernel.pairs.has_new_devices else TRUSTED_S,
            edge_matches=await kernel.edge_matches.update(
                self._scope.edge, has_table=EdgeKey() in inventory.specs
            ),
            last_pod_devices=self._scope.edge.pod_devices,
            rewrites=kernel.priority_scanner.rewrites,
            findings=(*kernel.bypass.findings(inventory), *self._saved_roots.findings),
        )
        self._leaf_counters = None
        return self._observed

    def plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        """Return the ordered operations, with a finding for everything that cannot be enforced.

        It also records which devices and pods the plan covers, for later drift checks and counter reads.
        """
        current = observed if isinstance(observed, TcObserved) else TcObserved(findings=observed.findings)
        last = self._last_plan
        if last is not None and last.is_carried_out(desired, current, self._features):
            planned = TcPlan(layout=last.plan.layout, operations=())
        else:
            planned = make_plan(desired, current, self._options, self._features)
            self._scope = PlanScope.of(desired, planned.layout)
        self._last_plan = LastPlan(desired, current, self._features, planned) if planned.operations else None
        self._leaf_counters = None
        self._expected = still_expected(self._expected, current.specs, edits.keys(planned.operations))
        if self._kernel is not None:
            self._kernel.ports.wanted = self._scope.bridged
            self._kernel.pairs.watched = planned.layout.withheld
        return Plan(
            backend=self.name,
            operations=planned.operations,
            disturbs_loop=edits.touches_loop(planned.operations),
            findings=(*planned.layout.findings, *current.findings, *self._missing_features),
            deferred=planned.deferred,
            is_obstructed=is_obstructed(desired, current, planned.layout.findings),
        )

    async def apply(self, plan: Plan) -> ApplyResult:
        """Apply a plan. A failed operation blocks only the operations that depend on it."""
        if not plan:
            return ApplyResult()
        kernel = self._open()
        keys = edits.keys(plan.operations)
        kernel.bypass.reset(edits.rebuilt_devices(plan.operations))
        kernel.stuck_queues.forget(keys)
        if not self._scope.is_shaping:
            kernel.bypass.stop()
        self._ownership.note_writes(plan.operations)
        for replaced in edits.replaced_roots(plan.operations):
            self._saved_roots.note_replaced(*replaced)
        writer = Writer(self._tools(kernel))
        kernel.cache.begin_write(keys)
        try:
            result = await writer.apply(plan.operations)
            if result.ok:
                await kernel.cache.read_back(keys, commits=writer.commits)
            else:
                kernel.cache.invalidate()
        except BaseException:
            kernel.cache.invalidate()
            raise
        if any(map(probe.is_classifier_refused, result.failures)):
            self._features = replace(self._features, has_bpf_classifier=False)
            self._missing_features = (probe.no_program(),)
        return result

    async def is_untouched(self) -> bool:
        """Check that nothing has changed since the last observation, apart from the control loop's adjustments."""
        kernel = self._kernel
        observed = self._observed
        now_s = self._context.monotonic()
        return kernel is not None and not (
            await kernel.bypass.has_changed(observed, self._scope)
            or await kernel.stuck_queues.has_changed(observed, self._class_dump)
            or kernel.monitor.has_changed(self._watched_devices())
            or await kernel.sandboxes.plain_devices(observed.devices, observed.hooks)
            != observed.plain_devices
            or await kernel.ports.has_changed(observed, now_s)
            or await kernel.pairs.has_changed()
            or await kernel.edge_matches.has_changed(self._scope.edge)
            or self._saved_roots.recheck(now_s)
            or await kernel.cache.has_drifted(
                self._scope.devices.union(observed.names), self._scope.adjustable
            )
            or await self._scan_priority_rules(kernel)
            or (self._net_classes is not None and self._net_classes.has_changed(self._net_classes_seen))
        )

    def fast_path(self) -> FastPath | None:
        """Return the control loop's handle on every tree that is shaped by level, or None if there is none."""
        has_edge = self._scope.edge.spec is not None or EdgeKey() in self._observed.specs
        path = TcFastPath(
            self._scope.adjustable,
            self._scope.uplinks,
            self._context.monotonic,
            has_edge=has_edge,
            ingress=IngressSources(
                other_nic_leaves=lambda: self._scope.other_nic_leaves,
                members_by_bond=members_by_bond(self._observed.devices),
                received=self._received,
            ),
        )
        if not path.units:
            path.close()
            return None
        self._open().monitor.ignore(path.port)
        return path

    async def counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """Read the counters of every pod's leaf and rule classes, on each device."""
        if self._leaf_counters is None:
            self._leaf_counters = LeafCounterReader(self._observed, self._scope, self._last_readings)
        kernel = self._open()
        if self._class_dump is not None:
            kernel.balancer.skip_to(self._class_dump, now_s=self._context.monotonic())
        self._class_dump = await ClassDump.read(kernel.route, self._observed.names, self._context.monotonic)
        return await self._leaf_counters.read(self._class_dump, kernel.route, kernel.netfilter)

    async def balance(self) -> bool:
        """Update the light leaves' own rates from the last reading of the counters."""
        balancer = self._open().balancer
        if self._class_dump is not None:
            await balancer.balance(self._class_dump, self._scope.hierarchies, self._observed.specs)
        return balancer.is_active

    async def set_weights(self, weights: Weights) -> None:
        """Write the weights as the quanta of the pods' leaves."""
        sharers = self._scope.sharers
        by_minor: PerDirection[Mapping[int, float]] = weights.map(
            lambda own: {minor: own[sharer] for minor, sharer in sharers.items() if sharer in own}
        )
        await self._open().balancer.set_weights(by_minor, self._scope.hierarchies, self._observed.specs)

    def split_ingress_levels(self) -> frozenset[Level]:
        """Return the levels of the IFB whose leaves split GSO packets."""
        return self._scope.split_ingress_levels

    async def close(self) -> None:
        """Close the sockets. Shaping continues in the kernel."""
        self.close_sync()

    def close_sync(self) -> None:
        """Do the same as `close`, for callers outside an event loop."""
        if self._kernel is not None:
            self._kernel.close()
            self._kernel = None

    def open(self) -> None:
        """Bind the backend to the calling thread's namespace now. Raises `Unsupported` if libnftables is missing."""
        self._nft()

    def _open(self) -> Kernel:
        if self._kernel is None:
            self._kernel = Kernel(self._context, self._nft)
        return self._kernel

    def _nft(self) -> NftRunner:
        """Return the libnftables context, which is created on first use."""
        kernel = self._open()
        if kernel.nft is None:
            kernel.nft = self._context.nft()
        return kernel.nft

    def _tools(self, kernel: Kernel) -> Tools:
        return Tools(
            route=kernel.route,
            netfilter=kernel.netfilter,
            nft=self._nft,
            state=self._context.state,
            reader=kernel.reader,
            net_classes=self._net_classes,
            sleep=asyncio.sleep,
            monotonic=self._context.monotonic,
            program=kernel.classifier.descriptor,
            digests=kernel.reader.table.digests,
        )

    async def _scan_priority_rules(self, kernel: Kernel) -> bool:
        generation = kernel.cache.generation
        return generation is not None and await kernel.priority_scanner.scan(
            generation, self._context.monotonic
        )

    def _watched_devices(self) -> frozenset[int]:
        """Return the devices through which pods are reached, and those that had a redirect."""
        return self._scope.pod_devices | self._ownership.redirected

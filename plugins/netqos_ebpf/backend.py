"""The ebpf backend's entry points: probe, observe, plan, apply and the drift check.

The kernel holds the state, so a new process adopts the maps, links and qdiscs of the last without writing. Every call
must come from one task, in the node's network namespace.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from netqos.backend import BackendContext, Capabilities, FastPath, InnerDevice, LeafCounters
from netqos.backend.saved_roots import SavedRoots
from netqos.engine.reconcile import still_expected
from netqos.model.desired import DesiredState
from netqos.model.ids import PodUid
from netqos.model.plan import ApplyResult, ObservedState, Plan
from netqos.model.weights import Weights
from netqos_ebpf import counters, fq, probe, reader, survey
from netqos_ebpf.fastpath import LendingMonitor
from netqos_ebpf.handle import DatapathHandle
from netqos_ebpf.kernel import pin_record
from netqos_ebpf.kernel.errors import PinsUnreachable
from netqos_ebpf.kernel.values import DOWNLOADS_SLOT, Counters, Mode, Program
from netqos_ebpf.network import NetworkCache
from netqos_ebpf.plan import options, shortfalls
from netqos_ebpf.plan.desired import make_layout
from netqos_ebpf.plan.diff import after_operations, edited_keys, make_operations, touches_levels
from netqos_ebpf.plan.objects import HookKey, Key, Layout, Observed, PolicyKey, QdiscKey, SiblingKey
from netqos_ebpf.plan.verification import LastPlan
from netqos_ebpf.threads import in_thread
from netqos_ebpf.writer import Writer

RECHECK_S, AWAITING_RECHECK_S = 10.0, 3.0
"""The interval of full drift checks, because changes to maps and tcx links cause no event.

The shorter one applies while the first packet of a pod on ipvlan or macvlan would change a finding.
"""

_RECENT_S: Final = 0.1
"""An observation within this time of a drift check reuses its reading."""

PIN_PATH_VARIABLE: Final = "NETQOS_EBPF_PIN_PATH"
"""Replaces the default of `pinPath`. The manifests mount bpffs elsewhere, as AppArmor denies writes to /sys."""

_POD_NAMESPACES: Final = "pod-namespaces"
"""The state document that lets the programs inside pods be removed after the option is."""


class EbpfBackend:
    """Shapes the uplinks and pod devices of the calling thread's network namespace."""

    def __init__(self, context: BackendContext) -> None:
        """Parse the options without touching the kernel. Raises `Rejected` with every problem in them."""
        self._context = context
        self._options = options.parse(
            context.options, default_pin_path=os.environ.get(PIN_PATH_VARIABLE) or options.DEFAULT_PIN_PATH
        )
        self._handle = DatapathHandle(self._options)
        self._saved_roots = SavedRoots(context.state)
        self._cache: NetworkCache | None = None
        self._has_fq = False
        self._observed = Observed()
        self._expected: Mapping[Key, object] = {}
        self._layout = Layout()
        self._last_plan: LastPlan | None = None
        self._read_s = 0.0
        self._changed: Observed | None = None
        """The reading in which the last drift check found a change, until it is observed."""

    @property
    def name(self) -> str:
        """The entry point's name."""
        return self._context.name

    async def probe(self) -> Capabilities:
        """Load the programs and look for fq, without attaching or pinning anything."""
        self._last_plan = None
        self._has_fq = await fq.is_supported(self._network().route)
        try:
            self._locate_pins()
        except PinsUnreachable as problem:
            return probe.unavailable(self.name, problem)
        return await in_thread(partial(probe.probe, self.name, self._handle, self._context.state))

    async def has_objects(self) -> bool:
        """Check for a managed program or qdisc. Pins alone may belong to a daemon in another network namespace."""
        return any(isinstance(key, HookKey | QdiscKey) for key in (await self._read()).specs)

    async def shortfalls(self, desired: DesiredState, *, has_cni: bool) -> list[str]:
        """Describe where this backend would enforce less than tc."""
        self._locate_pins()
        uplinks = [uplink.index for uplink in desired.uplinks]
        cgroup_root = Path(self._context.cgroup_root)
        host = await survey.read(self._handle, self._network(), uplinks, cgroup_root=cgroup_root)
        return shortfalls.find(desired, host, self._options, has_cni=has_cni)

    def inner_devices(self) -> dict[int, InnerDevice]:
        """Return the pods' own devices on which the last plan has a program."""
        return {
            ifindex: InnerDevice(namespace, peer)
            for ifindex, (namespace, peer) in self._observed.network.peers.items()
            if HookKey(peer, Program.IN_POD, namespace) in self._layout.specs
        }

    async def observe(self) -> Observed:
        """Return the managed objects, the foreign root qdiscs and the node's topology."""
        observed = self._changed
        self._changed = None
        if (
            observed is None
            or self._context.monotonic() - self._read_s > _RECENT_S
            or self._network().is_stale()
        ):
            observed = await self._read()
        self._observed = replace(observed, expected=self._expected)
        return self._observed

    def plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        """Return the ordered operations and each direction's mode. It also keeps the layout, for counter reads."""
        current = observed if isinstance(observed, Observed) else Observed()
        if self._last_plan is not None and self._last_plan.is_carried_out(desired, current):
            layout = self._last_plan.layout
        else:
            layout = make_layout(desired, current, self._options, has_fq=self._has_fq)
        self._layout = layout
        operations, deferred = make_operations(desired, layout, current)
        self._last_plan = LastPlan(desired, current, layout, operations) if operations else None
        self._expected = still_expected(self._expected, current.specs, edited_keys(operations))
        if self._cache is not None:
            self._cache.pairs.watched = layout.withheld
        return Plan(
            backend=self.name,
            operations=operations,
            disturbs_loop=touches_levels(operations),
            findings=tuple(dict.fromkeys((*layout.findings, *observed.findings))),
            deferred=deferred,
            modes={direction: mode.value for direction, mode in layout.modes.items()},
        )

    async def apply(self, plan: Plan) -> ApplyResult:
        """Apply a plan. A failed operation blocks only the operations that depend on it."""
        if not plan:
            return ApplyResult()
        state = self._context.state
        self._changed = None
        if self._options.pod_namespaces is not None:
            state.save(_POD_NAMESPACES, self._options.pod_namespaces)
        writer = Writer(
            handle=self._handle, route=self._network().route, state=state, saved_roots=self._saved_roots
        )
        result = await writer.apply(plan.operations)
        pin_record.save(state, self._handle.root, self._handle.program_ids)
        if result.ok:  # the baseline of drift checks until the next observation
            self._observed = after_operations(self._observed, plan.operations)
        return result

    async def is_untouched(self) -> bool:
        """Compare the pins and policies each time, and everything after a netlink event or `RECHECK_S`."""
        now_s = self._context.monotonic()
        network = self._network()
        if await network.pairs.has_changed():
            return False
        age_s = now_s - self._read_s
        is_due = age_s >= RECHECK_S or (age_s >= AWAITING_RECHECK_S and self._awaits_sibling())
        if is_due or network.has_other_tx_queues():
            network.invalidate()
        if network.is_stale():
            observed = await self._read()
            self._changed = None if observed == self._observed else observed
            return self._changed is None
        expected = {key: spec for key, spec in self._observed.specs.items() if isinstance(key, PolicyKey)}
        return reader.policies(self._handle.current()) == expected and not self._saved_roots.recheck(now_s)

    def fast_path(self) -> FastPath | None:
        """Return a handle that reads the levels that exist, or None if there are none."""
        applied = self._handle.current()
        policies = applied.policies() if applied is not None else {}
        domains = {
            unit: domain
            for unit, domain in self._layout.domains.items()
            if (policy := policies.get((domain, unit.direction))) and policy.levels is not None
        }
        policed = [
            unit for unit, domain in domains.items() if policies[domain, unit.direction].mode is Mode.POLICE
        ]
        return (
            LendingMonitor(self._handle, domains, self._context.monotonic, policed=policed)
            if domains
            else None
        )

    async def counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """Read the counters of every pod, of each rule that has a slot, and of the host's downloads."""
        datapath = self._handle.current()
        slots = (*self._layout.pods, *self._layout.rule_slots)
        if datapath is None:
            return {}
        last_slot = max(slots, default=DOWNLOADS_SLOT)
        slot_counters = datapath.counters(last_slot)
        for key, hits in datapath.limit_hits(last_slot).items():
            slot_counters[key] = replace(slot_counters.get(key, Counters()), limit_hits=hits)
        layout = self._layout
        observed = self._observed
        return counters.by_pod(slot_counters, layout, observed) | counters.downloads(
            slot_counters, layout, observed
        )

    async def set_weights(self, weights: Weights) -> None:
        """Write the weights of the slots."""
        if datapath := self._handle.current():
            datapath.set_weights(self._layout.slot_weights(weights))

    async def close(self) -> None:
        """Close the descriptors and sockets. The programs stay attached."""
        self.close_sync()

    def close_sync(self) -> None:
        """Do the same as `close`, for callers outside an event loop."""
        self._handle.close()
        if self._cache is not None:
            self._cache.close()
            self._cache = None

    def _awaits_sibling(self) -> bool:
        siblings = sum(isinstance(key, SiblingKey) for key in self._observed.specs)
        return siblings > len(self._observed.seen_siblings)

    def _network(self) -> NetworkCache:
        if self._cache is None:
            self._cache = NetworkCache(self._context.monotonic)
        return self._cache

    def _locate_pins(self) -> None:
        root = pin_record.locate(self._context.state, Path(self._options.pin_path))
        if root != self._handle.root:
            self._handle.close()
            self._handle.root = root

    async def _read(self) -> Observed:
        self._locate_pins()
        state = self._context.state
        configured = self._options.pod_namespaces
        earlier = state.load(_POD_NAMESPACES) if configured is None else None
        folder = earlier if isinstance(earlier, str) else configured
        self._read_s = self._context.monotonic()
        observed = await reader.read(self._handle, self._network(), state, pod_namespaces=folder)
        if earlier is not None and not any(
            isinstance(key, HookKey) and key.namespace for key in observed.specs
        ):
            state.delete(_POD_NAMESPACES)
        managed = [key.ifindex for key in observed.specs if isinstance(key, QdiscKey)]
        saved = self._saved_roots.update(
            {ifindex: observed.network.device_name(ifindex) for ifindex in managed}
        )
        problems = probe.check_options(self.name, self._options, self._handle.root)
        findings = (*self._saved_roots.findings, *problems, *self._network().fq_drops.findings)
        return replace(observed, saved=saved, findings=findings)

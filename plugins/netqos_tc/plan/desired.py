"""Compute the desired kernel objects from the desired state, and plan the operations that create them.

Every plan starts from scratch. The layout depends on the observed state only for the minors that workloads already
have, the uplinks' root qdiscs, the control loop's adjustments, and the devices through which workloads are reached.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from netqos.backend import coverage, marks, new_devices, secondary_interfaces, unshaped_routes
from netqos.engine.control.state import scale_bands
from netqos.model.desired import DesiredState, DesiredUplink
from netqos.model.health import Finding
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction, Level
from netqos.model.plan import Operation
from netqos.model.weights import Sharer
from netqos_tc.classifier import owners
from netqos_tc.classifier import rules as pod_rules
from netqos_tc.classifier import table as classifier_table
from netqos_tc.classifier.arrivals import Arrivals
from netqos_tc.classifier.table import owner_of
from netqos_tc.htb import placement, queue_lengths, rule_classes
from netqos_tc.htb.adjustable import AdjustableClasses
from netqos_tc.htb.hierarchy import Hierarchy
from netqos_tc.htb.leaves import FlowQueues, TreeParameters
from netqos_tc.htb.limits import limited_below_level
from netqos_tc.htb.placement import Placement
from netqos_tc.htb.tree import Tree, build_tree
from netqos_tc.model import handles
from netqos_tc.model.describe import Names
from netqos_tc.model.keys import (
    ClassKey,
    EdgeKey,
    ElementKey,
    Key,
    LimiterKey,
    LinkKey,
    RootKey,
    TableKey,
)
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import ClassSpec, RulesSpec, Spec, TableSpec
from netqos_tc.plan import bypass, deferral, diff, edge, ingress, priority_rules, tunnels, within_node
from netqos_tc.plan import findings as plan_findings
from netqos_tc.plan.edge import Edge
from netqos_tc.plan.ingress import Ingress


def _egress_uplinks(
    desired: DesiredState, observed: TcObserved, options: Options, findings: list[Finding]
) -> list[DesiredUplink]:
    """Return the uplinks that get a tree, and append the findings about their root qdiscs."""
    usable_uplinks = []
    for uplink in desired.uplinks:
        if not _is_needed(desired, uplink, observed):
            continue
        problems = plan_findings.root_findings(uplink, observed, options)
        findings += problems
        if not any(problem.code == "foreign-root-qdisc" for problem in problems):
            usable_uplinks.append(uplink)
    return usable_uplinks


def _is_needed(desired: DesiredState, uplink: DesiredUplink, observed: TcObserved) -> bool:
    """Check whether an uplink has levels or pod limits to enforce, or a tree that an incomplete state must keep."""
    has_levels = desired.directions.tx.levels is not None and uplink.total_bps.tx is not None
    is_held = any(pod.is_held(Direction.TX) for pod in desired.pods)
    must_keep = not desired.complete and RootKey(uplink.index) in observed.specs
    return uplink.index > 0 and (has_levels or is_held or must_keep)


def _may_have_unlisted_rules(desired: DesiredState, observed: TcObserved) -> bool:
    """Check whether workloads that are not listed yet may have rules."""
    table = observed.specs.get(TableKey())
    return (
        not desired.complete and isinstance(table, TableSpec) and classifier_table.has_workload_rules(table)
    )


def _shapes_ingress(
    desired: DesiredState, observed: TcObserved, findings: list[Finding], *, is_supported: bool
) -> bool:
    """Check whether to shape ingress. Without a known uplink, external traffic cannot be identified."""
    must_keep = not desired.complete and LinkKey(handles.IFB_INDEX) in observed.specs
    is_needed = any(uplink.index > 0 for uplink in desired.uplinks) and (
        ingress.is_needed(desired) or must_keep
    )
    if is_needed and not ingress.is_possible(observed):
        findings.append(ingress.foreign_ifb_finding(observed))
        return False
    return is_needed and is_supported


@dataclass(frozen=True, slots=True, kw_only=True)
class KernelFeatures:
    """The optional features that the kernel supports.

    `cgroups`, `min_cgroup_depth` and `sources` are as in `netqos_tc.classifier.table.table_spec`. `ingress` means
    that an IFB and a redirect can be created, and `has_bpf_classifier` that the BPF classifier can be loaded.
    `edge_refusal` says why the kernel refuses the edge table, and is empty if it accepts it.
    """

    u32: bool = True
    cgroups: bool = True
    min_cgroup_depth: int = 0
    ingress: bool = True
    sources: bool = True
    fib: bool = True
    meters: bool = True
    has_bpf_classifier: bool = False
    fq_codel: bool = False
    tbf: bool = True
    edge_refusal: str = ""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Layout:
    """The desired kernel objects, and findings about what cannot be enforced.

    `pods_by_device` names the workloads reached through each device; it and `trees` are keyed by ifindex. If
    `is_complete` is false, too little is known to delete anything. The `withheld` devices get no redirect until their
    CNI chain has ended.
    """

    specs: Mapping[Key, Spec]
    findings: tuple[Finding, ...]
    placed: Placement = field(default_factory=lambda: Placement(pods={}, elements={}))
    pods_by_device: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    trees: Mapping[int, Tree] = field(default_factory=dict)
    limiters: within_node.Limiters = field(default_factory=within_node.Limiters)
    edge: Edge = field(default_factory=Edge)
    other_nic_leaves: Mapping[int, str] = field(default_factory=dict)
    withheld: frozenset[int] = frozenset()
    is_complete: bool = True

    @property
    def own_devices(self) -> tuple[int, ...]:
        """The ifindexes of the devices that the backend creates."""
        return tuple(ifindex for ifindex in self.trees if LinkKey(ifindex) in self.specs)

    @property
    def adjustable(self) -> Mapping[int, AdjustableClasses]:
        """The classes that the control loop adjusts, by ifindex."""
        return {
            ifindex: tree.adjustable for ifindex, tree in self.trees.items() if tree.adjustable is not None
        }

    def names(self, devices: Mapping[int, str]) -> Names:
        """Return the display names of the layout's objects."""
        leaf_names = {minor: pod.name for minor, pod in self.placed.pods.items()} | dict(
            self.other_nic_leaves
        )
        ruled = self.placed.ruled
        shared = {minor: f"namespace {team.namespace}" for team, minor in self.placed.shared.items()}
        rule_names = {minor: name for ruled_pod in ruled for minor, name in ruled_pod.names.items()}
        sharing: dict[int, list[str]] = {}
        for pod in self.placed.pods.values():
            if team := pod.team:
                sharing.setdefault(self.placed.shared[team], []).append(pod.name)
        return Names(
            devices=devices,
            sharing={minor: tuple(names) for minor, names in sharing.items()},
            workloads=leaf_names | shared | rule_names,
            pods=leaf_names | {minor: ruled_pod.pod.name for ruled_pod in ruled for minor in ruled_pod.names},
            rules=frozenset(minor for ruled_pod in ruled for minor in ruled_pod.rules),
            pods_by_device=self.pods_by_device,
        )

    def leaves(self, names: Names, observed: TcObserved) -> dict[int, str]:
        """Label every desired or observed leaf class with its owner and level, by classid."""
        rule_classes = [
            rule_class
            for ruled_pod in self.placed.ruled
            for direction in Direction
            for rule_class in ruled_pod.classes[direction].rule_classes
        ]
        levels = handles.FIXED_LEVELS | {minor: pod.level for minor, pod in self.placed.pods.items()}
        levels |= {rule_class.minor: rule_class.level for rule_class in rule_classes}
        labels = {}
        for key, spec in {**observed.specs, **self.specs}.items():
            if isinstance(key, ClassKey) and isinstance(spec, ClassSpec) and spec.prio is not None:
                level = f", {levels[key.minor].name}" if key.minor in levels else ""
                label = names.leaf(key.minor) or "an unknown workload"
                labels[handles.class_id(key.minor, key.ifindex)] = label + level
        return labels


def build_layout(
    desired: DesiredState,
    observed: TcObserved,
    options: Options,
    features: KernelFeatures,
    *,
    has_all_pods: bool = True,
) -> Layout:
    """Compute the desired objects; the layout is empty if there is nothing to shape.

    Without `has_all_pods`, `desired` is complete only for the pods that the kernel has, and others may be starting.

    While shaping is needed but no uplink is known, for example without a default route, existing objects stay. If
    the configuration names uplinks, trees on other devices are deleted even when the named devices are missing.
    """
    desired, added = secondary_interfaces.with_addresses(desired, observed)
    skipping_pods = edge.may_skip_egress_hook(desired, observed)
    desired = marks.with_level_rules(desired, also=skipping_pods)
    findings = list(plan_findings.foreign_object_findings(observed))
    if not features.meters:
        desired = _without_packet_rates(desired, findings)
    uplinks = _egress_uplinks(desired, observed, options, findings)
    has_ingress = _shapes_ingress(desired, observed, findings, is_supported=features.ingress)
    for uplink in desired.uplinks if has_ingress else uplinks:
        findings += plan_findings.speed_findings(uplink)
    findings += plan_findings.queue_findings(options, has_fq_codel=features.fq_codel)
    findings += rule_classes.findings(desired, {Direction.TX: bool(uplinks), Direction.RX: has_ingress})
    if not uplinks and not has_ingress:
        is_complete = desired.complete and not desired.lacks_uplink
        findings += (*bypass.findings(desired, observed), *edge.without_ifb(desired))
        return Layout(specs={}, findings=tuple(findings), is_complete=is_complete)
    support = _cgroup_support(features, observed)
    claims = owners.collect(desired, support, ingress=has_ingress)
    tunnelled = tunnels.build(desired, observed, uplinks, options, has_programs=features.has_bpf_classifier)
    egress_devices = (*uplinks, *tunnelled.shaped)
    has_sums = len(egress_devices) > 1 and any(map(rule_classes.has_egress_limit, desired.pods))
    if has_sums and not features.meters:
        findings.append(plan_findings.limits_by_uplink(egress_devices))
    placed = placement.place(desired, claims, observed, polices_sums=has_sums and features.meters)
    new = new_devices.find(
        replace(desired, complete=desired.complete and has_all_pods), observed, observed.pairs
    )
    at_edge = edge.build(
        desired,
        edge.without_new_devices(observed, new),
        placed,
        egress_uplinks=uplinks,
        has_ingress=has_ingress,
        refusal=features.edge_refusal,
    )
    bypassed = bypass.findings(desired, observed, at_edge.confirmed)
    ingress_layout = Ingress()
    if has_ingress:
        ingress_layout = ingress.build(
            desired,
            observed,
            placed,
            at_edge,
            new=new,
            options=options if features.fq_codel else replace(options, codel_ms=None),
            flow_queues=FlowQueues.SLOW_LEAVES
            if _may_use_flow_queues(options, features)
            else FlowQueues.NONE,
            has_tbf=features.tbf,
            uses_bpf_classifier=features.has_bpf_classifier,
        )
    limiters = within_node.build(desired, observed, placed, _limiter_options(options, features))
    parameters = [_tree_parameters(desired, device, options, features) for device in egress_devices]
    trees = _egress_trees(parameters, placed, observed)
    arriving = ingress_layout.other_nics.arrivals
    rules = _table_spec(
        desired, observed, placed, features, arriving=arriving, clears_esp=bool(skipping_pods)
    )
    return Layout(
        specs=dict(
            (
                *_specs(rules, placed, ingress_layout, trees, has_fib=features.fib).items(),
                *tunnelled.programs.items(),
                *limiters.specs.items(),
                *([] if at_edge.spec is None else [(EdgeKey(), at_edge.spec)]),
            )
        ),
        findings=(
            *findings,
            *bypassed,
            *at_edge.findings,
            *added,
            *claims.findings,
            *bypass.without_redundant(unshaped_routes.findings(desired, observed, uplinks), bypassed),
            *plan_findings.source_findings(placed.elements, observed),
            *bypass.without_redundant(ingress_layout.findings, bypassed),
            *tunnelled.findings,
            *limiters.findings,
        ),
        placed=placed,
        pods_by_device={key.ifindex: (pod.name,) for key, pod in limiters.pods.items()}
        | dict(ingress_layout.pods_by_device),
        limiters=limiters,
        edge=at_edge,
        other_nic_leaves=ingress_layout.other_nics.names,
        withheld=ingress_layout.withheld,
        trees={
            **({handles.IFB_INDEX: ingress_layout.tree} if ingress_layout.tree is not None else {}),
            **trees,
        },
        is_complete=desired.complete,
    )


def _without_packet_rates(desired: DesiredState, findings: list[Finding]) -> DesiredState:
    """Remove and report the packet rates, because the kernel would refuse a workload's whole chain."""
    reason = "this kernel lacks nftables' limit"
    hint = "modprobe nft_limit and restart netqosd, or use the ebpf backend"
    findings += coverage.packet_rates_ignored(desired, "tc", reason, hint)
    return replace(desired, pods=tuple(replace(pod, packet_rates=NO_LIMITS) for pod in desired.pods))


def _limiter_options(options: Options, features: KernelFeatures) -> within_node.LimiterOptions:
    return within_node.LimiterOptions(
        queue_ms=options.queue_ms or queue_lengths.QUEUE_MS,
        has_tbf=features.tbf,
        has_ifb=features.ingress,
        has_bpf_classifier=features.has_bpf_classifier,
    )


def _cgroup_support(features: KernelFeatures, observed: TcObserved) -> owners.CgroupMatchSupport:
    return owners.CgroupMatchSupport(
        cgroups=features.cgroups, min_cgroup_depth=features.min_cgroup_depth, net_classes=observed.net_classes
    )


def _table_spec(
    desired: DesiredState,
    observed: TcObserved,
    placed: Placement,
    features: KernelFeatures,
    *,
    arriving: Arrivals,
    clears_esp: bool,
) -> TableSpec:
    elements = (*placed.elements, *(() if desired.complete else observed.elements))
    if not desired.complete and isinstance(existing := observed.specs.get(TableKey()), TableSpec):
        arriving = arriving.keeping_limits_of(existing)
        clears_esp |= classifier_table.CHAINS[classifier_table.POSTROUTING] in existing.chains
    return classifier_table.table_spec(
        cgroups=features.cgroups,
        cgroup_depths={key.map.depth for key in elements if isinstance(key, ElementKey) and key.map.depth},
        min_cgroup_depth=features.min_cgroup_depth,
        sources=features.sources,
        meters=features.meters,
        arriving=arriving,
        clears_esp=clears_esp,
        net_classes=observed.net_classes is not None,
        ruled=bool(placed.ruled) or _may_have_unlisted_rules(desired, observed),
        node_addresses=None if features.fib else observed.node_addresses,
    )


def _specs(
    rules: TableSpec, placed: Placement, ingress_layout: Ingress, trees: Mapping[int, Tree], *, has_fib: bool
) -> dict[Key, Spec]:
    specs: dict[Key, Spec] = {TableKey(): rules, **placed.elements, **ingress_layout.specs}
    chains = {
        **ingress_layout.chains,
        **(rule_classes.chains_of(placed.ruled, Direction.TX) if trees else {}),
    }
    if not has_fib:
        chains = {
            key: pod_rules.without_fib(spec) for key, spec in chains.items() if isinstance(spec, RulesSpec)
        }
    for device_tree in trees.values():
        specs.update(device_tree.specs)
    for key in (
        ClassKey(ifindex, minor) for ifindex in (*trees, handles.IFB_INDEX) for minor in placed.moved_bursts
    ):
        if isinstance(moved := specs.get(key), ClassSpec):  # or every change of level would refill the burst
            specs[key] = replace(moved, starts_empty=True)
    specs.update(pod_rules.sets_of(chains.values()))
    specs.update(chains)
    return specs


def _egress_trees(
    parameters: Iterable[TreeParameters], placed: Placement, observed: TcObserved
) -> dict[int, Tree]:
    members = {minor: placed.member(minor, Direction.TX) for minor in placed.pods}
    ruled_pods = [ruled_pod.classes.tx for ruled_pod in placed.ruled]
    return {
        tree_parameters.ifindex: build_tree(
            tree_parameters, members, observed.classes_on(tree_parameters.ifindex), ruled_pods
        )
        for tree_parameters in parameters
    }


def _may_use_flow_queues(options: Options, features: KernelFeatures) -> bool:
    return features.fq_codel and not options.is_queue_set


def _tree_parameters(
    desired: DesiredState, uplink: DesiredUplink, options: Options, features: KernelFeatures
) -> TreeParameters:
    total_bps = uplink.total_bps.tx
    pool_bps = uplink.pool_bps.tx
    sharing = [other_uplink for other_uplink in desired.uplinks if other_uplink.pool_bps.tx is not None]
    return TreeParameters(
        ifindex=uplink.index,
        mtu=uplink.mtu,
        total_bps=total_bps,
        bands=scale_bands(desired.directions.tx, total_bps if pool_bps is None else pool_bps),
        queue_ms=options.queue_ms,
        codel_ms=options.codel_ms if features.fq_codel else None,
        flow_queues=FlowQueues.ALL if _may_use_flow_queues(options, features) else FlowQueues.NONE,
        has_tbf=features.tbf,
        filters=features.u32,
        parts=1 if pool_bps is None else len(sharing),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanScope:
    """The part of the last plan that drift checks, counters and the fast path need.

    `devices` holds those whose root qdiscs are watched: the uplinks, the tunnels, the IFB and the limiters' devices.
    `pod_devices` holds the devices through which workloads are reached. `uids` and `names` are keyed by owner.
    `bridged` is as in `within_node.Limiters`. In the directions of `limited`, a pod's leaf has a lower ceiling than its
    level. `hierarchies` has the trees with levels, and `sharers` says whose traffic each leaf in a level carries.
    `split_ingress_levels` is as in `netqos.backend.Splitting`.
    """

    is_shaping: bool = False
    uplinks: tuple[int, ...] = ()
    tunnels: tuple[int, ...] = ()
    devices: frozenset[int] = frozenset()
    pod_devices: frozenset[int] = frozenset()
    adjustable: Mapping[int, AdjustableClasses] = field(default_factory=dict)
    uids: Mapping[str, PodUid] = field(default_factory=dict)
    names: Mapping[str, str] = field(default_factory=dict)
    limiters: Mapping[LimiterKey, PodUid] = field(default_factory=dict)
    bridged: frozenset[str] = frozenset()
    limited: frozenset[tuple[PodUid, Direction]] = frozenset()
    edge: Edge = field(default_factory=Edge)
    hierarchies: Mapping[int, Hierarchy] = field(default_factory=dict)
    other_nic_leaves: tuple[int, ...] = ()
    sharers: Mapping[int, Sharer] = field(default_factory=dict)
    split_ingress_levels: frozenset[Level] = frozenset()

    @classmethod
    def of(cls, desired: DesiredState, layout: Layout) -> PlanScope:
        """Extract the scope from a desired state and its layout."""
        uplinks = tuple(uplink.index for uplink in desired.uplinks if uplink.index > 0)
        tunnelled = tuple(tunnel.index for tunnel in desired.tunnels)
        limiter_devices = (handles.limiter_device(key.ifindex, key.direction) for key in layout.limiters.pods)
        downloads = {minor: Sharer(DOWNLOADS_UID, level) for level, minor in handles.DOWNLOADS.items()}
        ingress_tree = layout.trees.get(handles.IFB_INDEX)
        return cls(
            is_shaping=bool(layout.specs),
            uplinks=uplinks,
            tunnels=tunnelled,
            devices=frozenset((*uplinks, *tunnelled, *layout.own_devices, *limiter_devices)),
            pod_devices=frozenset(layout.pods_by_device),
            adjustable=layout.adjustable,
            uids={owner_of(pod.uid): pod.uid for pod in desired.pods},
            names={owner_of(pod.uid): pod.name for pod in desired.pods},
            limiters={key: pod.uid for key, pod in layout.limiters.pods.items()},
            bridged=layout.limiters.bridged,
            limited=frozenset(limited_below_level(desired)),
            edge=layout.edge,
            hierarchies={ifindex: Hierarchy(layout.trees[ifindex]) for ifindex in layout.adjustable},
            other_nic_leaves=tuple(layout.other_nic_leaves),
            sharers=downloads | layout.placed.sharers,
            split_ingress_levels=ingress_tree.split_levels if ingress_tree else frozenset(),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class TcPlan:
    """A layout and the ordered operations that reach it. `deferred` is as in `netqos.model.plan.Plan`."""

    layout: Layout
    operations: tuple[Operation, ...]
    deferred: tuple[Operation, ...] = ()


def make_plan(
    desired: DesiredState, observed: TcObserved, options: Options, features: KernelFeatures
) -> TcPlan:
    """Plan from scratch: build the layout and compare it with the observed objects."""
    target = desired
    unlisted = None
    if not desired.complete and desired.is_policy_known:
        unlisted = deferral.unlisted(desired, observed)
        target = replace(desired, complete=unlisted is None)
    layout = build_layout(target, observed, options, features, has_all_pods=desired.complete)
    names = _names(layout, desired, observed)
    foreign_setters = [*observed.rewrites, *priority_rules.of_hooks(observed.hooks, observed.device_name)]
    if foreign_setters and layout.trees:
        conflicts = priority_rules.findings(foreign_setters, layout.leaves(names, observed))
        layout = replace(layout, findings=(*layout.findings, *conflicts))
    operations = diff.operations(
        layout.specs, observed, names, complete=layout.is_complete, unlisted=unlisted
    )
    deferred: tuple[Operation, ...] = ()
    if not target.complete:
        final = build_layout(replace(desired, complete=True), observed, options, features, has_all_pods=False)
        everything = diff.operations(final.specs, observed, _names(final, desired, observed), complete=True)
        deferred = deferral.deferred(everything, operations)
    return TcPlan(layout=layout, operations=operations, deferred=deferred)


def _names(layout: Layout, desired: DesiredState, observed: TcObserved) -> Names:
    devices = {ifindex: device.name for ifindex, device in observed.devices.items()}
    return layout.names(
        {
            **devices,
            **observed.names,
            **{uplink.index: uplink.name for uplink in desired.uplinks},
            **{tunnel.index: tunnel.name for tunnel in desired.tunnels},
        }
    )

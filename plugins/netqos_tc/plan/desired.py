"""From the desired state to the objects that should be in the kernel. Pure.

It looks at what is there for four things only: which numbers workloads have already, what stands at the root of an
uplink, where the fast loop left what it moves, and behind which devices workloads are.

What a plan leaves behind, so that a read-back which shows just that needs no second plan. Pure.

Only plans that change nothing but workloads' leaves, elements and rules: of everything else more depends.

What is shaped at all: which uplinks, whether the way in, and whether it can be known. Pure.

What the last plan was made for, as far as later looks go by it. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from netqos.engine.control.state import bands_at
from netqos.model.desired import DesiredState, DesiredUplink
from netqos.model.health import Finding
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.model.plan import Operation
from netqos_tc.classifier import owners
from netqos_tc.classifier import rules as classifier_rules
from netqos_tc.classifier import table as classifier_table
from netqos_tc.classifier.table import owner_of
from netqos_tc.htb import placement, rule_classes
from netqos_tc.htb.adjustable import Steered
from netqos_tc.htb.leaves import Ground, Member
from netqos_tc.htb.placement import Placed
from netqos_tc.htb.tree import Tree, tree
from netqos_tc.model import handles
from netqos_tc.model.describe import Names
from netqos_tc.model.edits import Edit
from netqos_tc.model.handles import is_pod_minor
from netqos_tc.model.keys import (
    ClassKey,
    ElementKey,
    ElementMap,
    Key,
    LinkKey,
    QueueKey,
    RedirectKey,
    RootKey,
    RulesKey,
    SetKey,
    TableKey,
)
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import ClassSpec, Spec, TableSpec
from netqos_tc.plan import deferral, diff, ingress, priority_rules, secondary_interfaces, unshaped_routes
from netqos_tc.plan import findings as plan_findings
from netqos_tc.plan.ingress import Ingress


def egress_uplinks(
    desired: DesiredState, observed: TcObserved, options: Options, findings: list[Finding]
) -> list[DesiredUplink]:
    """The uplinks that get a tree."""
    found = []
    for uplink in desired.uplinks:
        if not _is_needed(desired, uplink, observed):
            continue
        problems = plan_findings.root_findings(uplink, observed, options)
        findings += problems
        if not any(one.code == "foreign-root-qdisc" for one in problems):
            findings += plan_findings.speed_findings(uplink)
            found.append(uplink)
    return found


def _is_needed(desired: DesiredState, uplink: DesiredUplink, observed: TcObserved) -> bool:
    """Whether anything is to be shaped on an uplink: by level, which takes a total, or of a workload by itself.

    A tree that is there while nothing may be taken away is one of which packets find the leaves.
    """
    is_leveled = desired.directions.tx.levels is not None and uplink.total_bps.tx is not None
    is_held = any(pod.is_held(Direction.TX) for pod in desired.pods)
    is_kept = not desired.complete and RootKey(uplink.index) in observed.specs
    return uplink.index > 0 and (is_leveled or is_held or is_kept)


def is_ruled(desired: DesiredState, observed: TcObserved) -> bool:
    """Whether workloads that are not known yet may have rules."""
    table = observed.specs.get(TableKey())
    return not desired.complete and isinstance(table, TableSpec) and classifier_table.is_ruled(table)


def scope_has_ingress(
    desired: DesiredState, observed: TcObserved, findings: list[Finding], *, is_able: bool
) -> bool:
    """Whether the ingress direction is shaped; without a known uplink nobody can tell what comes from outside."""
    is_kept = not desired.complete and LinkKey(handles.IFB_INDEX) in observed.specs
    is_wanted = any(uplink.index > 0 for uplink in desired.uplinks) and (
        ingress.is_needed(desired) or is_kept
    )
    if is_wanted and not ingress.is_possible(observed):
        findings.append(ingress.foreign_ifb(observed))
        return False
    return is_wanted and is_able


def is_blind(desired: DesiredState) -> bool:
    """Whether something is to be shaped, and neither a route nor the configuration says where."""
    is_wanted = _is_leveled(desired) or _is_held(desired)
    return is_wanted and not desired.uplinks and not desired.missing_uplinks


def _is_leveled(desired: DesiredState) -> bool:
    return any(desired.directions[way].levels is not None for way in Direction)


def _is_held(desired: DesiredState) -> bool:
    return any(pod.is_held(way) for pod in desired.pods for way in Direction)


@dataclass(frozen=True, slots=True, kw_only=True)
class Facilities:
    """What this kernel has beside the parts without which the backend is unavailable."""

    u32: bool = True
    cgroups: bool = True
    begins_at: int = 0
    ingress: bool = True
    sources: bool = True
    choosy: bool = False
    fq_codel: bool = False
    tbf: bool = True


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Layout:
    """The objects that should be there, and what cannot be.

    `placed`: the workloads with their numbers, `behind` those by the devices by which they receive, `trees` by device.
    `is_whole` False: too little is known for taking anything away.
    """

    specs: Mapping[Key, Spec]
    findings: tuple[Finding, ...]
    placed: Placed = field(default_factory=lambda: Placed(pods={}, elements={}))
    behind: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    trees: Mapping[int, Tree] = field(default_factory=dict)
    is_whole: bool = True

    @property
    def own_devices(self) -> tuple[int, ...]:
        """The devices of our own that should be there."""
        return tuple(ifindex for ifindex in self.trees if LinkKey(ifindex) in self.specs)

    @property
    def steered(self) -> Mapping[int, Steered]:
        """What the loop moves, by device."""
        return {ifindex: one.steered for ifindex, one in self.trees.items() if one.steered is not None}

    def names(self, devices: Mapping[int, str]) -> Names:
        """What people call its objects."""
        own = {minor: pod.name for minor, pod in self.placed.pods.items()}
        ruled = self.placed.ruled
        return Names(
            devices=devices,
            workloads=own | {minor: name for one in ruled for minor, name in one.names.items()},
            pods=own | {minor: one.pod.name for one in ruled for minor in one.names},
            rules=frozenset(minor for one in ruled for minor in one.rules),
            behind=self.behind,
        )

    def leaves(self, names: Names, observed: TcObserved) -> dict[int, str]:
        """Whose each leaf of a tree is, with its level, by its full id: those that should be there, and that are."""
        twigs = [twig for one in self.placed.ruled for way in Direction for twig in one.branches[way].twigs]
        levels = handles.FIXED_LEVELS | {minor: pod.level for minor, pod in self.placed.pods.items()}
        levels |= {twig.minor: twig.level for twig in twigs}
        found = {}
        for key, spec in {**observed.specs, **self.specs}.items():
            if isinstance(key, ClassKey) and isinstance(spec, ClassSpec) and spec.prio is not None:
                level = f", {levels[key.minor].name}" if key.minor in levels else ""
                whose = names.leaf(key.minor) or "some workload"
                found[handles.class_id(key.minor, key.ifindex)] = whose + level
        return found


def lay_out(
    desired: DesiredState,
    observed: TcObserved,
    options: Options,
    facilities: Facilities,
) -> Layout:
    """The objects for a desired state, empty when nothing is to be shaped (contract 2: no qdisc of ours then).

    While there is something to shape but nobody knows where (the default route is away), what is there stays. Where
    uplinks are named it is known: what stands on other devices goes, whether those are there or not.
    """
    desired, added = secondary_interfaces.with_addresses(desired, observed)
    bypassed = plan_findings.findings(desired, observed)
    findings = [*plan_findings.strangers_findings(observed), *bypassed]
    uplinks = egress_uplinks(desired, observed, options, findings)
    has_ingress = scope_has_ingress(desired, observed, findings, is_able=facilities.ingress)
    findings += plan_findings.queue_findings(options, has_fq_codel=facilities.fq_codel)
    findings += rule_classes.findings(desired, {Direction.TX: bool(uplinks), Direction.RX: has_ingress})
    if not uplinks and not has_ingress:
        is_whole = desired.complete and not is_blind(desired)
        return Layout(specs={}, findings=tuple(findings), is_whole=is_whole)
    told = _told(facilities, observed)
    claims = owners.collect(desired, told, ingress=has_ingress)
    placed = placement.place(desired, claims, observed)
    inwards = Ingress()
    if has_ingress:
        inwards = ingress.lay_out(
            desired,
            observed,
            placed,
            options=options if facilities.fq_codel else replace(options, codel_ms=None),
            has_tbf=facilities.tbf,
            is_choosy=facilities.choosy,
        )
    grounds = [_ground(desired, uplink, options, facilities) for uplink in uplinks]
    trees = _egress_trees(grounds, placed, observed)
    rules = _rules(told, facilities, is_ruled=bool(placed.ruled) or is_ruled(desired, observed))
    return Layout(
        specs=_specs(rules, placed, inwards, trees),
        findings=(
            *findings,
            *added,
            *claims.findings,
            *plan_findings.unsaid(unshaped_routes.findings(desired, observed, uplinks), bypassed),
            *plan_findings.source_findings(placed.elements, observed),
            *plan_findings.unsaid(inwards.findings, bypassed),
        ),
        placed=placed,
        behind=inwards.behind,
        trees={**({handles.IFB_INDEX: inwards.tree} if inwards.tree is not None else {}), **trees},
        is_whole=desired.complete,
    )


def _told(facilities: Facilities, observed: TcObserved) -> owners.Told:
    return owners.Told(
        cgroups=facilities.cgroups, begins_at=facilities.begins_at, net_classes=observed.net_classes
    )


def _rules(told: owners.Told, facilities: Facilities, *, is_ruled: bool) -> TableSpec:
    return classifier_table.table_spec(
        cgroups=told.cgroups,
        begins_at=told.begins_at,
        sources=facilities.sources,
        net_classes=told.net_classes is not None,
        ruled=is_ruled,
    )


def _specs(rules: TableSpec, placed: Placed, inwards: Ingress, trees: Mapping[int, Tree]) -> dict[Key, Spec]:
    """All objects: of the table what tells packets apart, of each device its tree."""
    specs: dict[Key, Spec] = {TableKey(): rules, **placed.elements, **inwards.specs}
    chains = {**inwards.chains, **(rule_classes.chains_of(placed.ruled, Direction.TX) if trees else {})}
    for made in trees.values():
        specs.update(made.specs)
    specs.update(classifier_rules.sets_of(chains.values()))
    specs.update(chains)
    return specs


def _egress_trees(grounds: Iterable[Ground], placed: Placed, observed: TcObserved) -> dict[int, Tree]:
    members = {
        minor: Member(level=pod.level, limit_bps=pod.limits_bps.tx) for minor, pod in placed.pods.items()
    }
    branches = [one.branches.tx for one in placed.ruled]
    return {one.ifindex: tree(one, members, observed.classes_on(one.ifindex), branches) for one in grounds}


def _ground(desired: DesiredState, uplink: DesiredUplink, options: Options, facilities: Facilities) -> Ground:
    total_bps, pool_bps = uplink.total_bps.tx, uplink.pool_bps.tx
    sharing = [one for one in desired.uplinks if one.pool_bps.tx is not None]
    return Ground(
        ifindex=uplink.index,
        mtu=uplink.mtu,
        total_bps=total_bps,
        bands=bands_at(desired.directions.tx, total_bps if pool_bps is None else pool_bps),
        queue_ms=options.queue_ms,
        codel_ms=options.codel_ms if facilities.fq_codel else None,
        has_tbf=facilities.tbf,
        filters=facilities.u32,
        parts=1 if pool_bps is None else len(sharing),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Asked:
    """The devices whose roots are watched (`uplinks` and our own), what the loop moves there, and workloads by owner.

    `behind` are the devices by which workloads receive.
    """

    is_shaping: bool = False
    uplinks: tuple[int, ...] = ()
    devices: frozenset[int] = frozenset()
    behind: frozenset[int] = frozenset()
    steered: Mapping[int, Steered] = field(default_factory=dict)
    uids: Mapping[str, PodUid] = field(default_factory=dict)
    names: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def of(cls, desired: DesiredState, layout: Layout) -> Asked:
        """What is laid out for a desired state."""
        uplinks = tuple(one.index for one in desired.uplinks if one.index > 0)
        return cls(
            is_shaping=bool(layout.specs),
            uplinks=uplinks,
            devices=frozenset((*uplinks, *layout.own_devices)),
            behind=frozenset(layout.behind),
            steered=layout.steered,
            uids={owner_of(pod.uid): pod.uid for pod in desired.pods},
            names={owner_of(pod.uid): pod.name for pod in desired.pods},
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class TcPlan:
    """A layout and the ordered operations that reach it. `deferred` is as in `netqos.model.plan.Plan`."""

    layout: Layout
    operations: tuple[Operation, ...]
    deferred: tuple[Operation, ...] = ()


def make_plan(
    desired: DesiredState, observed: TcObserved, options: Options, facilities: Facilities
) -> TcPlan:
    """Plan from scratch: build the layout and compare it with the observed objects."""
    target, unlisted = desired, None
    if not desired.complete and desired.is_policy_known:
        unlisted = deferral.unlisted(desired, observed)
        target = replace(desired, complete=unlisted is None)
    layout = lay_out(target, observed, options, facilities)
    names = _names(layout, desired, observed)
    rewritten = [*observed.rewrites, *priority_rules.of_hooks(observed.hooks, observed.device_name)]
    if rewritten and layout.trees:
        told = priority_rules.findings(rewritten, layout.leaves(names, observed))
        layout = replace(layout, findings=(*layout.findings, *told))
    operations = diff.operations(layout.specs, observed, names, complete=layout.is_whole, unlisted=unlisted)
    deferred: tuple[Operation, ...] = ()
    if not target.complete:
        final = lay_out(replace(desired, complete=True), observed, options, facilities)
        everything = diff.operations(final.specs, observed, _names(final, desired, observed), complete=True)
        deferred = deferral.deferred(everything, operations)
    return TcPlan(layout=layout, operations=operations, deferred=deferred)


def _names(layout: Layout, desired: DesiredState, observed: TcObserved) -> Names:
    devices = {ifindex: one.name for ifindex, one in observed.devices.items()}
    return layout.names({**devices, **observed.names, **{one.index: one.name for one in desired.uplinks}})


def is_plain(operations: Iterable[Operation]) -> bool:
    """Whether only leaves, elements, rules and redirects of workloads are made, changed or removed."""
    return all(isinstance(one.payload, Edit) and _is_plain(one.payload.key) for one in operations)


def _is_plain(key: Key) -> bool:
    if isinstance(key, ClassKey | QueueKey):
        return is_pod_minor(key.minor)
    if isinstance(key, ElementKey):
        return key.map is not ElementMap.NC
    return isinstance(key, SetKey | RulesKey | RedirectKey)

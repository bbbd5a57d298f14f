"""From the desired state to the objects that should be in the kernel. Pure.

It looks at what is there for four things only: which numbers workloads have already, what stands at the root of an
uplink, where the fast loop left what it moves, and behind which devices workloads are.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import cast

from netqos.engine.units import bands_at
from netqos.model.desired import DesiredState, DesiredUplink
from netqos.model.health import Finding
from netqos.model.levels import Direction
from netqos_tc import (
    bypass,
    classify,
    exits,
    ingress,
    numbers,
    obstacles,
    owners,
    placing,
    podrules,
    ruletree,
    scope,
    secondary,
    strangers,
)
from netqos_tc.describe import Names
from netqos_tc.ground import Ground, member
from netqos_tc.ingress import Ingress
from netqos_tc.keys import ClassKey, Key, LinkKey, RedirectKey, TableKey
from netqos_tc.moves import Steered
from netqos_tc.observed import TcObserved
from netqos_tc.options import Options
from netqos_tc.placing import NOBODY, Placed
from netqos_tc.spec import ClassSpec, Spec, TableSpec
from netqos_tc.tree import Tree, tree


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
    placed: Placed = NOBODY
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

    @property
    def redirects(self) -> Mapping[RedirectKey, Spec]:
        """Those of the devices behind which workloads are."""
        keys = map(RedirectKey, self.behind)
        return {key: self.specs[key] for key in keys if key in self.specs}

    def met_in(self, observed: TcObserved) -> TcObserved | None:
        """The same with the very objects of this layout, where all of it is there and nothing else; None elsewhere.

        So a difference need not compare them. Redirects do not count, nor where the loop may have moved what it moves.
        """
        if not self.is_whole or not self.trees:
            return None
        moved: dict[Key, Spec] = {}
        for ifindex, planned in self.steered.items():
            met = observed.classes_on(ifindex)
            if planned.may_leave(met):
                moved |= {ClassKey(ifindex, minor): spec for minor, spec in met.items()}
        specs: dict[Key, Spec] = {**self.specs, **moved}
        for key in self.redirects.keys() - observed.redirects.keys():
            del specs[key]
        specs.update(observed.redirects.items())
        if specs != observed.specs:
            return None
        ordered = {key: specs[key] for key in observed.specs}
        return replace(observed, ours=cast("Mapping[Hashable, object]", ordered))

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
        levels = numbers.FIXED_LEVELS | {minor: pod.level for minor, pod in self.placed.pods.items()}
        levels |= {twig.minor: twig.level for twig in twigs}
        found = {}
        for key, spec in {**observed.specs, **self.specs}.items():
            if isinstance(key, ClassKey) and isinstance(spec, ClassSpec) and spec.prio is not None:
                level = f", {levels[key.minor].name}" if key.minor in levels else ""
                whose = names.leaf(key.minor) or "some workload"
                found[numbers.class_id(key.minor, key.ifindex)] = whose + level
        return found


def lay_out(
    desired: DesiredState,
    observed: TcObserved,
    options: Options,
    facilities: Facilities,
    *,
    past: Layout | None = None,
    is_settled: bool = False,
) -> Layout:
    """The objects for a desired state, empty when nothing is to be shaped (contract 2: no qdisc of ours then).

    While there is something to shape but nobody knows where (the default route is away), what is there stays. Where
    uplinks are named it is known: what stands on other devices goes, whether those are there or not.

    `past` is what was laid out before, `is_settled`: it is just what is there. Both only save work: the result is the
    same without them.
    """
    desired, added = secondary.with_addresses(desired, observed)
    bypassed = bypass.findings(desired, observed)
    findings = [*(() if is_settled else strangers.findings(observed)), *bypassed]
    uplinks = scope.egress_uplinks(desired, observed, options, findings)
    has_ingress = scope.has_ingress(desired, observed, findings, is_able=facilities.ingress)
    findings += obstacles.queue_findings(options, has_fq_codel=facilities.fq_codel)
    findings += ruletree.findings(desired, {Direction.TX: bool(uplinks), Direction.RX: has_ingress})
    if not uplinks and not has_ingress:
        is_whole = desired.complete and not scope.is_blind(desired)
        return Layout(specs={}, findings=tuple(findings), is_whole=is_whole)
    told = _told(facilities, observed)
    claims = owners.collect(desired, told, ingress=has_ingress)
    known = past.trees if past is not None else {}
    settled = past.placed if past is not None and is_settled else NOBODY
    placed = placing.place(desired, claims, observed, settled=settled, trees=known)
    inwards = Ingress()
    if has_ingress:
        inwards = ingress.lay_out(
            desired,
            observed,
            placed,
            options=options if facilities.fq_codel else replace(options, codel_ms=None),
            has_tbf=facilities.tbf,
            is_choosy=facilities.choosy,
            past=known.get(numbers.IFB_INDEX),
        )
    grounds = [_ground(desired, uplink, options, facilities) for uplink in uplinks]
    trees = _egress_trees(grounds, placed, observed, known)
    rules = _rules(told, facilities, is_ruled=bool(placed.ruled) or scope.is_ruled(desired, observed))
    return Layout(
        specs=_specs(rules, placed, inwards, trees),
        findings=(
            *findings,
            *added,
            *claims.findings,
            *bypass.unsaid(exits.findings(desired, observed, uplinks), bypassed),
            *obstacles.source_findings(placed.elements, observed),
            *bypass.unsaid(inwards.findings, bypassed),
        ),
        placed=placed,
        behind=inwards.behind,
        trees={**({numbers.IFB_INDEX: inwards.tree} if inwards.tree is not None else {}), **trees},
        is_whole=desired.complete,
    )


def _told(facilities: Facilities, observed: TcObserved) -> owners.Told:
    return owners.Told(
        cgroups=facilities.cgroups, begins_at=facilities.begins_at, net_classes=observed.net_classes
    )


def _rules(told: owners.Told, facilities: Facilities, *, is_ruled: bool) -> TableSpec:
    return classify.table_spec(
        cgroups=told.cgroups,
        begins_at=told.begins_at,
        sources=facilities.sources,
        net_classes=told.net_classes is not None,
        ruled=is_ruled,
    )


def _specs(rules: TableSpec, placed: Placed, inwards: Ingress, trees: Mapping[int, Tree]) -> dict[Key, Spec]:
    """All objects: of the table what tells packets apart, of each device its tree."""
    specs: dict[Key, Spec] = {TableKey(): rules, **placed.elements, **inwards.specs}
    chains = {**inwards.chains, **(ruletree.chains_of(placed.ruled, Direction.TX) if trees else {})}
    for made in trees.values():
        specs.update(made.specs)
    specs.update(podrules.sets_of(chains.values()))
    specs.update(chains)
    return specs


def _egress_trees(
    grounds: Iterable[Ground], placed: Placed, observed: TcObserved, past: Mapping[int, Tree]
) -> dict[int, Tree]:
    members = {minor: member(pod.level, pod.limits_bps.tx) for minor, pod in placed.pods.items()}
    branches = [one.branches.tx for one in placed.ruled]
    return {
        one.ifindex: tree(
            one, members, observed.classes_on(one.ifindex), branches, past=past.get(one.ifindex)
        )
        for one in grounds
    }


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

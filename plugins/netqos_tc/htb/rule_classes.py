"""Decide which HTB classes a workload's rules need, and under which parents.

A rule with a minimum or maximum at the workload's own level gets a leaf beside the workload's leaf, under a parent
class (the group) that carries the workload's limit. A rule with another level gets a leaf under that level, or
under its team's class there. This is allowed only without a limit in that direction, because HTB cannot limit the sum
of classes under two parents: a limit of 80 Mbit/s delivered 80 + 520. A rule that only sets DSCP needs no class.

A leaf that gains a child loses its qdisc, so a workload's leaf never becomes its group. When the group appears or
disappears, the workload moves to a new leaf, as it does when its level changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from netqos.model.desired import DesiredPod, DesiredState, Team
from netqos.model.health import Finding, warning
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.quantities import format_bandwidth
from netqos.model.rules import level_of
from netqos_tc.classifier import packet_rates
from netqos_tc.classifier import rules as pod_rules
from netqos_tc.classifier.packet_rates import NO_EXITS, Exits
from netqos_tc.classifier.sum_limits import Limit, Policers
from netqos_tc.classifier.table import owner_of
from netqos_tc.htb.classids import MinorAllocator
from netqos_tc.htb.limits import NO_EXTRAS, Extras
from netqos_tc.model import handles
from netqos_tc.model.class_names import ClassName
from netqos_tc.model.keys import Key, RulesKey
from netqos_tc.model.specs import RulesSpec, Spec

_MIN_SHARE_BPS: Final = 1_000
"""The smallest share of a limit per leaf; above `params.smallest_leaf_bps` for an MTU of 9000."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleClass:
    """The leaf class of one rule. `item` is the rule's index; the minimum has already been admitted."""

    item: int
    minor: int
    level: Level
    minimum_bps: int
    maximum_bps: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class PodClasses:
    """A workload's classes in one direction: its leaf, its group (0 for none) and its rule classes.

    It `is_policed` if its chain holds its limits for the sum of several trees.
    """

    leaf: int
    group: int
    level: Level
    limit_bps: int | None
    rule_classes: tuple[RuleClass, ...] = ()
    extras: Extras = NO_EXTRAS
    is_policed: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class RuledPod:
    """A workload with rules, a packet rate or policers: its classes and chains. `names` labels the classes by minor."""

    pod: DesiredPod
    leaf: int
    classes: PerDirection[PodClasses]
    chains: Mapping[RulesKey, RulesSpec]
    names: Mapping[int, str]

    @property
    def owner(self) -> str:
        """The workload's name in the kernel."""
        return owner_of(self.pod.uid)

    @property
    def rules(self) -> Iterator[int]:
        """The minors of the rule classes."""
        return (
            rule_class.minor for direction in Direction for rule_class in self.classes[direction].rule_classes
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class _Request:
    """A workload and the direction, index and level of each rule that needs a class.

    `is_policed` is as in `PodClasses`, and `shared_minor` is the class of its shared limit, or 0.
    """

    owner: str
    pod: DesiredPod
    levels: tuple[tuple[Direction, int, Level], ...]
    exits: Exits
    is_policed: bool
    shared_minor: int

    @property
    def has_group(self) -> bool:
        return any(level is self.pod.level for _direction, _item, level in self.levels)

    @property
    def leaf(self) -> ClassName:
        return ClassName(self.owner)

    @property
    def group(self) -> ClassName:
        return ClassName(self.owner, is_group=True)


def assign(
    desired: DesiredState,
    claimed: Mapping[str, DesiredPod],
    allocator: MinorAllocator,
    exits: Exits,
    *,
    shared: Mapping[Team, int],
    polices_sums: bool,
) -> tuple[Mapping[ClassName, int], list[RuledPod]]:
    """Return the leaf minor of each owner in `claimed`, and the classes and chains of those with rules.

    A workload is below its level, or below its team's class, whose minor is in `shared`. With
    `polices_sums`, a workload with an egress limit also gets a chain (`netqos_tc.classifier.sum_limits`).

    In an add-only plan, a workload whose leaf would have to move or whose chain would have to change gets no rule
    classes yet: without a chain that names them, the next plan would not recognise them.
    """
    requests = [
        _request(owner, pod, desired, exits, shared=shared, is_policed=is_policed)
        for owner, pod in claimed.items()
        if (is_policed := polices_sums and has_egress_limit(pod))
        or _has_rules(pod)
        or pod.packet_rates != NO_LIMITS
    ]
    above = {
        ClassName(owner): _shared_minor(pod, shared) or handles.LEVELS[pod.level]
        for owner, pod in claimed.items()
    }
    if not requests:
        return allocator.assign(above), []
    grouped = {request.group: above[request.leaf] for request in requests if request.has_group}
    groups = allocator.assign(grouped)
    parents = {request.leaf: groups[request.group] for request in requests if request.has_group}
    leaves = allocator.assign(above | parents)
    rule_parents = {
        ClassName(request.owner, direction, item): _parent(request, level, parents)
        for request in requests
        for direction, item, level in request.levels
    }
    minors = allocator.assign(rule_parents, renumber=_replaced(requests, leaves, allocator))
    placed = {**groups, **leaves, **minors}
    desired_parents = {**grouped, **above, **parents, **rule_parents}
    ruled = [
        _ruled(request, tuple(placed[name] for name in _names(request)))
        for request in requests
        if all(allocator.has_parent(placed[name], desired_parents[name]) for name in _names(request))
    ]
    return leaves, [ruled_pod for ruled_pod in ruled if allocator.may_write(ruled_pod.chains)]


def chains_of(ruled: Iterable[RuledPod], direction: Direction) -> dict[Key, Spec]:
    """Return the workloads' chains of one direction."""
    return {
        key: spec
        for ruled_pod in ruled
        for key, spec in ruled_pod.chains.items()
        if key.direction is direction
    }


def findings(desired: DesiredState, shaped: Mapping[Direction, bool]) -> Iterator[Finding]:
    """Report rules that are not enforced. `shaped` says which directions have a tree.

    `netqos.engine.pods.resolve` reports a level change on a pod that has a limit.
    """
    for pod, direction in (
        (pod, direction) for pod in desired.pods if _has_rules(pod) for direction in Direction
    ):
        direction_name = direction.pod_word
        if pod.rules[direction] and not shaped[direction]:
            yield warning(
                f"not-enforced-rules-{direction_name}",
                f"pod {pod.name}",
                f"not enforced: its {direction_name} rules; nothing is shaped in that direction",
                hint="for levels and minima in rules, enable network QoS and set the link capacity",
            )
        elif pod.rules[direction] and _is_too_small(pod, direction):
            yield warning(
                f"not-enforced-rules-{direction_name}",
                f"pod {pod.name}",
                f"not enforced: minima and maxima of its {direction_name} rules; its limit is too small to divide; "
                f"it needs {format_bandwidth(_MIN_SHARE_BPS)} per rule and as much for the remaining traffic",
                hint="raise the limit or remove rules",
            )


def has_egress_limit(pod: DesiredPod) -> bool:
    """Check whether a workload's egress has a limit, a shared limit or a rule with a maximum."""
    has_maximum = any(rule.maximum_bps for rule in pod.rules.tx)
    return bool(pod.limits_bps.tx or pod.shared_bps(Direction.TX) or has_maximum)


def _has_rules(pod: DesiredPod) -> bool:
    return bool(pod.rules.tx or pod.rules.rx)


def _request(
    owner: str,
    pod: DesiredPod,
    desired: DesiredState,
    exits: Exits,
    *,
    shared: Mapping[Team, int],
    is_policed: bool,
) -> _Request:
    levels = []
    for direction in Direction:
        has_levels = desired.directions[direction].levels is not None
        for number, rule in enumerate(pod.rules[direction]):
            level = level_of(rule, pod.level, pod.limits_bps[direction]) if has_levels else pod.level
            needs_class = level is not pod.level or rule.minimum_bps or rule.maximum_bps
            if needs_class and pod_rules.can_match(rule, direction) and not _is_too_small(pod, direction):
                levels.append((direction, number, level))
    return _Request(
        owner=owner,
        pod=pod,
        levels=tuple(levels),
        exits=exits if pod.packet_rates.tx or is_policed else NO_EXITS,
        is_policed=is_policed,
        shared_minor=_shared_minor(pod, shared),
    )


def _shared_minor(pod: DesiredPod, shared: Mapping[Team, int]) -> int:
    return 0 if pod.team is None else shared.get(pod.team, 0)


def _replaced(
    requests: Iterable[_Request], leaves: Mapping[ClassName, int], allocator: MinorAllocator
) -> set[ClassName]:
    """Return the rule classes whose rule changed. If reused, they would apply new rates to the old rule's packets."""
    return {
        ClassName(request.owner, direction, item)
        for request in requests
        for direction, item, _level in request.levels
        if allocator.is_replaced(
            request.owner, direction, item, request.pod.rules[direction][item], leaf=leaves[request.leaf]
        )
    }


def _is_too_small(pod: DesiredPod, direction: Direction) -> bool:
    """Check whether a limit is too small to divide: each leaf may always send at its own minimum rate."""
    limit_bps = pod.limits_bps[direction]
    return limit_bps is not None and limit_bps < _MIN_SHARE_BPS * (len(pod.rules[direction]) + 1)


def _parent(request: _Request, level: Level, groups: Mapping[ClassName, int]) -> int:
    if level is request.pod.level:
        return groups[request.leaf]
    return handles.LEVELS[level]


def _names(request: _Request) -> Iterator[ClassName]:
    yield request.leaf
    if request.has_group:
        yield request.group
    for direction, item, _level in request.levels:
        yield ClassName(request.owner, direction, item)


# Cached because building the chains takes an eighth of the planning time at 4,000 rule classes.
@lru_cache(maxsize=2048)
def _ruled(request: _Request, assigned: tuple[int, ...]) -> RuledPod:
    minors = dict(zip(_names(request), assigned, strict=True))
    pod = request.pod
    leaf = minors[request.leaf]
    group = minors[request.group] if request.has_group else 0

    def pod_classes(direction: Direction) -> PodClasses:
        rule_classes = tuple(_rule_classes(request, direction, minors))
        limit_bps = pod.limits_bps[direction]
        return PodClasses(
            leaf=leaf,
            group=group,
            level=pod.level,
            limit_bps=limit_bps,
            rule_classes=rule_classes,
            extras=Extras.of(pod, direction),
            is_policed=request.is_policed and direction is Direction.TX,
        )

    classes = PerDirection(tx=pod_classes(Direction.TX), rx=pod_classes(Direction.RX))
    names = {group: f"{pod.name} (all traffic)"} if group else {}
    for direction in Direction:
        for rule_class in classes[direction].rule_classes:
            names[rule_class.minor] = f"{pod.name}, {direction.pod_word} rule {rule_class.item}"
    chains = {
        RulesKey(direction, leaf): _chain(request, direction, classes[direction])
        for direction in Direction
        if pod.rules[direction] or pod.packet_rates[direction] or classes[direction].is_policed
    }
    return RuledPod(pod=pod, leaf=leaf, classes=classes, chains=chains, names=names)


def _rule_classes(
    request: _Request, direction: Direction, minors: Mapping[ClassName, int]
) -> Iterator[RuleClass]:
    rules = request.pod.rules[direction]
    for rule_direction, item, level in request.levels:
        if rule_direction is direction:
            yield RuleClass(
                item=item,
                minor=minors[ClassName(request.owner, direction, item)],
                level=level,
                minimum_bps=rules[item].minimum_bps or 0,
                maximum_bps=rules[item].maximum_bps,
            )


def _chain(request: _Request, direction: Direction, pod_classes: PodClasses) -> RulesSpec:
    minors = {rule_class.item: rule_class.minor for rule_class in pod_classes.rule_classes}
    items = [(rule, minors.get(number, 0)) for number, rule in enumerate(request.pod.rules[direction])]
    is_addressed = bool(request.pod.addresses) and not request.pod.host_network
    packet_rate = packet_rates.rule(request.pod, direction, request.exits)
    return pod_rules.rules_spec(
        direction,
        request.owner,
        items,
        is_addressed=is_addressed,
        packet_rate=packet_rate,
        policers=_policers(request, pod_classes.leaf) if pod_classes.is_policed else None,
    )


def _policers(request: _Request, leaf: int) -> Policers:
    pod = request.pod
    limits = []
    if pod.limits_bps.tx:
        limits.append(Limit(leaf, pod.limits_bps.tx, pod.burst_bytes.tx or 0))
    if shared_bps := pod.shared_bps(Direction.TX):
        limits.append(Limit(request.shared_minor, shared_bps))
    rates_bps = [limit.rate_bps for limit in limits]
    rates_bps += [rule.maximum_bps for rule in pod.rules.tx if rule.maximum_bps]
    return Policers(
        limits=tuple(limits),
        leaving=request.exits.match(pod),
        sender=request.shared_minor or leaf,
        lowest_bps=min(rates_bps),
    )


def rates_within(rates: Sequence[int], limit_bps: int | None, *, min_bps: int) -> list[int]:
    """Scale leaf rates so that their sum stays within a limit, because a leaf within its rate ignores its parent.

    No rate falls below `min_bps`. The limit must be at least `min_bps` per leaf.
    """
    excess = [max(rate - min_bps, 0) for rate in rates]
    total_bps = sum(excess)
    if limit_bps is None or min_bps * len(rates) + total_bps <= limit_bps:
        return [min_bps + rate for rate in excess]
    available_bps = limit_bps - min_bps * len(rates)
    return [min_bps + rate * available_bps // total_bps for rate in excess]

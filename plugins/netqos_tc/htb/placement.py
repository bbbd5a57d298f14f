"""Assign workloads to leaf classes and build the map elements that classify their packets."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

from netqos.model.desired import DesiredPod, DesiredState, Team
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction
from netqos.model.weights import Sharer
from netqos_tc.classifier import owners, packet_rates
from netqos_tc.classifier.table import owner_of
from netqos_tc.htb import rule_classes
from netqos_tc.htb.classids import MinorAllocator
from netqos_tc.htb.leaves import Member, SharedClass
from netqos_tc.htb.rule_classes import RuledPod
from netqos_tc.model import handles
from netqos_tc.model.keys import ADDRESS_MAPS, ElementKey, Key
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import ElementSpec, Spec


@dataclass(frozen=True, kw_only=True)
class Placement:
    """The workloads by leaf minor, the map elements, and the workloads that have rules.

    `moved_bursts` are the new classes of workloads with a burst that are leaving another leaf. `shared` has the
    minor of each team's class.
    """

    pods: Mapping[int, DesiredPod]
    elements: Mapping[Key, Spec]
    ruled: tuple[RuledPod, ...] = ()
    moved_bursts: frozenset[int] = frozenset()
    shared: Mapping[Team, int] = field(default_factory=dict)

    def member(self, leaf: int, direction: Direction) -> Member:
        """Return the settings of a workload's leaf, with its place below its team's class."""
        pod = self.pods[leaf]
        member = Member.of(pod, direction)
        team = pod.team
        if team is None:
            return member
        shared = SharedClass(self.shared[team], pod.level, pod.shared_bps(direction))
        return replace(member, shared=shared)

    @property
    def sharers(self) -> dict[int, Sharer]:
        """The workload and the level of each leaf, also of the rules' leaves."""
        rules = {
            rule_class.minor: Sharer(ruled_pod.pod.uid, rule_class.level)
            for ruled_pod in self.ruled
            for direction in Direction
            for rule_class in ruled_pod.classes[direction].rule_classes
        }
        return {leaf: Sharer(pod.uid, pod.level) for leaf, pod in self.pods.items()} | rules

    @cached_property
    def sources(self) -> Mapping[int, tuple[str, ...]]:
        """The source addresses of each workload, by leaf minor."""
        return self._addresses(Direction.TX)

    @cached_property
    def destinations(self) -> Mapping[int, tuple[str, ...]]:
        """The destination addresses of each workload, by leaf minor."""
        return self._addresses(Direction.RX)

    def _addresses(self, direction: Direction) -> Mapping[int, tuple[str, ...]]:
        maps = ADDRESS_MAPS[direction, 4], ADDRESS_MAPS[direction, 6]
        addresses_by_minor: dict[int, tuple[str, ...]] = {}
        for key, spec in self.elements.items():
            if isinstance(key, ElementKey) and key.map in maps and isinstance(spec, ElementSpec):
                addresses_by_minor[spec.minor] = (*addresses_by_minor.get(spec.minor, ()), str(key.value))
        return addresses_by_minor


def place(
    desired: DesiredState, claims: owners.Ownership, observed: TcObserved, *, polices_sums: bool
) -> Placement:
    """Assign a leaf to every workload that owns an nft element. `polices_sums` is as in `rule_classes.assign`."""
    claimed = set(claims.owners.values())
    pods = {owner: pod for pod in desired.pods if (owner := owner_of(pod.uid)) in claimed}
    allocator = MinorAllocator(observed, keep=not (desired.complete or desired.is_policy_known))
    needs_exits = polices_sums or any(pod.packet_rates.tx is not None for pod in pods.values())
    exits = packet_rates.find_exits(desired, observed.devices) if needs_exits else packet_rates.NO_EXITS
    sharing = {
        Team(limit.namespace, limit.level): members
        for limit, all_pods in desired.shared_limits.items()
        if (members := [owner for pod in all_pods if (owner := owner_of(pod.uid)) in pods])
    }
    shared = allocator.assign_shared(sharing)
    leaves, ruled = rule_classes.assign(
        desired, pods, allocator, exits, shared=shared, polices_sums=polices_sums
    )
    minors = {name.owner: minor for name, minor in leaves.items()}
    moved = {
        minor
        for name, minor in leaves.items()
        if pods[name.owner].burst_bytes != NO_LIMITS and observed.last_minors.get(name, minor) != minor
    }
    return Placement(
        pods={minors[owner]: pod for owner, pod in pods.items()},
        elements={
            key: ElementSpec(minor=minors.get(owner, handles.CRITICAL), owner=owner)
            for key, owner in claims.owners.items()
        },
        ruled=tuple(ruled),
        shared=shared,
        moved_bursts=frozenset(moved | {pod.classes.tx.group for pod in ruled if pod.leaf in moved}),
    )

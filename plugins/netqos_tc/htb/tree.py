"""Build one device's HTB tree: the total, the levels, the fixed leaves, the workload leaves and the filters.

An uplink has leaves for the host and for control frames. The IFB has neither, but an unlimited leaf for traffic within
the node. Its leaf for the host's downloads is built like a workload's.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from netqos.model.levels import Direction, Level, PerLevel
from netqos_tc.htb import params, queue_lengths
from netqos_tc.htb.adjustable import AdjustableClasses
from netqos_tc.htb.leaves import (
    FlowQueues,
    LeafFactory,
    Member,
    SharedClass,
    TreeParameters,
    cached_rule_specs,
    class_spec,
    leaf_factory,
)
from netqos_tc.htb.params import Shape
from netqos_tc.htb.rule_classes import PodClasses
from netqos_tc.htb.shared_limits import factory_below, shared_class
from netqos_tc.model import handles
from netqos_tc.model.handles import kind_on
from netqos_tc.model.keys import ClassKey, FilterKey, Key, QueueKey, RootKey
from netqos_tc.model.specs import ClassSpec, FilterSpec, LeafQueueSpec, RootSpec, Spec, U32Match

# The filters match EtherTypes, not address families. They catch frames that bypass nftables: ARP, LLDP, LACP, and
# packets sent without a source address (DHCP from a packet socket, duplicate address detection).
_ANY: Final = (U32Match(value=0, mask=0, offset=0),)
_NO_SOURCE4: Final = (U32Match(value=0, mask=0xFFFFFFFF, offset=12),)
_NO_SOURCE6: Final = tuple(U32Match(value=0, mask=0xFFFFFFFF, offset=offset) for offset in (8, 12, 16, 20))


def _tagged(protocol: int, *matches: U32Match) -> FilterSpec:
    """Build a filter for VLAN frames: their protocol is 802.1Q, and the inner one precedes the network header."""
    inner = U32Match(value=protocol, mask=0xFFFF, offset=-4)
    return FilterSpec(protocol=0x8100, matches=(inner, *matches), minor=handles.CONTROL)


CONTROL_FILTERS: Final = {
    1: FilterSpec(protocol=0x0806, matches=_ANY, minor=handles.CONTROL),
    2: FilterSpec(protocol=0x88CC, matches=_ANY, minor=handles.CONTROL),
    3: FilterSpec(protocol=0x8809, matches=_ANY, minor=handles.CONTROL),
    4: FilterSpec(protocol=0x0800, matches=_NO_SOURCE4, minor=handles.CONTROL),
    5: FilterSpec(protocol=0x86DD, matches=_NO_SOURCE6, minor=handles.CONTROL),
    6: _tagged(0x0806),
    7: _tagged(0x0800, *_NO_SOURCE4),
    8: _tagged(0x86DD, *_NO_SOURCE6),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Tree:
    """The objects of one device, and the classes that the control loop adjusts (None with levels off).

    All leaves of the `split_levels` split GSO packets.
    """

    specs: Mapping[Key, Spec]
    adjustable: AdjustableClasses | None
    split_levels: frozenset[Level]


def root_spec(ifindex: int) -> RootSpec:
    """Return the desired root qdisc of a device."""
    return RootSpec(default_minor=kind_on(ifindex).default_minor)


def build_tree(
    parameters: TreeParameters,
    members: Mapping[int, Member],
    observed: Mapping[int, ClassSpec],
    ruled_pods: Sequence[PodClasses] = (),
) -> Tree:
    """Build the tree of one device.

    `members` is keyed by minor, and `ruled_pods` covers those with rules. `observed` holds the current inner classes,
    so that the control loop's adjustments are kept.
    """
    leaves = len(members) + sum(len(pod_classes.rule_classes) for pod_classes in ruled_pods)
    parameters = replace(parameters, leaf_memory_bytes=queue_lengths.leaf_memory_bytes(leaves))
    factory = leaf_factory(parameters, members, ruled_pods)
    builder = _TreeBuilder(factory)
    specs: dict[Key, Spec] = {RootKey(parameters.ifindex): root_spec(parameters.ifindex)}
    adjustable = builder.add_inner(specs, observed)
    if kind_on(parameters.ifindex).direction is Direction.TX:
        builder.add_host(specs)
    else:
        builder.add_local(specs)
    builder.add_unknown(specs)
    ruled_by_leaf = {pod_classes.leaf: pod_classes for pod_classes in ruled_pods}
    for shared, sharing in _by_shared_class(members).items():
        ruled = [ruled_by_leaf[minor] for minor in sharing if minor in ruled_by_leaf]
        below = factory
        if shared is not None:
            below = factory_below(shared, factory, sharing, ruled)
            specs[ClassKey(parameters.ifindex, shared.minor)] = shared_class(shared, factory, below)
        _add_members(specs, below, sharing, ruled)
    has_policers = any(pod_classes.is_policed for pod_classes in ruled_pods)
    if has_policers or any(member.extras.packet_rate for member in members.values()):
        builder.add_drop(specs)
    builder.weigh_downloads(specs)
    return Tree(
        specs=specs,
        adjustable=adjustable if parameters.bands is not None else None,
        split_levels=frozenset(filter(parameters.splits, Level)),
    )


def _by_shared_class(members: Mapping[int, Member]) -> dict[SharedClass | None, dict[int, Member]]:
    groups: dict[SharedClass | None, dict[int, Member]] = {}
    for minor, member in members.items():
        groups.setdefault(member.shared, {})[minor] = member
    return groups


def _add_members(
    specs: dict[Key, Spec], factory: LeafFactory, members: Mapping[int, Member], ruled: Sequence[PodClasses]
) -> None:
    """Add the workloads' leaves, computing each combination of level and limit once, and their rule classes."""
    computed: dict[Member, tuple[ClassSpec, LeafQueueSpec]] = {}
    ifindex = factory.parameters.ifindex
    for minor, member in members.items():
        if member not in computed:
            computed[member] = factory.with_long_queue(member.long_queue_ms).member(member)
        specs[ClassKey(ifindex, minor)], specs[QueueKey(ifindex, minor)] = computed[member]
    for pod_classes in ruled:
        long_queue_ms = members[pod_classes.leaf].long_queue_ms
        specs.update(cached_rule_specs(factory.with_long_queue(long_queue_ms), pod_classes))


class _TreeBuilder:
    """Adds the parts of one tree to a dict of specs."""

    def __init__(self, factory: LeafFactory) -> None:
        self._factory = factory
        self._parameters = factory.parameters
        self._kind = factory.kind
        self._mtu = factory.parameters.mtu

    def add_inner(self, specs: dict[Key, Spec], observed: Mapping[int, ClassSpec]) -> AdjustableClasses:
        """Add the total and the levels with the control loop's adjustments; return them as planned."""
        total = class_spec(
            self._kind.root,
            params.inner_shape(self._parameters.capacity_bps, self._parameters.capacity_bps, mtu=self._mtu),
        )
        l0, l1, l2 = (self._level(level) for level in Level)
        planned = AdjustableClasses(
            total=total,
            levels=PerLevel(l0, l1, l2),
            mtu=self._mtu,
            has_room=self._kind.direction is Direction.RX and self._parameters.total_bps is not None,
            parts=self._parameters.parts,
        )
        adjusted = planned.adopt_loop_state(observed) if self._parameters.bands is not None else planned
        for minor, spec in adjusted.classes.items():
            self._put(specs, minor, spec)
        return planned

    def add_host(self, specs: dict[Key, Spec]) -> None:
        """Add an uplink's host and critical leaves, and the control leaf with its filters."""
        l0_bps = self._parameters.ceiling_bps(Level.L0)
        rate_bps = self._factory.rates[Level.L0].host_bps
        # Each of the two leaves shares its rate with its leaf for thin flows.
        host = self._factory.shape(Level.L0, rate_bps // 2, l0_bps)
        for minor in handles.HOST_LEAVES:
            self._put_leaf(specs, minor, Level.L0, host, prio=0, weight=params.HOST_WEIGHT)
            self._put_queue(specs, minor, Level.L0)
        control = params.control_shape(self._parameters.capacity_bps, mtu=self._mtu)
        parent = self._kind.class_id(handles.TOTAL)
        quantum = params.quantum(self._mtu)
        self._put(specs, handles.CONTROL, class_spec(parent, control, prio=0, quantum=quantum))
        specs[QueueKey(self._parameters.ifindex, handles.CONTROL)] = LeafQueueSpec(
            limit=max(queue_lengths.CONTROL_QUEUE, params.frame_bytes(self._mtu))
        )
        if self._parameters.filters:
            ifindex = self._parameters.ifindex
            specs.update({FilterKey(ifindex, number): spec for number, spec in CONTROL_FILTERS.items()})

    def add_local(self, specs: dict[Key, Spec]) -> None:
        """Add the IFB's leaf for traffic within the node."""
        shape = params.local_shape(mtu=self._mtu)
        quantum = params.quantum(self._mtu, weight=params.HOST_WEIGHT)
        self._put(specs, handles.LOCAL, class_spec(self._kind.root, shape, prio=0, quantum=quantum))
        specs[QueueKey(self._parameters.ifindex, handles.LOCAL)] = LeafQueueSpec(
            limit=queue_lengths.LOCAL_QUEUE
        )

    def add_drop(self, specs: dict[Key, Spec]) -> None:
        """Add the leaf for packets above a packet rate or a policer's. No packet fits its queue."""
        shape = params.local_shape(mtu=self._mtu)
        quantum = params.quantum(self._mtu)
        self._put(specs, handles.DROP, class_spec(self._kind.root, shape, prio=0, quantum=quantum))
        specs[QueueKey(self._parameters.ifindex, handles.DROP)] = LeafQueueSpec(limit=1)

    def add_unknown(self, specs: dict[Key, Spec]) -> None:
        """Add the leaf for unclassified traffic."""
        l1_bps = self._parameters.ceiling_bps(Level.L1)
        rate_bps = self._factory.rates[Level.L1].pod_bps
        unknown = self._factory.shape(Level.L1, rate_bps, l1_bps)
        self._put_leaf(specs, handles.UNKNOWN, Level.L1, unknown, prio=self._parameters.prio(Level.L1))
        self._put_queue(specs, handles.UNKNOWN, Level.L1)

    def weigh_downloads(self, specs: dict[Key, Spec]) -> None:
        """Give the host's downloads the host's weight, so that a storage read waits less behind an image pull."""
        for level, minor in handles.DOWNLOADS.items():
            key = ClassKey(self._parameters.ifindex, minor)
            if isinstance(leaf := specs.get(key), ClassSpec):
                specs[key] = replace(leaf, quantum=self._factory.quanta[level] * params.HOST_WEIGHT)

    def _level(self, level: Level) -> ClassSpec:
        shape = params.inner_shape(
            self._parameters.guarantee_bps(level), self._parameters.ceiling_bps(level), mtu=self._mtu
        )
        return class_spec(self._kind.class_id(handles.TOTAL), shape)

    def _put(self, specs: dict[Key, Spec], minor: int, spec: ClassSpec) -> None:
        specs[ClassKey(self._parameters.ifindex, minor)] = spec

    def _put_leaf(
        self, specs: dict[Key, Spec], minor: int, level: Level, shape: Shape, *, prio: int, weight: int = 1
    ) -> None:
        self._put(specs, minor, self._factory.leaf(level, shape, prio=prio, weight=weight))

    def _put_queue(self, specs: dict[Key, Spec], minor: int, level: Level) -> None:
        parameters = self._parameters
        if minor in handles.THIN_LEAVES.values():  # they have no bulk flow to set apart
            parameters = replace(parameters, flow_queues=FlowQueues.NONE)
        specs[QueueKey(parameters.ifindex, minor)] = parameters.queue(
            level, parameters.assured_bps(level, None), ceiling_bps=parameters.ceiling_bps(level)
        )

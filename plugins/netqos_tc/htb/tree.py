"""The HTB tree of one device as specs: total, levels, fixed leaves, a leaf for each workload, filters. Pure.

The IFB's tree differs from an uplink's in what is not the workloads': it has a leaf beside the total for what never
left the node, and none of the node's own, whose packets are not received through it.

The filters on an uplink's root, for frames that no rule of nft meets. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from netqos.model.levels import Direction, Level, PerLevel
from netqos_tc.htb import params, queue_lengths
from netqos_tc.htb.adjustable import Steered
from netqos_tc.htb.leaves import Basis, Ground, Member, basis, branch_specs, made_class
from netqos_tc.htb.params import Shape
from netqos_tc.htb.rule_classes import Branch
from netqos_tc.model import handles
from netqos_tc.model.handles import kind_on
from netqos_tc.model.keys import ClassKey, FilterKey, Key, QueueKey, RootKey
from netqos_tc.model.specs import ClassSpec, FilterSpec, LeafQueueSpec, RootSpec, Spec, U32Match

# Ethernet protocol numbers (not address families, which would install filters for AX.25). These frames pass no nft:
# ARP, LLDP, LACP, and what a host sends without an address (DHCP by a packet socket, duplicate address detection).
_ANY: Final = (U32Match(value=0, mask=0, offset=0),)
_NO_SOURCE4: Final = (U32Match(value=0, mask=0xFFFFFFFF, offset=12),)
_NO_SOURCE6: Final = tuple(U32Match(value=0, mask=0xFFFFFFFF, offset=offset) for offset in (8, 12, 16, 20))


def _tagged(protocol: int, *matches: U32Match) -> FilterSpec:
    """The same from a VLAN on the uplink: to filters its protocol is 802.1Q, and its own stands before its header."""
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
    """All objects of one device, and what of them the loop moves (None: nothing is shaped by level)."""

    specs: Mapping[Key, Spec]
    steered: Steered | None


def root_spec(ifindex: int) -> RootSpec:
    """The root of the tree that a device has or may get."""
    return RootSpec(default_minor=kind_on(ifindex).default_minor)


def tree(
    ground: Ground,
    members: Mapping[int, Member],
    met: Mapping[int, ClassSpec],
    branches: Sequence[Branch] = (),
) -> Tree:
    """The tree on one device. `members` by minor; `met` are its classes as observed, some of which the loop moves.

    `branches` are the workloads among `members` that have rules.
    """
    on = basis(ground, members, branches)
    plot = _Plot(on)
    specs: dict[Key, Spec] = {RootKey(ground.ifindex): root_spec(ground.ifindex)}
    steered = plot.add_inner(specs, met)
    if kind_on(ground.ifindex).direction is Direction.TX:
        plot.add_nodes_own(specs)
    else:
        plot.add_local(specs)
    plot.add_unknown(specs)
    plot.add_members(specs, members)
    for branch in branches:
        specs.update(branch_specs(on, branch))
    return Tree(specs=specs, steered=steered if ground.bands is not None else None)


class _Plot:
    """One tree while it is laid out."""

    def __init__(self, on: Basis) -> None:
        self._basis = on
        self._ground = on.ground
        self._kind = on.kind
        self._mtu = on.ground.mtu

    def add_inner(self, specs: dict[Key, Spec], met: Mapping[int, ClassSpec]) -> Steered:
        """The total and the levels, the moved ones as the loop left them; as they are planned."""
        total = made_class(
            self._kind.root, params.inner_shape(self._ground.most_bps, self._ground.most_bps, mtu=self._mtu)
        )
        l0, l1, l2 = (self._level(level) for level in Level)
        planned = Steered(
            total=total,
            levels=PerLevel(l0, l1, l2),
            mtu=self._mtu,
            has_room=self._kind.direction is Direction.RX and self._ground.total_bps is not None,
            parts=self._ground.parts,
        )
        left = planned.as_left(met) if self._ground.bands is not None else planned
        for minor, spec in left.classes.items():
            self._put(specs, minor, spec)
        return planned

    def add_nodes_own(self, specs: dict[Key, Spec]) -> None:
        """What an uplink has for the node itself: two leaves under L0, and one that the control filters lead to."""
        l0_bps = self._ground.ceiling_bps(Level.L0)
        rate_bps = self._basis.rates[Level.L0].host_bps
        host = params.leaf_shape(Level.L0, rate_bps, l0_bps, mtu=self._mtu)
        for minor in (handles.HOST, handles.CRITICAL):
            self._put_leaf(specs, minor, Level.L0, host, prio=0, weight=params.HOST_WEIGHT)
            self._put_queue(specs, minor, Level.L0)
        control = params.control_shape(self._ground.most_bps, mtu=self._mtu)
        parent = self._kind.class_id(handles.TOTAL)
        quantum = params.quantum(self._mtu)
        self._put(specs, handles.CONTROL, made_class(parent, control, prio=0, quantum=quantum))
        specs[QueueKey(self._ground.ifindex, handles.CONTROL)] = LeafQueueSpec(
            limit=queue_lengths.CONTROL_QUEUE
        )
        if self._ground.filters:
            ifindex = self._ground.ifindex
            specs.update({FilterKey(ifindex, number): spec for number, spec in CONTROL_FILTERS.items()})

    def add_local(self, specs: dict[Key, Spec]) -> None:
        """The IFB's leaf for what never left the node."""
        shape = params.local_shape(mtu=self._mtu)
        quantum = params.quantum(self._mtu, weight=params.HOST_WEIGHT)
        self._put(specs, handles.LOCAL, made_class(self._kind.root, shape, prio=0, quantum=quantum))
        specs[QueueKey(self._ground.ifindex, handles.LOCAL)] = LeafQueueSpec(limit=queue_lengths.LOCAL_QUEUE)

    def add_unknown(self, specs: dict[Key, Spec]) -> None:
        """The leaf of what nobody claims."""
        l1_bps, rate_bps = self._ground.ceiling_bps(Level.L1), self._basis.rates[Level.L1].pod_bps
        unknown = params.leaf_shape(Level.L1, rate_bps, l1_bps, mtu=self._mtu)
        self._put_leaf(specs, handles.UNKNOWN, Level.L1, unknown, prio=self._ground.prio(Level.L1))
        self._put_queue(specs, handles.UNKNOWN, Level.L1)

    def add_members(self, specs: dict[Key, Spec], members: Mapping[int, Member]) -> None:
        """The workloads' leaves: the same for all that have one level and limit."""
        made: dict[tuple[Level, int | None], tuple[ClassSpec, LeafQueueSpec]] = {}
        ifindex = self._ground.ifindex
        for minor, one in members.items():
            place = one.level, one.limit_bps
            if place not in made:
                made[place] = self._basis.member(one)
            specs[ClassKey(ifindex, minor)], specs[QueueKey(ifindex, minor)] = made[place]

    def _level(self, level: Level) -> ClassSpec:
        shape = params.inner_shape(
            self._ground.guarantee_bps(level), self._ground.ceiling_bps(level), mtu=self._mtu
        )
        return made_class(self._kind.class_id(handles.TOTAL), shape)

    def _put(self, specs: dict[Key, Spec], minor: int, spec: ClassSpec) -> None:
        specs[ClassKey(self._ground.ifindex, minor)] = spec

    def _put_leaf(
        self, specs: dict[Key, Spec], minor: int, level: Level, shape: Shape, *, prio: int, weight: int = 1
    ) -> None:
        self._put(specs, minor, self._basis.leaf(level, shape, prio=prio, weight=weight))

    def _put_queue(self, specs: dict[Key, Spec], minor: int, level: Level) -> None:
        ground = self._ground
        specs[QueueKey(ground.ifindex, minor)] = ground.queue(
            ground.countable_bps(level, None), ceiling_bps=ground.ceiling_bps(level)
        )

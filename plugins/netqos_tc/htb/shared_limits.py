"""Build the class of a namespace's shared limit, and fit the classes below it.

A class within its own rate ignores its parents. So the limit is only the class's ceiling, or it would be taken from
other levels; and the planned rates below it stay within half of it, like those below a level.

The pods' queues are sized for the limit.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from fractions import Fraction

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos_tc.htb import params, rounds
from netqos_tc.htb.leaves import LeafFactory, Member, SharedClass, class_spec, leaf_factory
from netqos_tc.htb.rule_classes import PodClasses
from netqos_tc.model.specs import ClassSpec


def factory_below(
    shared: SharedClass, tree: LeafFactory, members: Mapping[int, Member], ruled_pods: Sequence[PodClasses]
) -> LeafFactory:
    """Return the factory for the `members` below a shared limit, which see it as their level's band."""
    bands, limit_bps, level = tree.parameters.bands, shared.limit_bps, shared.level
    if bands is None or limit_bps is None:
        return replace(tree, shared=shared._replace(limit_bps=None))
    band = Band(
        guarantee_bps=min(bands[level].guarantee_bps, limit_bps),
        ceiling_bps=min(bands[level].ceiling_bps, limit_bps),
    )
    narrowed = PerLevel(*(band if other is level else bands[other] for other in Level))
    own = leaf_factory(replace(tree.parameters, bands=narrowed), members, ruled_pods)
    # The quantum is also a pod's weight in its level. `netqos_tc.htb.own_rates` makes up for a smaller one.
    turn_bytes = rounds.turn_bytes(limit_bps, mtu=tree.parameters.mtu)
    quanta = (
        tree.quanta.map(lambda size: min(size, turn_bytes)) if own.parameters.splits(level) else tree.quanta
    )
    # The budget of the whole level still applies.
    return replace(
        own,
        shared=shared,
        quanta=quanta,
        rates=PerLevel(
            *(min(pair, key=lambda rates: rates.pod_bps) for pair in zip(own.rates, tree.rates, strict=True))
        ),
        admitted=PerLevel(
            *(
                min(pair, key=lambda part: Fraction(*part))
                for pair in zip(own.admitted, tree.admitted, strict=True)
            )
        ),
    )


def shared_class(shared: SharedClass, tree: LeafFactory, below: LeafFactory) -> ClassSpec:
    """Build the class. It has the lowest rate, and an L1 leaf's small burst, which fits that rate."""
    ceiling_bps = below.parameters.ceiling_bps(shared.level)
    small = params.leaf_shape(Level.L1, 0, ceiling_bps, mtu=tree.parameters.mtu)
    cbuffer = tree.shape(shared.level, 0, ceiling_bps).cbuffer
    return class_spec(tree.parent(shared.level), replace(small, cbuffer=cbuffer))

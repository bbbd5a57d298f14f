"""Build the class of a namespace's shared limit, and fit the classes below it.

A class within its own rate ignores its parents. So the limit is only the class's ceiling, or it would be taken from
other levels; and the rates below it stay within half of it, as those below a level stay within half of its guarantee.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from typing import Final

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos.model.quantities import bytes_per_s
from netqos_tc.htb import params, queue_lengths
from netqos_tc.htb.leaves import LeafFactory, Member, SharedClass, class_spec, leaf_factory
from netqos_tc.htb.rule_classes import PodClasses
from netqos_tc.model.specs import ClassSpec

_ROUND_MS: Final = 2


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
    quantum = _quantum(limit_bps, mtu=tree.parameters.mtu)
    own = leaf_factory(replace(tree.parameters, bands=narrowed, equal_quantum=quantum), members, ruled_pods)
    # The budget of the whole level still applies.
    return replace(
        own,
        shared=shared,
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


def _quantum(limit_bps: int, *, mtu: int) -> int:
    """Return 2 ms of the limit in bytes, but at least a frame and at most a GSO packet.

    A light pod waits for each greedy pod's whole quantum. The usual one would take 12 ms at 10 Mbit/s.
    """
    size = bytes_per_s(limit_bps) * _ROUND_MS // 1000
    return min(max(size, params.frame_bytes(mtu)), queue_lengths.gso_bytes(mtu))


def shared_class(shared: SharedClass, tree: LeafFactory, below: LeafFactory) -> ClassSpec:
    """Build the class. It has the lowest rate, and an L1 leaf's small burst, which fits that rate."""
    ceiling_bps = below.parameters.ceiling_bps(shared.level)
    return class_spec(
        tree.parent(shared.level), params.leaf_shape(Level.L1, 0, ceiling_bps, mtu=tree.parameters.mtu)
    )

"""Build a team's HTB class, and fit the pods' classes below its shared limit.

A *shared limit* caps what the pods of one namespace send or receive together in a priority level. It is a class between
the level and the pods' leaves. But a class within its rate ignores its parents, which has two consequences:

- The limit is the class's ceiling, and the class's rate is close to zero. If the limit were its rate, the pods could
  send that much even when their level has nothing left, at the expense of the other levels.
- The planned rates of the leaves stay within half of the limit, as those below a level stay within half of its
  guarantee.

So the leaves are built as if their level's *band*, its guarantee and ceiling, ended at the limit. That also sizes their
queues for the limit.

Example: L1 is guaranteed 300 Mbit/s and may use 1 Gbit/s. A namespace in it has three pods and a shared limit of
30 Mbit/s. The limit's class gets a ceiling of 30 Mbit/s. Its rate is only 256 bit/s, the lowest that a leaf can have
(`params.smallest_leaf_bps`). An L1 leaf is planned at 1/8192 of its band's guarantee, but at no less than 8 kbit/s
(`params.leaf_rates`).

                         other pods of the level        the three pods
    band                 300 Mbit/s to 1 Gbit/s         30 Mbit/s to 30 Mbit/s
    the leaf's rate      300 Mbit/s / 8192 = 37 kbit/s  8 kbit/s, because 30 Mbit/s / 8192 is less
    the leaf's quantum   68 KiB, one GSO packet         7,500 bytes, which is 2 ms of the limit
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from fractions import Fraction

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos_tc.htb import params, rounds
from netqos_tc.htb.leaves import LeafFactory, Member, SharedClass, class_spec, leaf_factory
from netqos_tc.htb.params import LeafRates
from netqos_tc.htb.rule_classes import PodClasses
from netqos_tc.model.specs import ClassSpec


def factory_below(
    shared: SharedClass,
    tree_factory: LeafFactory,
    members: Mapping[int, Member],
    ruled_pods: Sequence[PodClasses],
) -> LeafFactory:
    """Return the factory that builds the leaves below a shared limit. `tree_factory` builds the tree's other leaves.

    `members` are the pods that share the limit, and `ruled_pods` are those of them that have traffic rules.
    """
    parameters = tree_factory.parameters
    if parameters.bands is None or shared.limit_bps is None:
        # Levels are off, or this direction has no limit. The class is still the leaves' parent, because a
        # minor has the same parent in all trees.
        return replace(tree_factory, shared=shared._replace(limit_bps=None))

    # 1. Plan the leaves as if the limit were their whole level.
    bands = _narrow_band(parameters.bands, shared.level, shared.limit_bps)
    limit_factory = leaf_factory(replace(parameters, bands=bands), members, ruled_pods)

    # 2. Under a low limit the leaves split GSO packets, so their turns can be short enough for the limit. But
    # the quantum is also a pod's weight in its level. `netqos_tc.htb.own_rates` makes up for a smaller one.
    quanta = tree_factory.quanta
    if limit_factory.parameters.splits(shared.level):
        turn_bytes = rounds.turn_bytes(shared.limit_bps, mtu=parameters.mtu)
        quanta = quanta.map(lambda quantum: min(quantum, turn_bytes))

    # 3. The budget of the whole level still applies, so no leaf or rule gets more than outside the limit.
    # `admitted` is the fraction of its minimum rate that each traffic rule gets, if not all minimums fit.
    rates = _lower_rates(limit_factory.rates, tree_factory.rates)
    admitted = _lower_fractions(limit_factory.admitted, tree_factory.admitted)
    return replace(limit_factory, shared=shared, quanta=quanta, rates=rates, admitted=admitted)


def shared_class(shared: SharedClass, tree_factory: LeafFactory, limit_factory: LeafFactory) -> ClassSpec:
    """Build a team's class. `limit_factory` is the result of `factory_below`."""
    ceiling_bps = limit_factory.parameters.ceiling_bps(shared.level)

    # A rate of 0 yields the lowest rate that a leaf can have. The kernel stores a burst as a time at that
    # rate, of at most 275 s. The two frames of an L1 leaf's burst fit, but L0's 16 KiB would not. So the
    # class is shaped like an L1 leaf, whatever its level.
    shape = params.leaf_shape(Level.L1, 0, ceiling_bps, mtu=tree_factory.parameters.mtu)

    # In a full level the class sends only in its leaves' turns. To reach its ceiling, it must save up the
    # ceiling's tokens between them. So it gets the cburst of any class below the level, which covers two turns.
    cbuffer = tree_factory.shape(shared.level, 0, ceiling_bps).cbuffer
    if shared.limit_bps is None:  # the class must then pass whatever its level does
        cbuffer = max(cbuffer, params.inner_shape(0, ceiling_bps, mtu=tree_factory.parameters.mtu).cbuffer)
    return class_spec(tree_factory.parent(shared.level), replace(shape, cbuffer=cbuffer))


def _narrow_band(bands: PerLevel[Band], level: Level, limit_bps: int) -> PerLevel[Band]:
    """Return `bands` with the guarantee and ceiling of one level cut to a limit."""
    narrowed = Band(
        guarantee_bps=min(bands[level].guarantee_bps, limit_bps),
        ceiling_bps=min(bands[level].ceiling_bps, limit_bps),
    )
    return PerLevel(*(narrowed if other is level else bands[other] for other in Level))


def _lower_rates(first: PerLevel[LeafRates], second: PerLevel[LeafRates]) -> PerLevel[LeafRates]:
    """Return for each level the leaf rates that give a pod less."""
    pairs = zip(first, second, strict=True)
    return PerLevel(*(min(pair, key=lambda rates: rates.pod_bps) for pair in pairs))


def _lower_fractions(
    first: PerLevel[tuple[int, int]], second: PerLevel[tuple[int, int]]
) -> PerLevel[tuple[int, int]]:
    """Return for each level the lower fraction of its minimum that a rule gets, as numerator and denominator."""
    pairs = zip(first, second, strict=True)
    return PerLevel(*(min(pair, key=lambda fraction: Fraction(*fraction)) for pair in pairs))

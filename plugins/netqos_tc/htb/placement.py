"""Which workload has which numbers, and which elements lead to it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Mapping
from dataclasses import dataclass, replace
from typing import cast

from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.levels import Direction
from netqos_tc.classifier import owners
from netqos_tc.classifier.table import owner_of
from netqos_tc.htb import rule_classes
from netqos_tc.htb.classids import Register
from netqos_tc.htb.rule_classes import Ruled
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey, ElementKey, Key, RulesKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.specs import ElementSpec, Spec, element


@dataclass(frozen=True, slots=True, kw_only=True)
class Placed:
    """The workloads by their leaves' minors, the elements that lead to leaves, and the workloads that have rules.

    `leveled`: in which directions rules have levels.
    """

    pods: Mapping[int, DesiredPod]
    elements: Mapping[Key, Spec]
    ruled: tuple[Ruled, ...] = ()
    leveled: tuple[bool, ...] = ()

    @property
    def destinations(self) -> Mapping[int, tuple[str, ...]]:
        """The addresses at which workloads receive, by their leaves' minors."""
        found: dict[int, tuple[str, ...]] = {}
        for key, spec in self.elements.items():
            is_rx = isinstance(key, ElementKey) and key.map.direction is Direction.RX
            if is_rx and isinstance(key, ElementKey) and isinstance(spec, ElementSpec):
                found[spec.minor] = (*found.get(spec.minor, ()), str(key.value))
        return found

    def numbers(self, leaves: Collection[int]) -> set[int]:
        """All numbers of the workloads that have these leaves."""
        ruled = (minor for one in self.ruled if one.leaf in leaves for minor in one.names)
        return {*leaves, *ruled}


NOBODY = Placed(pods={}, elements={})


def place(
    desired: DesiredState,
    claims: owners.Claims,
    observed: TcObserved,
    *,
    settled: Placed = NOBODY,
    trees: Collection[int] = (),
) -> Placed:
    """A leaf for every workload whose packets can be known; one without any element needs none yet.

    `settled` is how all workloads are placed in the kernel, in the trees on these devices, just as they are there: who
    is the same since stays as placed, which is what the numbers that are read back would come to.
    """
    claimed = set(claims.owners.values())
    known = {owner: pod for pod in desired.pods if (owner := owner_of(pod.uid)) in claimed}
    leveled = tuple(desired.directions[way].levels is not None for way in Direction)
    before = settled if settled.leveled == leveled and desired.complete else NOBODY
    stay = {
        owner: minor for minor, pod in before.pods.items() if known.get(owner := owner_of(pod.uid)) is pod
    }
    if stay:
        taken = before.numbers(stay.values())
        gone = before.numbers(before.pods) - taken
        rest = cast("Mapping[Hashable, object]", _objects(observed, before, gone, trees))
        register = Register(replace(observed, ours=rest), keep=False, taken=taken)
    else:
        register = Register(observed, keep=not (desired.complete or desired.is_policy_known))
    others = {owner: pod for owner, pod in known.items() if owner not in stay}
    new, ruled = rule_classes.assign(desired, others, register)
    minors = {**stay, **new}
    by_owner = {one.owner: one for one in (*before.ruled, *ruled) if one.leaf == minors.get(one.owner)}
    return Placed(
        pods={minors[owner]: pod for owner, pod in known.items()},
        elements={
            key: element(minors.get(owner, handles.CRITICAL), owner) for key, owner in claims.owners.items()
        },
        ruled=tuple(by_owner[owner] for owner in known if owner in by_owner),
        leveled=leveled,
    )


def _objects(
    observed: TcObserved, settled: Placed, minors: Collection[int], trees: Collection[int]
) -> dict[Key, Spec]:
    """What of the kernel says whose these numbers are."""
    keys: list[Key] = [ClassKey(ifindex, minor) for ifindex in trees for minor in minors]
    keys += [RulesKey(way, minor) for way in Direction for minor in minors]
    keys += [
        key
        for key, spec in settled.elements.items()
        if isinstance(spec, ElementSpec) and spec.minor in minors
    ]
    return {key: spec for key in keys if (spec := observed.specs.get(key)) is not None}

"""The policy in force: file and NodeSLO merged field by field, and whether network QoS is on (contract 1.4).

How a policy becomes amounts, and what is wrong with them, is `netqos.engine.node.bands`;
`netqos.engine.node.policy` asks
that of a file before anything is in force.

What is wrong with the policy of the file whatever node it comes to: the engine's own rules, asked beforehand.

Under the total that the file gives, where that is the one that counts: on a node that follows Kubernetes others come
before it. Percentages are in the same proportion under any total, so they need none.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import TypeVar

from netqos.engine.node.bands import BandProblem, resolve_bands
from netqos.engine.node.totals import SMALLEST_TOTAL_BPS, configured_total
from netqos.model.inputs import Amount, LevelPolicy, NodePolicy, Percent, Toggle
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.quantities import format_bandwidth
from netqos.settings.values import AmountKey, Bound, Place, Settings

T = TypeVar("T")

SILENT = LevelPolicy()
NO_POLICY = NodePolicy(source="none")


def policy_in_force(
    settings: Settings, slo: NodePolicy | None, *, last_on: frozenset[Level] = frozenset()
) -> NodePolicy:
    """What the NodeSLO says, and of the rest what the file says. Every `enabled` in the result is True or False.

    Network QoS is on when the NodeSLO switches the node or a class on, off when it only switches off; where it does
    not say, the file decides in the same way. A class that nobody switches is on only where a source switches the
    whole node without naming classes. `last_on` are the classes that were last enabled: they stay enabled where the
    NodeSLO's `enable` cannot be parsed.
    """
    asked, file = _with_last_switches(slo or NO_POLICY, last_on), settings.policy
    default = _first(_switch_of_node(asked), _switch_of_node(file)) is True
    levels = (_level(asked.levels[level], file.levels[level], default=default) for level in Level)
    silent = frozenset(level for level in Level if asked.levels[level] == SILENT)
    return NodePolicy(
        source=file.source if slo is None else slo.source,
        enabled=_first(_switch(asked), _switch(file)) is True,
        total=_both(asked.total, file.total),
        levels=PerLevel(*levels),
        invalid=asked.invalid | (file.invalid & silent),
        backends=chosen_backends(settings, slo),
    )


def chosen_backends(settings: Settings, slo: NodePolicy | None) -> tuple[str, ...]:
    """The enforcement backends in order of use: the NodeSLO's choice, else the file's."""
    asked = slo or NO_POLICY
    return asked.backends or settings.policy.backends or settings.backends


def places_in_force(settings: Settings, slo: NodePolicy | None) -> Mapping[AmountKey, Place]:
    """The places of the file's amounts that are in force, the NodeSLO not saying these."""
    asked = (slo or NO_POLICY).levels
    return {key: place for key, place in settings.places.items() if _amount(asked, key) is None}


def _amount(levels: PerLevel[LevelPolicy], key: AmountKey) -> Amount | None:
    level, direction, bound = key
    policy = levels[level]
    return (policy.guarantee if bound is Bound.GUARANTEE else policy.ceiling)[direction]


def _with_last_switches(policy: NodePolicy, last_on: frozenset[Level]) -> NodePolicy:
    def restored(level: Level) -> LevelPolicy:
        asked = policy.levels[level]
        is_unparsed = asked.unparsed_enable or level in policy.invalid
        return replace(asked, enabled=True) if is_unparsed and level in last_on else asked

    return replace(policy, levels=PerLevel(*map(restored, Level)))


def _switch(policy: NodePolicy) -> bool | None:
    """Whether a source switches network QoS on; None when it says nothing of it."""
    classes = {level.enabled for level in policy.levels} - {None}
    return policy.enabled if policy.enabled is not None or not classes else True in classes


def _switch_of_node(policy: NodePolicy) -> bool | None:
    """A source's switch for the whole node. Where it speaks of single classes, it means only these."""
    names_classes = bool(policy.invalid) or any(level.enabled is not None for level in policy.levels)
    return None if names_classes else policy.enabled


def _level(asked: LevelPolicy, file: LevelPolicy, *, default: bool) -> LevelPolicy:
    enabled = _first(asked.enabled, file.enabled)
    return replace(
        asked,
        enabled=default if enabled is None else enabled,
        guarantee=_both(asked.guarantee, file.guarantee),
        ceiling=_both(asked.ceiling, file.ceiling),
    )


def _both(asked: PerDirection[T], file: PerDirection[T]) -> PerDirection[T]:
    return PerDirection(tx=_first(asked.tx, file.tx), rx=_first(asked.rx, file.rx))


def _first(asked: T, file: T) -> T:
    """`asked`, unless it does not say (None)."""
    return file if asked is None else asked


ANY_TOTAL_BPS = 10**12


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicyProblem:
    """A problem of one direction of the file's policy."""

    direction: Direction
    problem: BandProblem


def policy_problems(settings: Settings) -> Iterator[PolicyProblem]:
    """Every problem, also of a policy that is switched off: it may be switched on by a NodeSLO.

    Whether the node follows Kubernetes is `kubernetes.enable`, in which `auto` counts as no. One that L1 and L2 have
    together is told of the last of them.
    """
    policy = policy_in_force(replace(settings, policy=_switched_on(settings.policy)), None)
    for direction in Direction:
        total_bps = _total(settings, direction)
        if total_bps is not None:
            say = _percent if total_bps == ANY_TOTAL_BPS else format_bandwidth
            problems = resolve_bands(policy, direction, total_bps, say=say).problems
            shared = [one for one in problems if one.is_shared]
            for problem in [one for one in problems if not one.is_shared] + shared[-1:]:
                yield PolicyProblem(direction=direction, problem=problem)


def _total(settings: Settings, direction: Direction) -> int | None:
    total_bps = configured_total(settings, direction)
    if total_bps is None or settings.kubernetes.enable is Toggle.ON:
        return ANY_TOTAL_BPS if _is_relative(settings.policy, direction) else None
    is_rejected = total_bps < SMALLEST_TOTAL_BPS and not settings.allow_small_total
    return None if is_rejected else total_bps


def _percent(bps: int) -> str:
    return f"{bps * 100 / ANY_TOTAL_BPS:g}%"


def _is_relative(policy: NodePolicy, direction: Direction) -> bool:
    """Whether all its amounts are percentages, or nothing."""
    amounts = [
        amount for level in policy.levels for amount in (level.guarantee[direction], level.ceiling[direction])
    ]
    return all(not amount or isinstance(amount, Percent) for amount in amounts)


def _switched_on(policy: NodePolicy) -> NodePolicy:
    """With every level on, but for the classes that are off and therefore say nothing."""
    off = LevelPolicy(enabled=False)
    levels = [level if level == off else replace(level, enabled=True) for level in policy.levels]
    return replace(policy, enabled=True, invalid=frozenset(), levels=PerLevel(*levels))

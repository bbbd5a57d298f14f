"""Merge the NodeSLO's policy over the file's, field by field, and validate the file's policy ahead of use.

`netqos.engine.node.bands` turns the merged policy into guarantees and ceilings.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import TypeVar

from netqos.engine.node.bands import BandProblem, resolve_bands
from netqos.engine.node.totals import MIN_TOTAL_BPS, configured_total
from netqos.model.inputs import Amount, LevelPolicy, NodePolicy, Percent, Toggle
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.quantities import format_bandwidth
from netqos.settings.values import AmountKey, Bound, FileLocation, Settings

T = TypeVar("T")

UNSET_LEVEL = LevelPolicy()
NO_POLICY = NodePolicy(source="none")

PLACEHOLDER_TOTAL_BPS = 10**12
"""A stand-in total for validating a policy that contains only percentages."""


def merge_policies(
    settings: Settings, slo: NodePolicy | None, *, last_on: frozenset[Level] = frozenset()
) -> NodePolicy:
    """Merge the NodeSLO over the file. Every `enabled` in the result is True or False.

    Network QoS is on if the NodeSLO enables the node or any class, and off if it only disables. If it does neither,
    the file decides by the same rule. A class without its own `enable` is on only if a source enables the whole node
    without naming classes. The levels in `last_on` stay enabled if the NodeSLO's `enable` cannot be parsed.
    """
    requested = _with_last_switches(slo or NO_POLICY, last_on)
    file = settings.policy
    default = _prefer(_node_switch(requested), _node_switch(file)) is True
    levels = (_merge_level(requested.levels[level], file.levels[level], default=default) for level in Level)
    unset = frozenset(level for level in Level if requested.levels[level] == UNSET_LEVEL)
    return NodePolicy(
        source=file.source if slo is None else slo.source,
        enabled=_prefer(_switch(requested), _switch(file)) is True,
        total=_merge_directions(requested.total, file.total),
        levels=PerLevel(*levels),
        invalid=requested.invalid | (file.invalid & unset),
        backends=chosen_backends(settings, slo),
    )


def chosen_backends(settings: Settings, slo: NodePolicy | None) -> tuple[str, ...]:
    """Return the backends in order of use: the NodeSLO's choice, or else the file's."""
    requested = slo or NO_POLICY
    return requested.backends or settings.policy.backends or settings.backends


def file_amount_locations(settings: Settings, slo: NodePolicy | None) -> Mapping[AmountKey, FileLocation]:
    """Return the file locations of the amounts that the NodeSLO does not override."""
    requested = (slo or NO_POLICY).levels
    return {key: place for key, place in settings.places.items() if _amount(requested, key) is None}


def _amount(levels: PerLevel[LevelPolicy], key: AmountKey) -> Amount | None:
    level, direction, bound = key
    policy = levels[level]
    return (policy.guarantee if bound is Bound.GUARANTEE else policy.ceiling)[direction]


def _with_last_switches(policy: NodePolicy, last_on: frozenset[Level]) -> NodePolicy:
    def restored(level: Level) -> LevelPolicy:
        requested = policy.levels[level]
        is_unparsed = requested.unparsed_enable or level in policy.invalid
        return replace(requested, enabled=True) if is_unparsed and level in last_on else requested

    return replace(policy, levels=PerLevel(*map(restored, Level)))


def _switch(policy: NodePolicy) -> bool | None:
    """Return whether a source enables network QoS, or None if it has no switch."""
    classes = {level.enabled for level in policy.levels} - {None}
    return policy.enabled if policy.enabled is not None or not classes else True in classes


def _node_switch(policy: NodePolicy) -> bool | None:
    """Return a source's node-wide switch, or None if it switches individual classes."""
    names_classes = bool(policy.invalid) or any(level.enabled is not None for level in policy.levels)
    return None if names_classes else policy.enabled


def _merge_level(requested: LevelPolicy, file: LevelPolicy, *, default: bool) -> LevelPolicy:
    enabled = _prefer(requested.enabled, file.enabled)
    return replace(
        requested,
        enabled=default if enabled is None else enabled,
        guarantee=_merge_directions(requested.guarantee, file.guarantee),
        ceiling=_merge_directions(requested.ceiling, file.ceiling),
    )


def _merge_directions(requested: PerDirection[T], file: PerDirection[T]) -> PerDirection[T]:
    return PerDirection(tx=_prefer(requested.tx, file.tx), rx=_prefer(requested.rx, file.rx))


def _prefer(requested: T, file: T) -> T:
    return file if requested is None else requested


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicyProblem:
    """A contradiction in one direction of the file's policy."""

    direction: Direction
    problem: BandProblem


def policy_problems(settings: Settings) -> Iterator[PolicyProblem]:
    """Yield the contradictions in the file's policy, even if it is disabled: a NodeSLO may enable it.

    The file's total is used unless `kubernetes.enable` is true, in which case other sources take precedence. A policy
    of percentages alone needs no total. A problem with the sum of L1 and L2 is reported once, on the lower level.
    """
    policy = merge_policies(replace(settings, policy=_switched_on(settings.policy)), None)
    for direction in Direction:
        total_bps = _total(settings, direction)
        if total_bps is not None:
            say = _percent if total_bps == PLACEHOLDER_TOTAL_BPS else format_bandwidth
            problems = resolve_bands(policy, direction, total_bps, say=say).problems
            shared = [band_problem for band_problem in problems if band_problem.is_shared]
            for problem in [band_problem for band_problem in problems if not band_problem.is_shared] + shared[
                -1:
            ]:
                yield PolicyProblem(direction=direction, problem=problem)


def _total(settings: Settings, direction: Direction) -> int | None:
    total_bps = configured_total(settings, direction)
    if total_bps is None or settings.kubernetes.enable is Toggle.ON:
        return PLACEHOLDER_TOTAL_BPS if _is_relative(settings.policy, direction) else None
    is_rejected = total_bps < MIN_TOTAL_BPS and not settings.allow_small_total
    return None if is_rejected else total_bps


def _percent(bps: int) -> str:
    return f"{bps * 100 / PLACEHOLDER_TOTAL_BPS:g}%"


def _is_relative(policy: NodePolicy, direction: Direction) -> bool:
    """Check whether every amount is a percentage or unset."""
    amounts = [
        amount for level in policy.levels for amount in (level.guarantee[direction], level.ceiling[direction])
    ]
    return all(not amount or isinstance(amount, Percent) for amount in amounts)


def _switched_on(policy: NodePolicy) -> NodePolicy:
    """Enable every level except those that are explicitly disabled and have no amounts."""
    off = LevelPolicy(enabled=False)
    levels = [level if level == off else replace(level, enabled=True) for level in policy.levels]
    return replace(policy, enabled=True, invalid=frozenset(), levels=PerLevel(*levels))

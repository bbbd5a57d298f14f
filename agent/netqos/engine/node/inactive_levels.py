"""Report guarantees, ceilings and packet rates that have no effect because `enable` is missing."""

from __future__ import annotations

from collections.abc import Iterator

from netqos.model.health import Finding, warning
from netqos.model.inputs import NO_LIMITS, LevelPolicy, NodePolicy, Percent
from netqos.model.levels import Direction, Level
from netqos.settings.values import Settings


def inactive_levels(settings: Settings, slo: NodePolicy | None, merged: NodePolicy) -> Iterator[Finding]:
    """Yield one warning for each source with such amounts. `merged` is the result of `merge_policies`.

    An explicit `enable: false` is deliberate, and is not reported.
    """
    sources = [settings.policy] if slo is None else [settings.policy, slo]
    if not merged.enabled and any(source.enabled is False for source in sources):
        return
    inactive = [
        level
        for level in Level
        if not (merged.enabled and merged.levels[level].enabled)
        and all(source.levels[level].enabled is None for source in sources)
    ]
    # Packet rates need network QoS, but not their own class.
    with_rates = [
        level for level in Level if not merged.enabled and settings.pod_packet_rates[level] != NO_LIMITS
    ]
    for source in sources:
        is_file = source is settings.policy
        names = [
            level.name
            for level in inactive
            if _has_amounts(source.levels[level]) or (is_file and level in with_rates)
        ]
        if not names:
            continue
        result = "their defaults apply" if merged.enabled else "network QoS is off"
        place = next(
            (location for (level, _, _), location in settings.places.items() if level in inactive), "policy"
        )
        yield warning(
            "levels-not-active",
            str(place) if is_file else "nodeslo",
            f"the levels are not active: amounts are given for {', '.join(names)}, but enable is not set, "
            f"so {result}",
            hint="set policy.enable: true, or enable the classes in the node's NodeSLO"
            if is_file
            else "set enable: true beside the amounts",
        )


def _has_amounts(policy: LevelPolicy) -> bool:
    """Ignore a request of 0 and a limit of 100 percent, which Koordinator's CRD fills in."""
    return any(
        policy.guarantee[direction] not in (None, Percent(0))
        or policy.ceiling[direction] not in (None, Percent(100))
        for direction in Direction
    )

"""Divide a full level among its teams, for `policy.shareBy: namespace`. Rates are bits per second.

The backends share a level among its pods, so a team with many busy pods takes most of it. Once an interval, `divide`
computes each team's *part* by weighted max-min fairness, and makes it the ceiling of the teams that would take more.

The team whose part gives one of its shares the highest rate gets no ceiling. A share is a pod's, or with tc also a
rule's. Equal shares let that team have exactly what the others leave, so it keeps the level full. If it wants no
more, the others get nearly all of the rest instead.

Examples for a level of 60M, in which the team A has twenty busy pods:

    team B                     A's ceiling    B gets
    two busy pods              30M            30M
    one pod that wants 10M     48M            10M, where sharing by pod would give it 2.9M
    one pod that wants 1M      none           1M
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from netqos.engine.control.allocate import allocate
from netqos.engine.usage.team_loads import Load
from netqos.model.desired import Band, Team
from netqos.model.levels import Level, PerLevel

REACHED: Final = 0.85
"""A team wants more if it uses this fraction of its ceiling."""

MARGIN: Final = 1.04
"""A team that does not wait is left this multiple of its rate."""

STEADY, RAISE = 0.1, 1.15
"""If it then waits, but its rate changes by less than the first fraction, it is left the second multiple of that rate.

Such a wait is mostly chance in a nearly full level. A team that does want more takes the raise, and then gets its part.
A raise that is not taken leaves the level partly unused, so the next interval has none.
"""

DIVIDED: Final = 0.98
"""This fraction of a level's estimated capacity is divided, unless the level is seen to carry more."""

MIN_PART_BPS: Final = 64_000
"""No ceiling is lower, whatever the weights."""


class Capacity(NamedTuple):
    """What all levels of a direction may carry together, their bands, and their present rates."""

    room_bps: int
    bands: PerLevel[Band]
    level_bps: PerLevel[int]


@dataclass(frozen=True, slots=True)
class Division:
    """The teams' ceilings in one direction.

    `content_bps` has the teams beside them that want no more, each with its last rate without a wait.
    Of those, the `raised` teams are left `RAISE` times that rate.
    The `released` teams need no ceiling any more, and have their level's whole rate as a last one.
    With `is_load_steady`, a team that could fill the link has used its ceiling for the whole interval.
    """

    parts: Mapping[Team, int] = field(default_factory=dict)
    content_bps: Mapping[Team, float] = field(default_factory=dict)
    released: Set[Team] = frozenset()
    is_load_steady: bool = False
    raised: Set[Team] = frozenset()


def divide(earlier: Division, team_loads: Mapping[Team, Load], capacity: Capacity) -> Division:
    """Return the division after an interval in which `earlier` applied."""
    by_level: dict[Level, dict[Team, Load]] = defaultdict(dict)
    for team, load in team_loads.items():
        by_level[team.level][team] = load
    lent_bps = allocate(total_bps=capacity.room_bps, bands=capacity.bands, needs=capacity.level_bps)
    parts: dict[Team, int] = {}
    content_bps: dict[Team, float] = {}
    for level, level_loads in by_level.items():
        demands = {team: _demand_bps(team, load, earlier) for team, load in level_loads.items()}
        content = {team for team, demand_bps in demands.items() if demand_bps < math.inf}
        if content == demands.keys():
            continue
        demands = {team: min(demands[team], load.limit_bps) for team, load in level_loads.items()}
        if ceilings := _ceilings(level_loads, demands, capacity.level_bps[level], lent_bps[level]):
            parts |= ceilings
            for team in content:
                load = level_loads[team]
                content_bps[team] = earlier.content_bps[team] if load.has_waited else load.rate_bps

    # With ebpf, the level takes over the backlog of a part that ends (bpf/shared_limits.h). The backlog of a small part
    # can last far longer than the level's queue holds. So the part first runs at the level's rate for one interval.
    released = (earlier.parts.keys() & team_loads.keys()) - parts.keys() - earlier.released
    for team in released:
        parts[team] = max(lent_bps[team.level], earlier.parts[team])

    is_load_steady = any(
        _has_used_its_part(team, team_loads[team], earlier) and _could_fill_link(team.level, capacity)
        for team in parts
    )
    raised = {team for team in content_bps if team_loads[team].has_waited} - earlier.raised
    return Division(parts, content_bps, released, is_load_steady, raised)


def fair_rate(claims: Iterable[tuple[float, int]], capacity: float) -> float:
    """Return the max-min fair rate for a weight of 1, which is infinite if all demands fit.

    Each claim is a demand and a weight. It gets its demand, or its weight times the result if that is less.
    """
    ordered = sorted(claims, key=lambda claim: claim[0] / claim[1])
    open_weight = sum(weight for _demand, weight in ordered)
    for demand, weight in ordered:
        if demand / weight > capacity / open_weight:
            return capacity / open_weight
        capacity -= demand
        open_weight -= weight
    return math.inf


def _has_used_its_part(team: Team, load: Load, earlier: Division) -> bool:
    return load.rate_bps >= REACHED * earlier.parts.get(team, math.inf)


def _could_fill_link(level: Level, capacity: Capacity) -> bool:
    """Check that a level's own ceiling would let it take what the other levels leave."""
    others_bps = sum(capacity.level_bps) - capacity.level_bps[level]
    return others_bps + capacity.bands[level].ceiling_bps >= REACHED * capacity.room_bps


def _demand_bps(team: Team, load: Load, earlier: Division) -> float:
    """Return what to leave for a team, which is infinite if it wants more than it has."""
    if _has_used_its_part(team, load, earlier):
        return math.inf
    if not load.has_waited:
        return MARGIN * load.rate_bps
    content_bps = earlier.content_bps.get(team, 0)
    if not math.isclose(load.rate_bps, content_bps, rel_tol=STEADY):
        return math.inf
    return MARGIN * load.rate_bps if team in earlier.raised else RAISE * content_bps


def _ceilings(
    team_loads: Mapping[Team, Load], demands: Mapping[Team, float], level_bps: int, lent_bps: int
) -> dict[Team, int]:
    """Return the ceilings in a level that carries `level_bps`, and to which the other levels leave `lent_bps`."""
    # 1. Divide the level. Its other traffic, such as the host's uploads, counts as one more team, without a ceiling.
    teams_bps = sum(load.rate_bps for load in team_loads.values())
    other_bps = max(level_bps - teams_bps, 0)
    claims = [(other_bps, 1), *((demands[team], load.weight) for team, load in team_loads.items())]
    unit_bps = fair_rate(claims, max(teams_bps + other_bps, DIVIDED * lent_bps))
    due_bps = {team: min(demands[team], unit_bps * load.weight) for team, load in team_loads.items()}

    # 2. Find the team whose fastest share will be the fastest of the level.
    def fastest_due_bps(team: Team) -> float:
        return due_bps[team] * team_loads[team].fastest_bps / team_loads[team].rate_bps

    unbounded = max(team_loads, key=fastest_due_bps)

    # 3. Hold the other teams that want more than their part. As under a shared limit, minimums need twice their rate.
    return {
        team: max(round(due_bps[team]), 2 * load.minimums_bps, MIN_PART_BPS)
        for team, load in team_loads.items()
        if team != unbounded and due_bps[team] < demands[team] and 2 * load.minimums_bps < load.limit_bps
    }

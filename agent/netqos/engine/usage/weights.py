"""Share a full level among its teams by giving their pods weights, for `policy.shareBy: namespace`.

The backends share a level among its pods, so a team with many busy pods would take most of it. Once an interval, each
busy pod therefore gets this weight:

    its team's weight / the number of its team's busy pods

A weight is no ceiling, so the backend lends at once what a team does not use. The weights are scaled so that the lowest
is 1, which is also the weight of every pod that is not busy. So the pods that a team starts at once do not each get
the weight of its one earlier pod.

Examples for a level of 60M, in which the team A has twenty busy pods:

    team B                     the weight of B's pods    B gets
    two busy pods              10                        30M
    one pod that wants 10M     20                        10M, where sharing by pod would give it 2.9M
    one pod that wants 1M      1                         1M
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from netqos.engine.usage.light import unit_rate
from netqos.engine.usage.record import Use, is_busy
from netqos.engine.usage.shares import Share
from netqos.model.desired import DesiredPod
from netqos.model.ids import PodUid
from netqos.model.levels import Level
from netqos.model.weights import MAX_POD_WEIGHT, Sharer

_STEPS_PER_DOUBLING: Final = 16
"""Weights are rounded to steps of 4%, so that a steady load causes no writes."""


def choose(shares: Iterable[Share]) -> dict[Sharer, float]:
    """Return the weights above 1 for the next interval."""
    by_level: dict[Level, list[Share]] = defaultdict(list)
    for share in shares:
        by_level[share.use.level].append(share)
    weights: dict[Sharer, float] = {}
    for level_shares in by_level.values():
        weights |= _in_level(level_shares)
    return weights


def yielding_teams(pods: Iterable[DesiredPod], uses: Mapping[PodUid, Use]) -> dict[PodUid, int]:
    """Return for each pod its team's rate, if the pods of another team in its level have a higher weight."""
    teams: dict[tuple[str, Level], list[PodUid]] = defaultdict(list)
    for pod in pods:
        if pod.uid in uses:
            teams[pod.namespace, pod.level].append(pod.uid)
    highest = {
        level: max((use.weight for use in uses.values() if use.level is level), default=1) for level in Level
    }
    rates_bps: dict[PodUid, int] = {}
    for (_namespace, level), uids in teams.items():
        if max(uses[uid].weight for uid in uids) < highest[level]:
            rates_bps |= dict.fromkeys(uids, round(sum(uses[uid].rate_bps for uid in uids)))
    return rates_bps


def _in_level(shares: Sequence[Share]) -> dict[Sharer, float]:
    # `Use.share_bps` would not do, because it counts a pod as one share however many its rules have.
    unit_bps = unit_rate((share.use.rate_bps, share.pods * share.use.weight) for share in shares)
    teams: dict[str, list[Share]] = defaultdict(list)
    for share in shares:
        teams[share.pod.namespace].append(share)

    # 1. Find the teams that compete: those that want more, and those with at least such a team's rate per weight.
    def rate_per_weight(team: str) -> float:
        return sum(share.use.rate_bps for share in teams[team]) / teams[team][0].pod.weight

    greedy_teams = {share.pod.namespace for share in shares if _is_greedy(share, unit_bps)}
    if not greedy_teams:
        return {}
    least_bps = min(map(rate_per_weight, greedy_teams))
    rivals = [team for team in teams if rate_per_weight(team) >= least_bps]

    # 2. Divide each team's weight among its pods, and scale the rivals' lowest result to 1. If the highest would then
    # exceed the limit, the lowest ones are raised to 1 instead, so that the other teams keep their proportions.
    pod_weights = {team: own[0].pod.weight / _count_pods(own, unit_bps) for team, own in teams.items()}
    rivals_weights = [pod_weights[team] for team in rivals]
    lowest = max(min(rivals_weights), max(rivals_weights) / MAX_POD_WEIGHT)
    scaled = {team: _rounded(weight / lowest) for team, weight in pod_weights.items()}

    # 3. A pod needs its weight only if it would be busy with a weight of 1. Below a shared limit, all pods need the
    # same weight, because HTB also divides that limit by it.
    def needs_weight(share: Share) -> bool:
        return share.pod.shared_limit is not None or is_busy(share.use, share.pods * unit_bps)

    return {
        Sharer(share.pod.uid, share.use.level): scaled[share.pod.namespace]
        for share in shares
        if scaled[share.pod.namespace] > 1 and needs_weight(share)
    }


def _is_greedy(share: Share, unit_bps: float) -> bool:
    """Check that a share takes all that its weight allows."""
    return share.waits_for_level and is_busy(share.use, share.pods * share.use.weight * unit_bps)


def _count_pods(team: Sequence[Share], unit_bps: float) -> float:
    """Count a team's busy pods. One that wants no more counts by its part of a busy pod's rate."""
    greedy = [share for share in team if _is_greedy(share, unit_bps)]
    busy_bps = max(share.use.rate_bps / share.pods for share in greedy or team)
    return sum(
        share.pods if _is_greedy(share, unit_bps) else min(share.use.rate_bps / busy_bps, share.pods)
        for share in team
    )


def _rounded(weight: float) -> float:
    steps = round(_STEPS_PER_DOUBLING * math.log2(weight))
    return min(math.exp2(steps / _STEPS_PER_DOUBLING), MAX_POD_WEIGHT)

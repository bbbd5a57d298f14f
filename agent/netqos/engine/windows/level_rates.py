"""Estimate a group's *level rate*: what the backend would give its receivers together, if their windows were large.

It is the total, less what the backend gives to everybody else first. A rate that is too low slows a job, and then
confirms itself. One that is too high only lets the backend's queue grow. So every doubt is resolved upwards.

For example, the total is 1000 and L2's guarantee is 200. A pod in L0 receives 50, a service in L1 100, and a job in L2
all that is left. When a job in L1 starts, the level rate of its group is 1000 - 50 - 100 - 200 = 650.

The rates are up to a second old, so the level rates can add up to more than the link carries. A group therefore also
gets a *link rate*: its windows stop growing while all groups together receive that much. Here it is 650 + 200 = 850.

On a full link, a group's windows still grow up to its *sure rate*, or the windows would decide the levels' shares.
That rate is the group's part of its level's guarantee, or its whole level rate while a lower level borrows.

The windows also allow for a short queue. While the backend shapes all heavy traffic, it forms on the node, where
services pass it. Each group then gets all of it, because a level without a backlog loses up to 3 points of the link
to the others. No backend shapes the rest of the host, such as a volume's reads. While that is heavy, the queues form on
the link, so the groups divide one queue by their rates.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import Final, NamedTuple

from netqos.engine.usage.record import Use
from netqos.model.desired import Band
from netqos.model.ids import PodUid
from netqos.model.levels import Level, PerLevel
from netqos.model.windows import REST_OF_HOST_UID, Group, GroupRates

_GUARANTEE_MARGIN: Final = 1.06
"""Windows may cost a few percent of the level rate, which must not come out of a guarantee."""

_SURE_MARGIN: Final = 1.03
"""This makes up for the loss that bpf/windows/bound.h tolerates. With more, three busy levels overfill the link."""


class Ingress(NamedTuple):
    """The node's ingress. `latest_bps` has the levels' shaped rates, measured after `uses`, or is None."""

    total_bps: int
    bands: PerLevel[Band]
    uses: Mapping[PodUid, Use]
    heavy: Set[PodUid]
    latest_bps: PerLevel[int] | None = None


def group_rates(members: Mapping[Group, Set[PodUid]], ingress: Ingress) -> dict[Group, GroupRates]:
    """Return the rates of the groups that get a lease. `members` has the receivers whose traffic the programs see."""
    by_level = {level: {uid for uid, use in ingress.uses.items() if use.level is level} for level in Level}

    def present_bps(uids: Set[PodUid]) -> int:
        return round(sum(_rate_bps(ingress, level, in_level & uids) for level, in_level in by_level.items()))

    counted = set[PodUid]().union(*members.values())
    room_bps = ingress.total_bps - present_bps(ingress.uses.keys() - counted)
    due_bps = ingress.bands.map(lambda band: round(_SURE_MARGIN * band.guarantee_bps))
    borrowing = [level for level in Level if present_bps(by_level[level]) > due_bps[level]]
    rates = {}
    for group, own in members.items():
        level_bps = level_rate(group, own, ingress)
        link_bps = max(level_bps, min(level_bps + present_bps(counted - own), room_bps))
        sure_bps = due_bps[group.level] - present_bps(by_level[group.level] - own)
        if any(level.value > group.level.value for level in borrowing):
            sure_bps = level_bps
        queue_part = level_bps / max(link_bps, 1) if REST_OF_HOST_UID in ingress.heavy else 1
        rates[group] = GroupRates(level_bps, link_bps, max(sure_bps, 0), queue_part)
    return rates


def level_rate(group: Group, members: Set[PodUid], ingress: Ingress) -> int:
    """Return the rate that all other receivers leave for the group's `members`, within its level's band."""
    left_bps = float(ingress.total_bps)
    rivals_bps = rival_weight = 0.0
    for level in Level:
        others = {uid for uid, use in ingress.uses.items() if use.level is level and uid not in members}
        heavy = others & ingress.heavy
        others_bps = _rate_bps(ingress, level, others)
        if level is group.level:
            rivals_bps = min(others_bps, _rate_bps(ingress, level, heavy))
            rival_weight = _weight(ingress, heavy)
            others_bps -= rivals_bps
        elif level.value > group.level.value and heavy:
            others_bps = min(others_bps, ingress.bands[level].guarantee_bps)
        left_bps -= others_bps
    # A heavy receiver in the same level may have taken what the members left, but is due only its share.
    member_weight = max(1, _weight(ingress, members & ingress.heavy))
    left_bps -= min(rivals_bps, left_bps * rival_weight / (rival_weight + member_weight))
    band = ingress.bands[group.level]
    ceiling_bps = (
        ingress.total_bps if group is Group.HOST else band.ceiling_bps
    )  # no ceiling holds unshaped traffic
    return min(max(round(left_bps), round(_GUARANTEE_MARGIN * band.guarantee_bps)), ceiling_bps)


def _weight(ingress: Ingress, uids: Set[PodUid]) -> float:
    return sum(ingress.uses[uid].weight if uid in ingress.uses else 1 for uid in uids)


def _rate_bps(ingress: Ingress, level: Level, uids: Set[PodUid]) -> float:
    """Return the rate of some receivers of a level. If the level has less by now, so have they."""
    shaped_bps = sum(ingress.uses[uid].rate_bps for uid in uids if uid != REST_OF_HOST_UID)
    if ingress.latest_bps is not None:
        shaped_bps = min(shaped_bps, ingress.latest_bps[level])
    return shaped_bps + (ingress.uses[REST_OF_HOST_UID].rate_bps if REST_OF_HOST_UID in uids else 0)

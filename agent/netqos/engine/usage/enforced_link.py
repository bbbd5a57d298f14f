"""Judge whether the link of an enforcing node was full in an interval, and who filled it.

The rule is that of an observing node, except that ingress headroom counts as used: jobs that get 85M of 100M, while
15M stay free for a service's sake, fill the link.

The users come from the backend's counters. Unlike in `observation`, the rest of the uplinks' bytes is not the host's:
it may have been dropped by the shaper, or have bypassed it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

from netqos.engine.usage.crowding import namespace_of
from netqos.engine.usage.full_time import FULL_FRACTION, HOST, FullTime, User, full_interval
from netqos.engine.usage.observation import load
from netqos.engine.usage.record import Use
from netqos.model.desired import DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level

_MIN_EXPLAINED: Final = 0.5
"""If the known users have less of the traffic, they did not fill the link, and none is named."""


class Carried(NamedTuple):
    """One direction in one interval. `l0_bps` covers L0's pods and the host's traffic outside its downloads' class."""

    seconds: float
    uplink_bytes: Mapping[int, int]
    uses: Mapping[PodUid, Use]
    headroom_bps: int = 0
    l0_bps: int = 0


def judge(desired: DesiredState, direction: Direction, carried: Carried) -> FullTime | None:
    """Return the interval's full time, or None without a total."""
    seconds = carried.seconds
    link_load = load(desired, direction, carried.uplink_bytes, seconds)
    if link_load is None:
        return None
    if total_bps := desired.directions[direction].total_bps:
        link_load += carried.headroom_bps / total_bps
    if link_load < FULL_FRACTION:
        return FullTime(seconds=seconds)
    user_bytes = {user: round(bps * seconds / 8) for user, bps in _user_bps(desired, carried).items()}
    is_explained = sum(user_bytes.values()) >= _MIN_EXPLAINED * sum(carried.uplink_bytes.values())
    return full_interval(seconds, user_bytes if is_explained else {})


def _user_bps(desired: DesiredState, carried: Carried) -> Counter[User]:
    names = {DOWNLOADS_UID: HOST} | {pod.uid: namespace_of(pod) for pod in desired.pods}
    rates_bps: Counter[User] = Counter()
    for uid, use in carried.uses.items():
        if use.rate_bps and uid in names:
            rates_bps[User(names[uid], use.level, uid)] += round(use.rate_bps)
    known_l0_bps = sum(bps for user, bps in rates_bps.items() if user.level is Level.L0)
    rates_bps[User(HOST, Level.L0)] += max(0, carried.l0_bps - known_l0_bps)
    return rates_bps

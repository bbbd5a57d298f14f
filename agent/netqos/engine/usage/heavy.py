"""Find the heavy receivers: the pods whose downloads fill the link, steadily or in bursts.

A mean rate does not show them. A job that fills the link for 150 ms in each second has little more than a busy service
that never fills it. So the control loop's ticks say how much of each level's traffic arrived while the link was full.

For example, with rates as percentages of the total:

    receivers in L1         in L2     L1 while full   heavy
    service 10              job 85    10              the job, because L1 is light beside L2
    service 10, job 85      -         95              the job, because the service is light in L1
    service 1, bursts 15    -         15              the bursts
    30 services of 2        -         0               none
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import Final

from netqos.engine.usage.light import LIGHT_SHARE, busy_rate
from netqos.engine.usage.record import Use, full_levels
from netqos.model.desired import Band
from netqos.model.ids import PodUid
from netqos.model.levels import Level, PerLevel

HEAVY_SHARE: Final = 0.5
"""From this part of the total, a receiver is heavy even if the link was never full, as beside a slower line."""

MIN_HOST_SHARE: Final = 0.05
"""Below this part of the total, the host's unshaped traffic is never heavy, however small L0's guarantee is."""

MOSTLY: Final = 2 / 3
"""A level fills the link only if this part of its traffic arrived while the link was full."""

REPEAT_S: Final = 60.0
"""A receiver is confirmed by its second heavy interval within this time. A single large message is no download."""

KEEP_S: Final = 300.0
"""It stays confirmed for this long after its last heavy interval."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HeavyReceivers:
    """The end of each receiver's last heavy interval, in the `KEEP_S` up to `at_s`."""

    at_s: float = 0.0
    heavy_at_s: Mapping[PodUid, float] = field(default_factory=dict)
    confirmed: frozenset[PodUid] = frozenset()

    def within(self, seconds: float) -> set[PodUid]:
        """Return the receivers that were heavy in the latest interval, or up to this long before its end."""
        return {uid for uid, at_s in self.heavy_at_s.items() if self.at_s - at_s <= seconds}


def step(state: HeavyReceivers, now_s: float, heavy: Set[PodUid]) -> HeavyReceivers:
    """Add the heavy receivers of an interval."""
    earlier = {uid: at_s for uid, at_s in state.heavy_at_s.items() if now_s - at_s < KEEP_S}
    repeated = {uid for uid in heavy & earlier.keys() if now_s - earlier[uid] < REPEAT_S}
    return HeavyReceivers(
        at_s=now_s,
        heavy_at_s=earlier | dict.fromkeys(heavy, now_s),
        confirmed=state.confirmed.intersection(earlier) | repeated,
    )


def is_host_heavy(rate_bps: float, *, total_bps: int, guarantee_bps: int) -> bool:
    """Judge the host's unshaped traffic. Beside busy lower levels, even a volume gets only the guarantee of L0."""
    least_bps = min(HEAVY_SHARE * total_bps, LIGHT_SHARE * guarantee_bps)
    return rate_bps >= max(least_bps, MIN_HOST_SHARE * total_bps)


def find(
    uses: Mapping[PodUid, Use], *, full_bps: PerLevel[float], total_bps: int, bands: PerLevel[Band] | None
) -> set[PodUid]:
    """Return the heavy receivers of an interval.

    `full_bps` is the part of each level's rate that arrived while the link was full. L0's includes the host's unshaped
    traffic, which is not in `uses`.
    """
    heavy = {uid for uid, use in uses.items() if use.rate_bps >= HEAVY_SHARE * total_bps}
    least_level_bps = LIGHT_SHARE * busy_rate(full_bps, host_rates=())
    filling = {level for level in Level if full_bps[level] >= least_level_bps}
    # The host can fill the link although the pods' own room is not used up, so that no pod has a cause.
    filling |= full_levels(full_bps, bands, is_link_full=True) if bands else set()
    for level in (level for level in filling if full_bps[level]):
        members = {uid: use for uid, use in uses.items() if use.level is level and use.rate_bps}
        level_bps = sum(use.rate_bps for use in members.values())
        # If the level's pods have much less than arrived, other traffic has filled the link.
        if min(level_bps, full_bps[level]) < MOSTLY * max(level_bps, full_bps[level]):
            continue
        heavy |= {uid for uid, use in members.items() if not use.is_light}
    return heavy

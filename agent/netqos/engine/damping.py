"""What keeps ceilings from following noise in contention, where that takes nothing from anybody. Pure.

Raising is always immediate. A ceiling is lowered by little only once the new value has stood for the hold, otherwise
measuring noise would be written to the kernel on every tick. Where a mechanism lends by itself, a ceiling of L0 that is
too high takes nothing from the others' guarantees, while one that is too low costs L0 a tick each time (decision 0019):
there it is raised by a whole step at least, and from then on lowered once a hold, to the most that the law gave in it.

`has_stood`: the law has given the same for the hold.
"""

from __future__ import annotations

from netqos.engine.unitstate import LoopPolicy, Peak
from netqos.model.desired import Band
from netqos.model.fleeting import lesser
from netqos.model.levels import PerLevel

MIN_STEP = 0.02
"""A share of the total: less than that is little."""


def damped(old: PerLevel[int], new: PerLevel[int], policy: LoopPolicy, *, has_stood: bool) -> PerLevel[int]:
    """The next ceilings of levels that have `old` and are given `new`, where nothing is lent."""
    if has_stood:
        return new
    return PerLevel(
        _unless_little_less(old.l0, new.l0, policy.bands.l0, policy),
        _unless_little_less(old.l1, new.l1, policy.bands.l1, policy),
        _unless_little_less(old.l2, new.l2, policy.bands.l2, policy),
    )


def peak_held(
    old: int, new: int, peak: Peak | None, policy: LoopPolicy, *, now_s: float, has_stood: bool
) -> tuple[int, Peak | None]:
    """L0's next ceiling where the mechanism lends, and the peak: None until the ceiling is first raised."""
    band = policy.bands.l0
    if new > old:
        raised = max(new, old + step_bps(policy.total_bps, policy.headroom))
        return min(raised, band.ceiling_bps), Peak(now_s)
    if has_stood or new == old:
        return new, peak and Peak(now_s)
    if peak is None:
        return _unless_little_less(old, new, band, policy), None
    if new > peak.bps:
        peak = Peak(peak.since_s, new)
    if now_s - peak.since_s < policy.hold_s:
        return lesser(old, band.ceiling_bps), peak
    return _unless_little_less(old, peak.bps, band, policy), Peak(now_s)


def step_bps(total_bps: int, headroom: float) -> int:
    """Where needs have headroom, so has the step: what moves one percent of the total to both sides moves nothing."""
    return round(total_bps * MIN_STEP * (1 + 2 * headroom))


def _unless_little_less(old: int, new: int, band: Band, policy: LoopPolicy) -> int:
    is_little_less = 0 < old - new <= step_bps(policy.total_bps, policy.headroom)
    return min(old if is_little_less else new, band.ceiling_bps)

"""The allocation law (contract 3): what each level may use at this moment, from what it was promised and what it does.

One direction of one device at a time. All amounts are bits per second and ints, so that equal input gives equal
output bit for bit; the headroom is the only fraction, and its product is rounded before anything is added to it.
"""

from __future__ import annotations

from netqos.model.desired import Band
from netqos.model.levels import PerLevel

L0_FLOOR_BPS = 5_000_000
"""L0's ceiling never goes below this, for the node's own traffic lives in it (contract 1.5)."""


def allocate(*, total_bps: int, bands: PerLevel[Band], needs: PerLevel[int]) -> PerLevel[int]:
    """The ceilings in contention.

    `bands` hold m_i and M_i with m_0 + m_1 + m_2 <= total and m_i <= M_i <= total; `needs` are those of `needs_bps`.
    """
    guarantees = bands.map(lambda band: band.guarantee_bps)
    gives = _give(total_bps, needs, guarantees)
    return PerLevel(
        _for_l0(total_bps, bands, needs),
        _between(total_bps - gives.l0 - min(needs.l2, guarantees.l2), bands.l1),
        _between(total_bps - gives.l0 - gives.l1, bands.l2),
    )


def allocate_lent(*, total_bps: int, bands: PerLevel[Band], needs: PerLevel[int]) -> PerLevel[int]:
    """The ceilings in contention where unused bandwidth is lent by itself: only L0's is less than its own.

    `needs` are the lowest of the last ticks: what L1 and L2 use for a moment only is not kept free for them.
    """
    return PerLevel(_for_l0(total_bps, bands, needs), bands.l1.ceiling_bps, bands.l2.ceiling_bps)


def unrestricted(bands: PerLevel[Band]) -> PerLevel[int]:
    """The ceilings outside of contention: everybody's own."""
    return bands.map(lambda band: band.ceiling_bps)


def needs_bps(
    *, bands: PerLevel[Band], rates_bps: PerLevel[int], backlogged: PerLevel[bool], headroom: float
) -> PerLevel[int]:
    """What each level would use: its ceiling while packets wait, else its rate with headroom, at most its ceiling."""
    return PerLevel(
        _need_bps(bands.l0.ceiling_bps, rates_bps.l0, headroom, waits=backlogged.l0),
        _need_bps(bands.l1.ceiling_bps, rates_bps.l1, headroom, waits=backlogged.l1),
        _need_bps(bands.l2.ceiling_bps, rates_bps.l2, headroom, waits=backlogged.l2),
    )


def shares_bps(*, total_bps: int, bands: PerLevel[Band], needs: PerLevel[int]) -> PerLevel[int]:
    """What each level gets of a direction when it wants `needs` (at most its ceiling): give_i of contract 3."""
    wanted = PerLevel(*(min(need, band.ceiling_bps) for need, band in zip(needs, bands, strict=True)))
    return _give(total_bps, wanted, bands.map(lambda band: band.guarantee_bps))


def l0_floor_bps(band: Band) -> int:
    """The least that L0's ceiling may become: its guarantee, or the floor where that is more, within its ceiling."""
    return _between(L0_FLOOR_BPS, band)


def _need_bps(ceiling_bps: int, rate_bps: int, headroom: float, *, waits: bool) -> int:
    wanted_bps = rate_bps + round(rate_bps * headroom) if headroom else rate_bps
    return ceiling_bps if waits or wanted_bps > ceiling_bps else wanted_bps


def _for_l0(total_bps: int, bands: PerLevel[Band], needs: PerLevel[int]) -> int:
    kept_bps = min(needs.l1, bands.l1.guarantee_bps) + min(needs.l2, bands.l2.guarantee_bps)
    return _between(max(total_bps - kept_bps, L0_FLOOR_BPS), bands.l0)


def _give(total_bps: int, needs: PerLevel[int], guarantees: PerLevel[int]) -> PerLevel[int]:
    """First what each level needs of its guarantee, then the rest from L0 to L2 up to the need."""
    gives = [min(need, guarantee) for need, guarantee in zip(needs, guarantees, strict=True)]
    left = total_bps - sum(gives)
    for place, need in enumerate(needs):
        more = max(0, min(left, need - gives[place]))
        gives[place] += more
        left -= more
    return PerLevel(*gives)


def _between(value: int, band: Band) -> int:
    return min(max(value, band.guarantee_bps), band.ceiling_bps)

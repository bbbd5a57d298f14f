"""The allocation algorithm: compute the levels' ceilings from their guarantees and needs (see docs/loop.md).

All amounts are integers in bits per second, so equal input gives identical output. The demand margin is the only
fraction, and its product is rounded before further use.
"""

from __future__ import annotations

from netqos.model.desired import Band
from netqos.model.levels import PerLevel

L0_FLOOR_BPS = 5_000_000
"""The minimum of L0's ceiling. Host traffic is in L0, and the node must stay reachable."""


def allocate(*, total_bps: int, bands: PerLevel[Band], needs: PerLevel[int]) -> PerLevel[int]:
    """Return the ceilings in contention for a backend that cannot lend.

    The guarantees must add up to at most the total, and guarantee <= ceiling <= total must hold for each level.
    `needs` comes from `needs_bps`.
    """
    guarantees = bands.map(lambda band: band.guarantee_bps)
    gives = _distribute(total_bps, needs, guarantees)
    return PerLevel(
        _l0_ceiling(total_bps, bands, needs),
        _clamp(total_bps - gives.l0 - min(needs.l2, guarantees.l2), bands.l1),
        _clamp(total_bps - gives.l0 - gives.l1, bands.l2),
    )


def allocate_lending(*, total_bps: int, bands: PerLevel[Band], needs: PerLevel[int]) -> PerLevel[int]:
    """Return the ceilings in contention for a backend that lends. Only L0's ceiling is lowered.

    `needs` should be the minimum over the last ticks, so that no bandwidth is reserved for a short burst of L1 or
    L2.
    """
    return PerLevel(_l0_ceiling(total_bps, bands, needs), bands.l1.ceiling_bps, bands.l2.ceiling_bps)


def configured_ceilings(bands: PerLevel[Band]) -> PerLevel[int]:
    """Return the configured ceilings, which apply outside contention."""
    return bands.map(lambda band: band.ceiling_bps)


def needs_bps(
    *, bands: PerLevel[Band], rates_bps: PerLevel[int], backlogged: PerLevel[bool], headroom: float
) -> PerLevel[int]:
    """Estimate each level's demand: its ceiling if backlogged, else its rate plus the demand margin, up to that."""
    return PerLevel(
        _need_bps(bands.l0.ceiling_bps, rates_bps.l0, headroom, is_backlogged=backlogged.l0),
        _need_bps(bands.l1.ceiling_bps, rates_bps.l1, headroom, is_backlogged=backlogged.l1),
        _need_bps(bands.l2.ceiling_bps, rates_bps.l2, headroom, is_backlogged=backlogged.l2),
    )


def shares_bps(*, total_bps: int, bands: PerLevel[Band], needs: PerLevel[int]) -> PerLevel[int]:
    """Return the bandwidth that each level gets when it demands `needs`."""
    desired = PerLevel(*(min(need, band.ceiling_bps) for need, band in zip(needs, bands, strict=True)))
    return _distribute(total_bps, desired, bands.map(lambda band: band.guarantee_bps))


def l0_floor_bps(band: Band) -> int:
    """Return L0's lowest possible ceiling: the larger of its guarantee and the floor, up to its configured ceiling."""
    return _clamp(L0_FLOOR_BPS, band)


def _need_bps(ceiling_bps: int, rate_bps: int, headroom: float, *, is_backlogged: bool) -> int:
    wanted_bps = rate_bps + round(rate_bps * headroom) if headroom else rate_bps
    return ceiling_bps if is_backlogged or wanted_bps > ceiling_bps else wanted_bps


def _l0_ceiling(total_bps: int, bands: PerLevel[Band], needs: PerLevel[int]) -> int:
    reserved_bps = min(needs.l1, bands.l1.guarantee_bps) + min(needs.l2, bands.l2.guarantee_bps)
    return _clamp(max(total_bps - reserved_bps, L0_FLOOR_BPS), bands.l0)


def _distribute(total_bps: int, needs: PerLevel[int], guarantees: PerLevel[int]) -> PerLevel[int]:
    """Serve each level's need up to its guarantee, then distribute the remainder in the order L0, L1, L2."""
    gives = [min(need, guarantee) for need, guarantee in zip(needs, guarantees, strict=True)]
    remaining = total_bps - sum(gives)
    for index, need in enumerate(needs):
        extra = max(0, min(remaining, need - gives[index]))
        gives[index] += extra
        remaining -= extra
    return PerLevel(*gives)


def _clamp(value: int, band: Band) -> int:
    return min(max(value, band.guarantee_bps), band.ceiling_bps)

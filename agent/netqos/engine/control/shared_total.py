"""Divide one total among several uplinks according to their traffic. Rates are bits per second.

HTB cannot lend between devices, so each uplink gets a share of the total and of every level's guarantee and ceiling.
Spare capacity is spread in proportion to need. When needs exceed the total, the division is max-min fair, because a
proportional one oscillates: an uplink that needs 30 of 100 next to a greedy one would get 25, become backlogged,
count as greedy, get 50, and need 30 again.

A need rises at once and falls only after `NEED_HISTORY_TICKS` lower ticks, so a short pause does not cost an uplink its
share. Needs are rounded to steps of the total, so noise does not move the shares.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from netqos.engine.control.allocate import needs_bps, shares_bps
from netqos.engine.control.state import LoopPolicy
from netqos.engine.control.step import BACKLOGGED_FRACTION, rates_between
from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import Unit, UnitSample

FLOOR_PERCENT = 5
"""Every uplink's minimum share, which lets traffic start on an idle uplink."""

HEADROOM = 0.1
"""The demand margin: the fraction added to a measured rate, because uplinks cannot borrow from each other."""

FULL = 0.95
"""At this fraction of a share or a ceiling, that limit is taken to be the bottleneck."""

BORROWING = 1.05
"""A level above this multiple of its guarantee is borrowing."""

HOLD_S = 1.0
"""A need that rebounds right after falling, at an unchanged rate, stays up for this long.

Otherwise it oscillates: the extra bandwidth clears the backlog, the need falls, and the backlog returns.
"""

NEED_HISTORY_TICKS = 5
STEPS = 64
NO_NEED = PerLevel(0, 0, 0)
NEVER: PerLevel[float | None] = PerLevel(None, None, None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Share:
    """One uplink's share of the total, with the levels' guarantees and ceilings within it."""

    total_bps: int
    bands: PerLevel[Band]


def divide(
    *,
    total_bps: int,
    bands: PerLevel[Band],
    needs: Sequence[PerLevel[int]],
    most_bps: Sequence[int | None] = (),
) -> tuple[Share, ...]:
    """Return a share for each uplink, in the order of `needs`. The shares never exceed the total.

    `most_bps` gives each uplink's own capacity; None or a missing entry means the whole total. Capacity that one
    uplink cannot use goes to the others.
    """
    limits = [total_bps if limit is None else limit for limit in (*most_bps, *[None] * len(needs))][
        : len(needs)
    ]
    needs = [PerLevel(*(min(bps, limit) for bps in need)) for need, limit in zip(needs, limits, strict=True)]
    wanted = [sum(allocation) for allocation in _allocations(total_bps, bands, needs)]
    totals = _cap_at_capacity(
        portions(total_bps, [min(pair) for pair in zip(wanted, limits, strict=True)]), limits
    )
    by_level = [_divide_band(bands[level], [need[level] for need in needs]) for level in Level]
    return tuple(
        Share(
            total_bps=total,
            bands=_fit_bands(PerLevel(*(level_bands[index] for level_bands in by_level)), total),
        )
        for index, total in enumerate(totals)
    )


def portions(amount: int, needs: Sequence[int]) -> list[int]:
    """Split `amount` by need into parts that add up to it, each at least the floor.

    Needs that fit are satisfied, and the remainder is spread in proportion to them, or equally if all are zero.
    """
    served = _max_min_fair(amount, needs)
    served_sum = sum(served)
    remainder = amount - served_sum
    parts = [
        need + (remainder * need // served_sum if served_sum else remainder // len(served)) for need in served
    ]
    parts = _raise_to_floor(parts, _floor(amount, len(parts)))
    parts[parts.index(max(parts))] += amount - sum(parts)  # The rounding remainder.
    return parts


def _allocations(
    total_bps: int, bands: PerLevel[Band], needs: Sequence[PerLevel[int]]
) -> list[PerLevel[int]]:
    """Allocate among the levels as on a single link, then divide each level's bandwidth among the uplinks."""
    sums = PerLevel(*(sum(need[level] for need in needs) for level in Level))
    gives = shares_bps(total_bps=total_bps, bands=bands, needs=sums)
    parts = [_max_min_fair(gives[level], [need[level] for need in needs]) for level in Level]
    return [PerLevel(*per_level) for per_level in zip(*parts, strict=True)]


def _cap_at_capacity(parts: list[int], limits: Sequence[int]) -> list[int]:
    """Cap each part at its uplink's capacity, and spread the excess in proportion to the spare capacity."""
    capped = [min(pair) for pair in zip(parts, limits, strict=True)]
    free = [limit - part for limit, part in zip(limits, capped, strict=True)]
    over = min(sum(parts) - sum(capped), sum(free))
    return [part + over * spare // max(sum(free), 1) for part, spare in zip(capped, free, strict=True)]


def _divide_band(band: Band, needs: Sequence[int]) -> list[Band]:
    """Divide one level's guarantee and ceiling among the uplinks."""
    guarantees, ceilings = (portions(bps, needs) for bps in (band.guarantee_bps, band.ceiling_bps))
    return [
        Band(guarantee_bps=guarantee, ceiling_bps=max(ceiling, guarantee), enabled=band.enabled)
        for guarantee, ceiling in zip(guarantees, ceilings, strict=True)
    ]


def _fit_bands(bands: PerLevel[Band], total_bps: int) -> PerLevel[Band]:
    """Cap the ceilings at an uplink's share, and scale the guarantees down if they exceed it."""
    guaranteed_bps = sum(band.guarantee_bps for band in bands)

    def fit(band: Band) -> Band:
        guarantee = (
            band.guarantee_bps * total_bps // guaranteed_bps
            if guaranteed_bps > total_bps
            else band.guarantee_bps
        )
        ceiling = max(min(band.ceiling_bps, total_bps), guarantee)
        return Band(guarantee_bps=guarantee, ceiling_bps=ceiling, enabled=band.enabled)

    return bands.map(fit)


def _max_min_fair(amount: int, needs: Sequence[int]) -> list[int]:
    """Divide at most `amount` among the needs with max-min fairness."""
    served = [0] * len(needs)
    remaining = amount
    for rank, index in enumerate(sorted(range(len(needs)), key=lambda index: needs[index])):
        served[index] = min(needs[index], remaining // (len(needs) - rank))
        remaining -= served[index]
    return served


def _floor(amount: int, count: int) -> int:
    return min(amount * FLOOR_PERCENT // 100, amount // count)


def _raise_to_floor(parts: list[int], floor: int) -> list[int]:
    """Raise every part to the floor, taking from the others in proportion to their excess over it."""
    deficit = sum(max(0, floor - part) for part in parts)
    excess = sum(max(0, part - floor) for part in parts)
    return [floor if part <= floor else part - -(-deficit * (part - floor) // excess) for part in parts]


@dataclass(frozen=True, slots=True, kw_only=True)
class Need:
    """One uplink's demand: `recent` holds the last ticks' needs, oldest first, and `kept` the effective need.

    `fell_s` is when the effective need last fell, and `held_s` when it last rebounded.
    """

    base: UnitSample | None = None
    recent: tuple[PerLevel[int], ...] = ()
    kept: PerLevel[int] = NO_NEED
    fell_s: PerLevel[float | None] = NEVER
    held_s: PerLevel[float | None] = NEVER


@dataclass(frozen=True, slots=True, kw_only=True)
class Sharing:
    """The need and the share of each uplink that shares a total."""

    needs: Mapping[Unit, Need] = field(default_factory=dict)
    shares: Mapping[Unit, Share] = field(default_factory=dict)


NO_SHARING = Sharing()


def update_shares(
    sharing: Sharing, samples: Iterable[UnitSample], policies: Mapping[Unit, LoopPolicy]
) -> tuple[Sharing, Mapping[Unit, LoopPolicy]]:
    """Update the shares, and return the policies with each uplink's share in place of the shared total."""
    shared = {unit: policy for unit, policy in policies.items() if policy.is_shared}
    if not shared:
        return NO_SHARING, policies
    by_unit = {sample.unit: sample for sample in samples}
    needs = {
        unit: _update_need(
            sharing.needs.get(unit, Need()), by_unit.get(unit), policy, sharing.shares.get(unit)
        )
        for unit, policy in shared.items()
    }
    shares: dict[Unit, Share] = {}
    for direction in Direction:
        shares |= _divide_direction(
            {unit: policy for unit, policy in shared.items() if unit.direction is direction}, needs
        )
    narrowed = {unit: _policy_for_share(policy, shares[unit]) for unit, policy in shared.items()}
    return Sharing(needs=needs, shares=shares), {**policies, **narrowed}


def _divide_direction(shared: Mapping[Unit, LoopPolicy], needs: Mapping[Unit, Need]) -> dict[Unit, Share]:
    """Divide the total of one direction. All of its units carry the policy of the whole total."""
    if not shared:
        return {}
    shared_policy = next(iter(shared.values()))
    shares = divide(
        total_bps=shared_policy.total_bps,
        bands=shared_policy.bands,
        needs=tuple(needs[unit].kept for unit in shared),
        most_bps=tuple(policy.most_bps for policy in shared.values()),
    )
    return dict(zip(shared, shares, strict=True))


def _policy_for_share(policy: LoopPolicy, share: Share) -> LoopPolicy:
    return replace(policy, total_bps=share.total_bps, bands=share.bands)


def _update_need(need: Need, sample: UnitSample | None, policy: LoopPolicy, share: Share | None) -> Need:
    """Update a need from one sample. A sample that gives no rate only restarts counting."""
    if sample is None:
        return need
    rates = rates_between(need.base, sample)
    if rates is None:
        return replace(need, base=sample)
    backlogged = _backlogged_levels(
        sample, rates, policy if share is None else _policy_for_share(policy, share)
    )
    now = needs_bps(bands=policy.bands, rates_bps=rates, backlogged=backlogged, headroom=HEADROOM)
    recent = (*need.recent, now)[-NEED_HISTORY_TICKS:]
    highest = PerLevel(*(max(need[level] for need in recent) for level in Level))
    step_bps = max(1, policy.total_bps // STEPS)
    wanted = PerLevel(*(_quantize(need.kept[level], highest[level], step_bps) for level in Level))
    return _hold_rebounds(replace(need, base=sample, recent=recent), wanted, rates)


def _hold_rebounds(need: Need, wanted: PerLevel[int], rates: PerLevel[int]) -> Need:
    """Set the effective need to `wanted`, except that a need that rebounded stays up for `HOLD_S`."""
    assert need.base is not None
    now_s = need.base.taken_at_s
    kept = list(need.kept)
    fell_s = list(need.fell_s)
    held_s = list(need.held_s)
    for index, (old, new, rate) in enumerate(zip(need.kept, wanted, rates, strict=True)):
        if new > old:
            is_same = rate + round(rate * HEADROOM) <= old
            held_s[index] = now_s if is_same and _is_within_hold(fell_s[index], now_s) else None
            kept[index] = new
        elif new < old and not _is_within_hold(held_s[index], now_s):
            kept[index] = new
            fell_s[index] = now_s
            held_s[index] = None
    return replace(need, kept=PerLevel(*kept), fell_s=PerLevel(*fell_s), held_s=PerLevel(*held_s))


def _is_within_hold(since_s: float | None, now_s: float) -> bool:
    return since_s is not None and 0 <= now_s - since_s < HOLD_S


def _backlogged_levels(sample: UnitSample, rates: PerLevel[int], part: LoopPolicy) -> PerLevel[bool]:
    """Infer which levels want more than they get on one uplink.

    HTB reports only that the uplink has a backlog, which a pod at its own limit also causes. A level therefore
    counts as backlogged only at its ceiling or on a full uplink. HTB lends to higher levels first, so a level is not
    short of bandwidth while a lower one borrows.
    """
    if sample.level_backlogged is not None:
        return sample.level_backlogged
    is_full = sum(rates) >= FULL * part.total_bps

    def is_backlogged(level: Level) -> bool:
        band = part.bands[level]
        rate = rates[level]
        is_served = rate >= BACKLOGGED_FRACTION * band.guarantee_bps and not _lower_level_borrows(
            level, rates, part
        )
        return rate > 0 and (rate >= FULL * band.ceiling_bps or (is_full and is_served))

    backlogged = [sample.backlogged and is_backlogged(level) for level in Level]
    return PerLevel(*backlogged)


def _lower_level_borrows(level: Level, rates: PerLevel[int], part: LoopPolicy) -> bool:
    """Return whether a level of lower priority exceeds its guarantee."""
    below = [other for other in Level if other.value > level.value]
    return any(rates[lower] > BORROWING * part.bands[lower].guarantee_bps for lower in below)


def _quantize(kept_bps: int, highest_bps: int, step_bps: int) -> int:
    """Round a need up to whole steps, and lower it only when one and a half steps are unused."""
    is_enough = highest_bps <= kept_bps
    if is_enough and kept_bps - highest_bps < step_bps * 3 // 2:
        return kept_bps
    return -(-highest_bps // step_bps) * step_bps

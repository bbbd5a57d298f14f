"""The uplinks that share one total, tick by tick: what each of them needs, and so its part. Pure.

A need that grows counts at once, one that falls when all of the last `KEPT_TICKS` were lower: a pause of some
milliseconds takes nothing away, and two uplinks that both want more never pass a part to and fro. Needs are whole
steps of the total, so that steady traffic with noise on it moves nothing.

HTB says only that packets wait somewhere in an uplink. A pod at its own limit has packets waiting too, and must not be
taken for an uplink that is too small: so the uplink must be full, or the level at its ceiling. And HTB lends to L0
before L1 before L2, so while a level gets more than its guarantee, those above it lack nothing.

How one total is divided among the uplinks that share it, and when a division is moved. Pure.

Each uplink is shaped by itself, so each has a part of the total and of every level's promises. A part follows need:
what is left over is spread in proportion to it (ceiling x need / sum of needs), and where more is wanted than there is,
small needs are met first and the large ones share the rest alike. By proportion alone no division of a full total
would ever come to rest: an uplink that needs 30 of 100 beside a greedy one would be given 25, have packets waiting,
count as greedy too, be given 50, need 30, and so on.

Bits per second. Parts never add up to more than the total; none is under `FLOOR_PERCENT` of it, so that an uplink that
was idle is heard when it wakes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache

from netqos.engine.control.allocate import needs_bps, shares_bps
from netqos.engine.control.state import LoopPolicy
from netqos.engine.control.step import SERVED, rates_between
from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import Unit, UnitSample

FLOOR_PERCENT = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Share:
    """One uplink's part: what it may pass in all, and the levels' promises on it, which add up to no more."""

    total_bps: int
    bands: PerLevel[Band]


def divide(
    *,
    total_bps: int,
    bands: PerLevel[Band],
    needs: Sequence[PerLevel[int]],
    most_bps: Sequence[int | None] = (),
) -> tuple[Share, ...]:
    """A share for each uplink, in the order of `needs`, which say what each level wants there.

    `most_bps` is what each uplink itself can pass, None or left out: all of it. What one cannot use, others may.
    """
    limits = [total_bps if one is None else one for one in (*most_bps, *[None] * len(needs))][: len(needs)]
    needs = [PerLevel(*(min(one, most) for one in need)) for need, most in zip(needs, limits, strict=True)]
    wanted = [sum(one) for one in _given(total_bps, bands, needs)]
    totals = _limited(portions(total_bps, [min(pair) for pair in zip(wanted, limits, strict=True)]), limits)
    by_level = [_level(bands[level], [need[level] for need in needs]) for level in Level]
    return tuple(
        Share(total_bps=total, bands=_fitted(PerLevel(*(one[place] for one in by_level)), total))
        for place, total in enumerate(totals)
    )


def portions(amount: int, needs: Sequence[int]) -> list[int]:
    """`amount` divided by need, each part at least the floor; the parts add up to it.

    Needs that fit are met, and the rest is spread in proportion to them (alike where nobody needs anything).
    """
    met = _shares_within(amount, needs)
    whole = sum(met)
    rest = amount - whole
    parts = [one + (rest * one // whole if whole else rest // len(met)) for one in met]
    parts = _raised(parts, _floor(amount, len(parts)))
    parts[parts.index(max(parts))] += amount - sum(parts)  # what rounding took
    return parts


def _given(total_bps: int, bands: PerLevel[Band], needs: Sequence[PerLevel[int]]) -> list[PerLevel[int]]:
    """What each level gets on each uplink: the law of one link for the sums, then the needs within them."""
    sums = PerLevel(*(sum(need[level] for need in needs) for level in Level))
    gives = shares_bps(total_bps=total_bps, bands=bands, needs=sums)
    parts = [_shares_within(gives[level], [need[level] for need in needs]) for level in Level]
    return [PerLevel(*one) for one in zip(*parts, strict=True)]


def _limited(parts: list[int], limits: Sequence[int]) -> list[int]:
    """Parts within what each uplink can pass; what one cannot use goes to the others, by what they can."""
    cut = [min(pair) for pair in zip(parts, limits, strict=True)]
    free = [limit - part for limit, part in zip(limits, cut, strict=True)]
    over = min(sum(parts) - sum(cut), sum(free))
    return [part + over * one // max(sum(free), 1) for part, one in zip(cut, free, strict=True)]


def _level(band: Band, needs: Sequence[int]) -> list[Band]:
    """A level's promises, divided."""
    guarantees, ceilings = (portions(bps, needs) for bps in (band.guarantee_bps, band.ceiling_bps))
    return [
        Band(guarantee_bps=guarantee, ceiling_bps=max(ceiling, guarantee), enabled=band.enabled)
        for guarantee, ceiling in zip(guarantees, ceilings, strict=True)
    ]


def _fitted(bands: PerLevel[Band], total_bps: int) -> PerLevel[Band]:
    """The bands within one uplink's total: ceilings cut, guarantees scaled down where together they are more."""
    promised = sum(band.guarantee_bps for band in bands)

    def fit(band: Band) -> Band:
        guarantee = band.guarantee_bps * total_bps // promised if promised > total_bps else band.guarantee_bps
        ceiling = max(min(band.ceiling_bps, total_bps), guarantee)
        return Band(guarantee_bps=guarantee, ceiling_bps=ceiling, enabled=band.enabled)

    return bands.map(fit)


def _shares_within(amount: int, needs: Sequence[int]) -> list[int]:
    """Needs cut to what there is, the smallest met first: at most `amount` in all (max-min fairness)."""
    met = [0] * len(needs)
    left = amount
    for rank, place in enumerate(sorted(range(len(needs)), key=lambda one: needs[one])):
        met[place] = min(needs[place], left // (len(needs) - rank))
        left -= met[place]
    return met


def _floor(amount: int, count: int) -> int:
    return min(amount * FLOOR_PERCENT // 100, amount // count)


def _raised(parts: list[int], floor: int) -> list[int]:
    """Every part at the floor at least; the others pay for it by what they have above it."""
    lacking = sum(max(0, floor - one) for one in parts)
    above = sum(max(0, one - floor) for one in parts)
    return [floor if one <= floor else one - -(-lacking * (one - floor) // above) for one in parts]


HEADROOM = 0.1
"""What is kept above a measured rate (contract 3): nobody lends between uplinks."""

FULL = 0.95
"""The share of a total or ceiling from which on it is what holds the traffic."""

BORROWING = 1.05
"""A level that gets this much of its guarantee is lent bandwidth."""

HOLD_S = 1.0
"""A need that came back as soon as it had fallen, its traffic being the same, falls no sooner than this again.

What it is given for its waiting may be just what it lacks: it waits no more, its need falls, and it waits again.
"""

KEPT_TICKS = 5
STEPS = 64
NOTHING_NEEDED = PerLevel(0, 0, 0)
NEVER: PerLevel[float | None] = PerLevel(None, None, None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Need:
    """What one uplink's traffic wants: the needs of the last ticks, oldest first, and those that count.

    `fell_s` is when what counts was last lowered, `held_s` since when it is held because it came back.
    """

    base: UnitSample | None = None
    recent: tuple[PerLevel[int], ...] = ()
    kept: PerLevel[int] = NOTHING_NEEDED
    fell_s: PerLevel[float | None] = NEVER
    held_s: PerLevel[float | None] = NEVER


@dataclass(frozen=True, slots=True, kw_only=True)
class Sharing:
    """What the next tick must know: the need and the part of each unit that shares."""

    needs: Mapping[Unit, Need] = field(default_factory=dict)
    shares: Mapping[Unit, Share] = field(default_factory=dict)


NOTHING_SHARED = Sharing()

_divide = lru_cache(maxsize=STEPS)(divide)
"""Needs are whole steps: the same few come tick after tick."""


def narrow(
    sharing: Sharing, samples: Iterable[UnitSample], policies: Mapping[Unit, LoopPolicy]
) -> tuple[Sharing, Mapping[Unit, LoopPolicy]]:
    """The policies with the part of each unit that shares in place of the whole; other units keep theirs."""
    for policy in policies.values():
        if policy.is_shared:
            return _narrowed(sharing, samples, policies)
    return NOTHING_SHARED, policies


def _narrowed(
    sharing: Sharing, samples: Iterable[UnitSample], policies: Mapping[Unit, LoopPolicy]
) -> tuple[Sharing, Mapping[Unit, LoopPolicy]]:
    shared = {unit: policy for unit, policy in policies.items() if policy.is_shared}
    by_unit = {sample.unit: sample for sample in samples}
    needs = {
        unit: _need(sharing.needs.get(unit, Need()), by_unit.get(unit), policy, sharing.shares.get(unit))
        for unit, policy in shared.items()
    }
    shares: dict[Unit, Share] = {}
    for direction in Direction:
        shares |= _divided({unit: one for unit, one in shared.items() if unit.direction is direction}, needs)
    narrowed = {unit: _within(policy, shares[unit]) for unit, policy in shared.items()}
    return Sharing(needs=needs, shares=shares), {**policies, **narrowed}


def _divided(shared: Mapping[Unit, LoopPolicy], needs: Mapping[Unit, Need]) -> dict[Unit, Share]:
    """The parts of one direction's units, which all have the policy of the whole."""
    if not shared:
        return {}
    whole = next(iter(shared.values()))
    found = _divide(
        total_bps=whole.total_bps,
        bands=whole.bands,
        needs=tuple(needs[unit].kept for unit in shared),
        most_bps=tuple(policy.most_bps for policy in shared.values()),
    )
    return dict(zip(shared, found, strict=True))


@lru_cache(maxsize=STEPS)
def _within(policy: LoopPolicy, share: Share) -> LoopPolicy:
    return replace(policy, total_bps=share.total_bps, bands=share.bands)


def _need(need: Need, sample: UnitSample | None, policy: LoopPolicy, share: Share | None) -> Need:
    """With one more tick. A sample that tells no rate is only the new base."""
    if sample is None:
        return need
    rates = rates_between(need.base, sample)
    if rates is None:
        return replace(need, base=sample)
    backlogged = _waiting(sample, rates, policy if share is None else _within(policy, share))
    now = needs_bps(bands=policy.bands, rates_bps=rates, backlogged=backlogged, headroom=HEADROOM)
    recent = (*need.recent, now)[-KEPT_TICKS:]
    highest = PerLevel(*(max(one[level] for one in recent) for level in Level))
    step_bps = max(1, policy.total_bps // STEPS)
    wanted = PerLevel(*(_kept(need.kept[level], highest[level], step_bps) for level in Level))
    return _moved(replace(need, base=sample, recent=recent), wanted, rates)


def _moved(need: Need, wanted: PerLevel[int], rates: PerLevel[int]) -> Need:
    """With the needs that count now: as wanted, but what bounces stays up for a hold."""
    assert need.base is not None
    now_s = need.base.taken_at_s
    kept, fell_s, held_s = list(need.kept), list(need.fell_s), list(need.held_s)
    for place, (old, new, rate) in enumerate(zip(need.kept, wanted, rates, strict=True)):
        if new > old:
            is_same = rate + round(rate * HEADROOM) <= old
            held_s[place] = now_s if is_same and _is_within_hold(fell_s[place], now_s) else None
            kept[place] = new
        elif new < old and not _is_within_hold(held_s[place], now_s):
            kept[place], fell_s[place], held_s[place] = new, now_s, None
    return replace(need, kept=PerLevel(*kept), fell_s=PerLevel(*fell_s), held_s=PerLevel(*held_s))


def _is_within_hold(since_s: float | None, now_s: float) -> bool:
    return since_s is not None and 0 <= now_s - since_s < HOLD_S


def _waiting(sample: UnitSample, rates: PerLevel[int], part: LoopPolicy) -> PerLevel[bool]:
    """Which levels want more than they get on one uplink."""
    if sample.level_backlogged is not None:
        return sample.level_backlogged
    is_full = sum(rates) >= FULL * part.total_bps

    def waits(level: Level) -> bool:
        band, rate = part.bands[level], rates[level]
        is_served = rate >= SERVED * band.guarantee_bps and not _lends(level, rates, part)
        return rate > 0 and (rate >= FULL * band.ceiling_bps or (is_full and is_served))

    waiting = [sample.backlogged and waits(level) for level in Level]
    return PerLevel(*waiting)


def _lends(level: Level, rates: PerLevel[int], part: LoopPolicy) -> bool:
    """Whether a level of less priority gets more than its guarantee."""
    below = [one for one in Level if one.value > level.value]
    return any(rates[one] > BORROWING * part.bands[one].guarantee_bps for one in below)


def _kept(kept_bps: int, highest_bps: int, step_bps: int) -> int:
    """A whole number of steps, at least what was met; given back when at least another half is free."""
    is_enough = highest_bps <= kept_bps
    if is_enough and kept_bps - highest_bps < step_bps * 3 // 2:
        return kept_bps
    return -(-highest_bps // step_bps) * step_bps

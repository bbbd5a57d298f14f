"""Draw conclusions from the gaps between a counter's moves, for `netqos.model.counter_rate`.

A move happens at some moment between two readings, so a gap has a shortest and a longest possible length. With a
reading every 0.05 s, a gap of 2 s is only known to lie between 1.95 and 2.05 s.

A gap below `QUICK_S` is *quick*. A *jump* is a large move after a longer gap, as a driver's timer causes it.
Only iavf is known to refresh, so refreshes can hide no more than its period. A gap within that period is *short*.
Every function takes the recent gaps, with the oldest first.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

MAX_PERIOD_S: Final = 12.0
SHORT_S: Final = 2.2
"""iavf's period, with a late timer."""

QUICK_S: Final = 0.4
PROOF_GAPS: Final = 3
"""This many quick gaps among the last `_RECENT_GAPS` prove a counter live, unless refreshes explain them."""

MIN_BUSY_BYTES: Final = 20_000
"""Smaller moves distort no rate that matters, and are not worth frequent readings."""

MIN_LOAD_BPS: Final = 1_000_000
"""A lower rate is no reason to doubt a counter that has proved live."""

_RECENT_GAPS: Final = 8
_MAX_UNCERTAINTY_S: Final = 0.3
_MAX_REFRESH_RATIO: Final = 2
"""A refresh shows about the same rate as the jumps. A live counter's burst is far above its mean since the last one."""

_MOST: Final = 0.75
"""A gap with this part of a period, or of another gap's rate, counts as a full one."""

_OVERDUE_PERIODS: Final = 1.1
_CERTAIN_GAPS: Final = 4
"""Refreshes could have shortened all of fewer gaps. Until then, a move is awaited for at least iavf's period."""


class Moment(NamedTuple):
    """The times of the two readings between which a counter moved."""

    earliest_s: float
    latest_s: float


class Gap(NamedTuple):
    """The time from one move to a later one, and the increase in it. `link_bytes` includes the opposite direction."""

    start: Moment
    end: Moment
    bytes: int
    packets: int
    link_bytes: int

    @property
    def shortest_s(self) -> float:
        """The shortest possible length."""
        return self.end.earliest_s - self.start.latest_s

    @property
    def longest_s(self) -> float:
        """The longest possible length."""
        return self.end.latest_s - self.start.earliest_s

    @property
    def least_link_bps(self) -> float:
        """The lowest possible rate of both directions."""
        return 8 * self.link_bytes / self.longest_s if self.longest_s else 0

    @property
    def is_timed(self) -> bool:
        """Whether frequent readings have enclosed both moves."""
        return all(move.latest_s - move.earliest_s <= _MAX_UNCERTAINTY_S for move in (self.start, self.end))

    @property
    def is_jump(self) -> bool:
        """Whether the counter was seen to stand still, and then to make a large move."""
        return self.shortest_s >= QUICK_S and self.link_bytes >= MIN_BUSY_BYTES and self.is_timed


class Period(NamedTuple):
    """One or more gaps as a whole, and the longest time that they can have taken."""

    gap: Gap
    seconds: float


def prove_live(gaps: Sequence[Gap]) -> bool:
    """Check whether the counter has just moved too often for a timer with refreshes."""
    return gaps[-1].longest_s < QUICK_S and _unexplained_quick_gaps(gaps[-_RECENT_GAPS:]) >= PROOF_GAPS


def show_load(gaps: Sequence[Gap], count: int = PROOF_GAPS) -> bool:
    """Check whether the last `count` gaps are short and carry a load. Rare bursts, such as scrapes, are no load."""
    return all(gap.shortest_s <= SHORT_S and gap.least_link_bps >= MIN_LOAD_BPS for gap in gaps[-count:])


def show_timer(gaps: Sequence[Gap]) -> bool:
    """Check whether a load shows only in jumps and refreshes. Refreshes make the gaps irregular."""
    recent = gaps[-_RECENT_GAPS:]
    has_jumps = sum(gap.is_jump for gap in recent) >= _RECENT_GAPS // 2
    return has_jumps and show_load(gaps, _RECENT_GAPS) and not _unexplained_quick_gaps(recent)


def overdue_s(gaps: Sequence[Gap]) -> float:
    """Return the time from which a counter without a further move has no traffic."""
    busy = _busy(gaps)
    least_wait_s = SHORT_S if len(_short_lengths_s(busy)) < _CERTAIN_GAPS else 0
    return gaps[-1].end.latest_s + max(_OVERDUE_PERIODS * _period_s(busy), least_wait_s)


def last_period(gaps: Sequence[Gap]) -> Period | None:
    """Return the last gaps that together last most of a period, or None unless frequent readings have timed them."""
    least_s = max(QUICK_S, _MOST * _period_s(_busy(gaps)))
    spans = {count: span for count, span in enumerate(_spans(gaps), start=1) if span.longest_s >= least_s}
    last = next(iter(spans.values()), None)
    if last is None or not last.is_timed:
        return None
    if not last.bytes:  # only the opposite direction has moved
        return Period(last, last.longest_s)
    # Earlier gaps narrow the time down if they have the same length or the same rate. The longer match decides.
    by_length = _narrow(list(spans.values()), weights=list(spans))
    by_rate = _narrow(list(spans.values()), weights=[span.bytes for span in spans.values()])
    return Period(last, seconds=max(by_length, by_rate, key=len)[-1])


def _unexplained_quick_gaps(gaps: Sequence[Gap]) -> int:
    jumps_bps = max((gap.least_link_bps for gap in gaps if gap.is_jump), default=0)
    quick = (gap for gap in gaps if gap.longest_s < QUICK_S)
    return sum(gap.least_link_bps >= _MAX_REFRESH_RATIO * jumps_bps for gap in quick)


def _busy(gaps: Sequence[Gap]) -> list[Gap]:
    """Return the gaps that tell of the period. One that is too long for any timer counts only for lack of others."""
    busy = [gap for gap in gaps if gap.longest_s >= QUICK_S and gap.link_bytes >= MIN_BUSY_BYTES]
    return [gap for gap in busy if gap.longest_s <= MAX_PERIOD_S] or busy


def _period_s(busy: Sequence[Gap]) -> float:
    """Estimate the timer's period. Refreshes shorten gaps. Pauses lengthen them, but also change their rate."""
    if not busy:
        return 0
    fastest = max(busy[-_CERTAIN_GAPS:], key=lambda gap: gap.least_link_bps)
    unpaused_s = min(_longest_like(fastest, busy), _longest_like(busy[-1], busy))
    # Under a varying load, only gaps that a refresh has shortened may have those rates. So every short gap counts.
    return max([unpaused_s, *_short_lengths_s(busy)])


def _short_lengths_s(gaps: Sequence[Gap]) -> list[float]:
    return [gap.longest_s for gap in gaps if gap.longest_s <= SHORT_S]


def _longest_like(model: Gap, gaps: Sequence[Gap]) -> float:
    """Return the length of the longest gap with about the rate of `model`."""
    bps = model.least_link_bps
    return max(gap.longest_s for gap in gaps if _MOST * bps <= gap.least_link_bps <= bps / _MOST)


def _spans(gaps: Sequence[Gap]) -> Iterator[Gap]:
    """Yield the last gap, then the last two as one, and so on."""
    size = packets = link_bytes = 0
    for gap in reversed(gaps):
        size += gap.bytes
        packets += gap.packets
        link_bytes += gap.link_bytes
        yield Gap(gap.start, gaps[-1].end, size, packets, link_bytes)


def _narrow(spans: Sequence[Gap], weights: Sequence[int]) -> list[float]:
    """Return ever closer upper bounds of the first span's length, as far back as the lengths can follow `weights`.

    Ten equal gaps that took at most 20.05 s together took at most 2.005 s each.
    """
    shortest_s = 0.0
    longest_s = math.inf
    bounds_s = []
    for span, weight in zip(spans, weights, strict=True):
        part = weights[0] / weight
        shortest_s = max(shortest_s, part * span.shortest_s)
        longest_s = min(longest_s, part * span.longest_s)
        if shortest_s > longest_s:
            break
        bounds_s.append(longest_s)
    return bounds_s

"""What some windows in a row say of the path behind a unit. Pure; bits per second.

Thresholds were measured on the rig with cubic and BBR, see docs/decisions/0024.

What a unit did in half a second: rates, whether packets waited, and what was lost beyond it. Pure.

Windows are what `netqos.engine.capacity.estimator` judges the path behind a unit by.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from netqos.engine.control.step import SERVED
from netqos.model.levels import Level, PerLevel

WINDOW_S = 0.5
NONE = PerLevel(0, 0, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Tick:
    """One tick of the fast loop: mean rates of the last `elapsed_s`, and whether packets waited at its end.

    `beside_bps` is what is kept free of the unit's total for what uses the same path beside it
    (`netqos.engine.control.host_traffic`).
    """

    elapsed_s: float
    rates_bps: PerLevel[int]
    waits: bool
    beside_bps: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Losses:
    """Of the workloads whose own queues dropped nothing: packets by level, and the answers to them that report a gap.

    One lost packet may be reported by many answers; `workloads` is of how many there was any.
    """

    answers: PerLevel[int] = NONE
    packets: PerLevel[int] = NONE
    workloads: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Window:
    """`waiting` is the share of the time in which packets waited in the unit, `beside_bps` as of `Tick`.

    `sum_variance` is that of the ticks' sums, `level_variance` what the variances of the levels add up to.
    `losses` None: nobody looked.
    """

    at_s: float
    span_s: float
    rates_bps: PerLevel[int]
    waiting: float
    beside_bps: int = 0
    sum_variance: float = 0.0
    level_variance: float = 0.0
    losses: Losses | None = None

    @property
    def sum_bps(self) -> int:
        """What used the path: all levels, and what is beside them."""
        return sum(self.rates_bps) + self.beside_bps


def window_of(ticks: Sequence[Tick], at_s: float, losses: Losses | None = None) -> Window | None:
    """The window of some ticks in a row that ends at `at_s`, None where they tell of no time."""
    span_s = sum(tick.elapsed_s for tick in ticks)
    if span_s <= 0:
        return None

    def mean(level: Level) -> int:
        return round(sum(tick.rates_bps[level] * tick.elapsed_s for tick in ticks) / span_s)

    return Window(
        at_s=at_s,
        span_s=span_s,
        rates_bps=PerLevel(*map(mean, Level)),
        waiting=sum(tick.elapsed_s for tick in ticks if tick.waits) / span_s,
        beside_bps=round(sum(tick.beside_bps * tick.elapsed_s for tick in ticks) / span_s),
        sum_variance=variance_of([sum(tick.rates_bps) for tick in ticks]),
        level_variance=sum(variance_of([tick.rates_bps[level] for tick in ticks]) for level in Level),
        losses=losses,
    )


def variance_of(values: Sequence[int]) -> float:
    """The mean square of the distances from the mean."""
    middle = sum(values) / len(values)
    return sum((value - middle) ** 2 for value in values) / len(values)


LEAST_SHARE, LEAST_TRADING_SHARE = 0.5, 0.05
"""From which share of the total on a plateau may be the path's: any, and one in which levels gain what others lose."""

REACHED = 0.985
"""A sum from this share of a limit on is the limit: windows spread by less."""

SPREAD = 0.1
"""How far the sums of a plateau's windows may be apart, as a share of their median."""

FREE, HELD, BUSY = 0.2, 0.5, 0.7
"""Shares of the time with packets waiting: of a unit that holds nothing back, at most of one that does not hold all
back, and at least of one that does."""

LOSING, CLEAN, HEAVY, FLOODED = 5e-4, 5e-3, 0.05, 0.2
"""Answers that report a gap, for each packet: from which on there are losses; at most so many where they are said to be
gone; from which on much of what was sent did not arrive; and so much that it says no more how much."""

EASED, BETTER, WORSE = 0.3, 0.9, 3.0
"""What is left of the losses, at most, where less made them go, and where it helped; how many times as many are new."""

TRADING, CEILING, LONG = 0.7, 1.025, 12
"""What tells a narrow path from losses that each has elsewhere: a share of variance (`Signs.trading`) up to which
levels gain what others lose; or how far, in so many windows, the highest sum is above the median at most."""

BEYOND_CHANCE = 0.25
"""The most that counts as trading where it is worked out from a dozen windows instead of hundreds of ticks."""

ENOUGH = 10.0
"""So many answers must have been expected to say that losses are gone: what the packets of each level whose losses are
known would have caused with the losses that it had. Workloads with own drops tell none. And so many say that
there are new ones."""

PAUSED = 0.5
"""In a window under this share of its guarantee a level has paused."""

SHORT, RICH = 0.9, 1.05
"""A level lacks something under this share of its guarantee, while another has more than that share of its own."""

GROWN, LEAST_GROWN = 0.3, 0.03
"""What a level must gain to have grown: this share of what it lacked, and of the total."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PathPolicy:
    """What is known of a unit: its total, how far down a limit may go, and the levels' guarantees under the total.

    `arrives`: what the unit counts has passed the path already; what leaves it may yet be lost there.
    """

    total_bps: int
    floor_bps: int
    guarantees_bps: PerLevel[int]
    arrives: bool = False

    def promised(self, applied_bps: int) -> PerLevel[int]:
        """The guarantees under a limit."""
        return self.guarantees_bps.map(lambda bps: bps * applied_bps // self.total_bps)


@dataclass(frozen=True, slots=True, kw_only=True)
class Signs:
    """Some windows in a row as one: medians of sum and rates, the time with packets waiting, the losses.

    `packets` are those of which losses are known, and `level_losses` the answers for each. `trading` is the variance of
    the sum as a share of what the levels' variances add up to: about 1 for levels that know nothing of each other, less
    where one gains what another loses. `peak` is the highest sum as a share of the median.
    """

    count: int
    sum_bps: int
    spread: float
    rates_bps: PerLevel[int]
    lowest_bps: PerLevel[int]
    waiting: float
    loss_share: float
    level_losses: PerLevel[float]
    losing_workloads: int
    packets: PerLevel[int]
    trading: float
    peak: float

    def binds(self, applied_bps: int) -> bool:
        """Whether the unit's own queue is what holds the traffic back."""
        return self.waiting >= BUSY and self.sum_bps >= REACHED * applied_bps

    def stands_still(self, applied_bps: int, policy: PathPolicy) -> bool:
        """Whether the sum is a plateau that the unit's own queue does not make."""
        is_own = self.waiting > HELD and self.sum_bps >= REACHED * applied_bps
        least = LEAST_TRADING_SHARE if self.trading <= TRADING else LEAST_SHARE
        return self.sum_bps >= least * policy.total_bps and self.spread <= SPREAD and not is_own

    @property
    def is_losing(self) -> bool:
        """Whether packets are lost beyond the node."""
        return self.loss_share >= LOSING

    def is_held_beyond(self, promised: PerLevel[int]) -> bool:
        """Whether a level lacks what it was promised, loses packets, and something beyond the node holds the sum."""
        is_held = self.trading <= TRADING or (self.count >= LONG and self.peak <= CEILING)
        return is_held and bool(self.robbed(promised))

    def has_eased(self, before: Signs) -> bool:
        """Whether losses that there were are gone: each level against itself, for others may lose nothing anyway."""
        expected = sum(self.packets[level] * before.level_losses[level] for level in Level)
        left = sum(self.packets[level] * self.level_losses[level] for level in Level)
        most = min(EASED * expected, CLEAN * sum(self.packets))
        return before.is_losing and expected >= ENOUGH and left <= most

    def has_worsened(self, before: Signs) -> bool:
        """Whether there are losses that were not there. Cubic needs very few to keep a queue full."""
        return self.loss_share * sum(self.packets) >= ENOUGH and self.loss_share >= WORSE * before.loss_share

    def lacking(self, promised: PerLevel[int]) -> Mapping[Level, int]:
        """What levels lack of their guarantees while another one has more than its own."""
        rates = self.rates_bps
        if not any(rates[level] > RICH * promised[level] for level in Level):
            return {}
        short = [level for level in Level if 0 < rates[level] < SHORT * promised[level]]
        return {level: promised[level] - rates[level] for level in short}

    def served(self, promised: PerLevel[int]) -> frozenset[Level]:
        """The levels that use their guarantees without a pause."""
        using = frozenset(level for level in Level if self.rates_bps[level] >= SERVED * promised[level])
        return using - self.paused(promised)

    def paused(self, promised: PerLevel[int]) -> frozenset[Level]:
        """The levels that were far under their guarantees in any window."""
        return frozenset(level for level in Level if self.lowest_bps[level] < PAUSED * promised[level])

    def is_starving(self, promised: PerLevel[int]) -> bool:
        """Whether a level lacks something and nothing waits."""
        return self.waiting <= FREE and bool(self.lacking(promised))

    def robbed(self, promised: PerLevel[int]) -> frozenset[Level]:
        """The levels that lack something and lose packets beyond the node, even if others wait in the unit."""
        return frozenset(level for level in self.lacking(promised) if self.level_losses[level] >= LOSING)

    def has_grown(self, before: Signs, promised: PerLevel[int]) -> bool:
        """Whether a level that lacked something has got a good part of it, and does not lose packets as before."""
        least_bps = LEAST_GROWN * sum(promised)
        return any(
            self.rates_bps[level] - before.rates_bps[level] >= max(GROWN * lacked, least_bps)
            for level, lacked in before.lacking(promised).items()
            if not LOSING <= before.level_losses[level] < 2 * self.level_losses[level]
        )


def signs_of(windows: Sequence[Window]) -> Signs:
    """The signs of one window or more."""
    sums = sorted(window.sum_bps for window in windows)
    middle = sums[len(sums) // 2]
    losses = [window.losses for window in windows if window.losses is not None]
    answers = [sum(one.answers[level] for one in losses) for level in Level]
    packets = [sum(one.packets[level] for one in losses) for level in Level]
    shares = [of / out if out else 0.0 for of, out in zip(answers, packets, strict=True)]

    def rate(level: Level) -> int:
        return sorted(window.rates_bps[level] for window in windows)[len(windows) // 2]

    return Signs(
        count=len(windows),
        sum_bps=middle,
        spread=(sums[-1] - sums[0]) / max(1, middle),
        rates_bps=PerLevel(*map(rate, Level)),
        lowest_bps=PerLevel(*(min(window.rates_bps[level] for window in windows) for level in Level)),
        waiting=sum(window.waiting for window in windows) / len(windows),
        loss_share=sum(answers) / sum(packets) if any(packets) else 0.0,
        level_losses=PerLevel(*shares),
        losing_workloads=max((one.workloads for one in losses), default=0),
        packets=PerLevel(*packets),
        peak=sums[-1] / max(1, middle),
        trading=_trading(windows),
    )


def _trading(windows: Sequence[Window]) -> float:
    """From tick to tick; from window to window of a unit that rests, which has one tick in most of them."""
    if 2 * sum(window.level_variance > 0 for window in windows) > len(windows):
        return sum(one.sum_variance for one in windows) / sum(one.level_variance for one in windows)
    if len(windows) < LONG:
        return 1.0
    of_levels = sum(variance_of([window.rates_bps[level] for window in windows]) for level in Level)
    of_sum = variance_of([window.sum_bps for window in windows])
    return of_sum / of_levels if of_sum < BEYOND_CHANCE * of_levels else 1.0

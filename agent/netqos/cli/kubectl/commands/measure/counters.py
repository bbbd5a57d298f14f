"""Turn the samples of the uplinks' counters into the rate of each step.

A counter that moves every 1.024 s moves three or four times in a step of 4 s, so its increase gives 77% or 102% of the
rate. Only the time between two moves within the step gives the rate. With a timer of 10 s there is no such time.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import pairwise
from statistics import median_low
from typing import NamedTuple

from netqos.cli.client import Json
from netqos.cli.kubectl.commands.measure.schedule import PAUSE_S, WARM_UP_S, Step
from netqos.cli.kubectl.commands.measure.traffic import Phase
from netqos.model.counter_rate import Count, CounterRate, Rate, State
from netqos.model.levels import Direction
from netqos.model.traffic import counter_increase, wire_bytes

LATE_READING = "late-reading"
SLOW_COUNTERS = "slow-counters"

_MAX_OVERRUN_SHARE = 0.15
"""Samples that outlast a load by more than this part of their span would look as if it had missed the uplinks."""

_NEGLIGIBLE_SHARE = 0.005
"""A NIC with less of all uplinks' bytes cannot distort their rate, however its counter moves."""

_SETTLED_S = WARM_UP_S / 3
"""A slow counter's period may include this end of the warm-up, so that one of 2 s always fits into 4 s."""


class Counted(NamedTuple):
    """The rate of a step. If it is unknown, `bps` is 0 and `problem` is the value for `limited_by`."""

    bps: float = 0
    problem: str = ""


class _Sample(NamedTuple):
    at_s: float
    counted: Count


def counted_rates(uplinks: Json, steps: Sequence[Step], direction: Direction) -> list[Counted]:
    """Return all uplinks' rate in each step, from the result of `uplinks.py`."""
    nics = uplinks["nics"].values()
    samples = [[_Sample(at_s, Count(*fields)) for at_s, *fields in nic[direction.value]] for nic in nics]
    negligible_bytes = _NEGLIGIBLE_SHARE * sum(map(_increase_bytes, samples))
    by_nic = [
        _nic_rates(own, steps, mtu=nic["mtu"], is_negligible=_increase_bytes(own) < negligible_bytes)
        for nic, own in zip(nics, samples, strict=True)
    ]
    return [_sum([rates[number] for rates in by_nic]) for number in range(len(steps))]


def _sum(rates: Sequence[Counted]) -> Counted:
    unknown = [rate for rate in rates if rate.problem]
    return unknown[0] if unknown else Counted(sum(rate.bps for rate in rates))


def _increase_bytes(samples: Sequence[_Sample]) -> int:
    return counter_increase(samples[0].counted.bytes, samples[-1].counted.bytes) if samples else 0


def _nic_rates(
    samples: Sequence[_Sample], steps: Sequence[Step], *, mtu: int, is_negligible: bool
) -> list[Counted]:
    counter = CounterRate()
    between_moves = set()
    was_in_doubt = False
    for sample in samples:
        counter.add(sample.at_s, sample.counted)
        was_in_doubt |= counter.state.may_lag
        if rate := counter.between_moves():
            between_moves.add(rate)

    def rate_in(step: Step) -> Counted:
        if not (within := _samples_of(samples, step.phase(0))):
            return Counted(problem=LATE_READING)
        if was_in_doubt and counter.state is not State.LIVE and not is_negligible:
            return _slow_rate(between_moves, step, mtu=mtu)
        return _live_rate(within, mtu=mtu)

    return [rate_in(step) for step in steps]


def _samples_of(samples: Sequence[_Sample], phase: Phase) -> list[_Sample]:
    """Return a phase's samples if they span half of it, and end with it. On busy CPUs, they can be late."""
    last_s = next((sample.at_s for sample in samples if sample.at_s >= phase.until_s), phase.until_s)
    within = [sample for sample in samples if phase.from_s <= sample.at_s <= last_s]
    span_s = _span_s(within)
    is_long_enough = span_s >= (phase.until_s - phase.from_s) / 2
    return within if is_long_enough and last_s - phase.end_s <= _MAX_OVERRUN_SHARE * span_s else []


def _span_s(samples: Sequence[_Sample]) -> float:
    return samples[-1].at_s - samples[0].at_s if samples else 0


def _live_rate(samples: Sequence[_Sample], *, mtu: int) -> Counted:
    # A timer of a quarter second passes for live, and would still be 6% of a step.
    moved = [later for earlier, later in pairwise(samples) if later.counted != earlier.counted]
    if _span_s(moved) > _span_s(samples) / 2:
        samples = moved
    increase = map(counter_increase, samples[0].counted, samples[-1].counted)
    return Counted(8 * wire_bytes(*increase, mtu=mtu) / _span_s(samples))


def _slow_rate(rates: set[Rate], step: Step, *, mtu: int) -> Counted:
    """Return the median of the step's periods, which one late sample does not change."""
    phase = step.phase(0)
    from_s = phase.from_s - _SETTLED_S if step.start_s else -math.inf  # no load precedes the first step
    until_s = phase.end_s if step.direction else phase.end_s + PAUSE_S
    periods_bps = [
        8 * wire_bytes(round(rate.bps / 8), round(rate.packets_per_s), mtu=mtu)
        for rate in rates
        if rate.bps and from_s <= rate.start_s and rate.end_s <= until_s
    ]
    if periods_bps:
        return Counted(median_low(periods_bps))
    # A bond's member may get none of the step's flows.
    is_silent = any(
        not rate.bps and rate.start_s <= phase.from_s and phase.until_s <= rate.end_s <= until_s
        for rate in rates
    )
    return Counted() if is_silent else Counted(problem=SLOW_COUNTERS)

"""Lend less of the ingress total while more than the total keeps arriving (see docs/loop.md).

Shaping limits what is delivered. More arrives, by the shaper's own drops and by every slow start, and keeps the queue
outside the node full. The headroom grows quickly while that lasts, and shrinks slowly otherwise. For loads that are
too short for this, see `netqos.engine.control.bursts`.

Rates are bits per second. A load is the arriving rate as a fraction of the room: the total less host traffic.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from netqos.engine.control import bursts
from netqos.engine.control.bursts import JobBursts
from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos.model.traffic import UnitSample

MIN_WINDOW_S, MIN_WINDOW_BYTES = 0.015, 400_000
"""A window spans six GSO packets, also on a slow line."""

AVERAGING_S = 0.15

FULL_WINDOWS, FULL_LOAD, FULL_MEAN_LOAD = 3, 1.003, 0.9
"""The line is full from this many windows in a row above this load, at this mean load.

A calm download exceeds the room in single windows, and senders that catch up after a pause have a low mean.
"""

GROWTH, DECAY_PER_S = 0.02, 0.05
"""The growth in a full window, and the decay otherwise, as fractions of the room.

The decay goes by time, because the start of a steady download would otherwise cost a slow line for many seconds.
"""

IDLE_LOAD = 0.5
"""Below this mean load, all headroom is given back."""

QUEUE_SIGN, QUEUE_SIGN_S = 0.09, 60.0
"""A line that stays full until this fraction of the room is taken has a standing queue, which counts this long."""

LULL, LULL_S = 0.05, 1.0
"""Arrivals this far below the lent rate show senders that burst, which counts this long.

Without either sign, headroom is only a trial, and ends as soon as arrivals fall. A few steady downloads exceed the
room by their drops too, but their windows are too small to queue anywhere.
"""

MIN_TRIAL_BPS = 50_000_000
"""On a slower line even a few windows queue, and one long window drains that queue before the sign is reached."""

RETRY_S = 1.0
"""Headroom does not grow for this long after a trial, or after a sign of a faster line."""

FAST_LINE = 1.2
"""A full line pins arrivals just above the total. This multiple shows a faster one.

It counts only after a full window, because a line that is limited by a token bucket bursts after every lull.
"""

MIN_LENT = 0.02
"""The fraction of the room that is always lent. An HTB root that is slower than the guarantees in use runs up a debt
of tokens, and then lends nothing for up to a minute.
"""

FLOOD_LOAD, FLOOD_S = 0.99, 3.0
"""Headroom is useless if the mean load stays this high for this long, although nearly all of it is taken.

The long queues of an overload need up to 2 s to slow BBR.
"""

MIN_BACKOFF_S, MAX_BACKOFF_S = 5.0, 20.0
"""A longer pause would let a tenant turn the headroom off with a rare flood."""

LONG_QUEUE_MARGIN = 0.08
"""The fraction of the total that stays unused beside a long queue.

Its senders lose nothing, so arrivals look harmless. But their windows are large, and their bursts queue on a full line.
"""

_NO_RATES = PerLevel(0, 0, 0)
_NO_BURSTS = JobBursts()


@dataclass(frozen=True, slots=True, kw_only=True)
class HeadroomState:
    """The headroom `bps`, taken under the limit `max_bps`.

    `base` starts the current window. `mean_load` and the delivered `mean_rates_bps` cover about `AVERAGING_S`.
    The headroom is no trial before `needed_until_s`, and `flooded_s` is the time for which it has been useless. It does
    not grow before `retry_at_s`, nor before `paused_until_s`, which ends the pause of `backoff_s` after a flood.
    `standby_bps` is the headroom that stands ready for the next of a job's `bursts`.
    """

    bps: int = 0
    max_bps: int = 0
    base: UnitSample | None = None
    mean_load: float = 0.0
    mean_rates_bps: PerLevel[int] = _NO_RATES
    full_windows: int = 0
    needed_until_s: float = 0.0
    flooded_s: float = 0.0
    retry_at_s: float = 0.0
    paused_until_s: float = 0.0
    backoff_s: float = 0.0
    bursts: JobBursts = _NO_BURSTS
    standby_bps: int = 0

    @property
    def applied_bps(self) -> int:
        """The headroom that the backend applies, also in the pause between two bursts."""
        return max(self.bps, self.standby_bps)

    @property
    def taken_bps(self) -> int:
        """The headroom that holds traffic back. In a pause it would make an idle link look used."""
        return self.bps if self.bursts.load_since_s is None else self.applied_bps

    def for_new_senders(self) -> HeadroomState:
        """Forget the signs of a standing queue and of a flood, whose cause may have ended."""
        return replace(self, needed_until_s=0.0, paused_until_s=0.0, backoff_s=0.0)

    def mean_excess_bps(self, room_bps: int) -> int:
        """Return the rate that arrives but is not delivered, which the shaper drops if it lasts."""
        return round(self.mean_load * room_bps) - sum(self.mean_rates_bps)


def update(  # noqa: PLR0913 - the parts of a `LoopPolicy`, whose module imports this one
    state: HeadroomState,
    sample: UnitSample,
    *,
    room_bps: int,
    host_bps: int,
    bands: PerLevel[Band],
    max_bps: int,
    min_bps: int = 0,
    keeps_headroom: bool = False,
) -> HeadroomState:
    """Process one sample.

    A new limit, which follows from every new total, starts without headroom. So headroom in use proves that the path
    carries the current total, and cannot hide a slow path from the capacity estimator for longer than a burst.
    """
    if max_bps != state.max_bps:
        state = HeadroomState(max_bps=max_bps, paused_until_s=state.paused_until_s, backoff_s=state.backoff_s)
    base, now_s = state.base, sample.taken_at_s
    if not max_bps or sample.arrived_bytes is None:
        return state
    half_bps = room_bps // 2
    if state.applied_bps > half_bps:  # host traffic has shrunk the room within this window
        state = replace(state, bps=min(state.bps, half_bps), standby_bps=min(state.standby_bps, half_bps))
    if base is None or base.arrived_bytes is None:
        return replace(state, base=sample)
    window_s = now_s - base.taken_at_s
    if window_s < max(MIN_WINDOW_S, 8 * MIN_WINDOW_BYTES / room_bps):
        return state
    load = 8 * max(0, sample.arrived_bytes - base.arrived_bytes) / window_s / room_bps
    state = _add_window(state, base, sample, load)
    if state.full_windows > 1 and load * room_bps + host_bps >= FAST_LINE * (room_bps + host_bps):
        state = replace(state, retry_at_s=now_s + RETRY_S)
    limit_bps = min(max_bps, half_bps, _lent_bps(state.mean_rates_bps, bands, room_bps))
    noted = _note_bursts(state, base, sample, load=load, room_bps=room_bps, limit_bps=limit_bps)
    expects_burst = keeps_headroom and now_s < noted.standby_until_s
    state = replace(state, bursts=noted, standby_bps=max(0, limit_bps) if expects_burst else 0)
    state = _note_need(state, load, room_bps, now_s)
    # Under a limit that rules out the sign of a queue, every trial would fail.
    is_trial = (
        now_s >= state.needed_until_s and limit_bps > QUEUE_SIGN * room_bps and room_bps >= MIN_TRIAL_BPS
    )
    if is_trial and state.bps and not min_bps and max(load, state.mean_load) < FULL_LOAD:
        return replace(state, bps=0, flooded_s=0.0, retry_at_s=now_s + RETRY_S)
    is_useless = (
        state.bps > 0 and state.bps >= limit_bps - GROWTH * room_bps and state.mean_load >= FLOOD_LOAD
    )
    flooded_s = state.flooded_s + window_s if is_useless else 0.0
    if flooded_s >= FLOOD_S:
        return _back_off(state, now_s)
    desired_bps = _desired_bps(state, room_bps, now_s=now_s, window_s=window_s, min_bps=min_bps)
    return replace(state, bps=max(0, min(desired_bps, limit_bps)), flooded_s=flooded_s)


def _add_window(state: HeadroomState, base: UnitSample, sample: UnitSample, load: float) -> HeadroomState:
    window_s = sample.taken_at_s - base.taken_at_s
    weight = min(1.0, window_s / AVERAGING_S)

    def mean_bps(level: Level) -> int:
        rate_bps = 8 * (sample.level_bytes[level] - base.level_bytes[level]) / window_s
        return round(weight * rate_bps + (1 - weight) * state.mean_rates_bps[level])

    return replace(
        state,
        base=sample,
        mean_load=weight * load + (1 - weight) * state.mean_load,
        mean_rates_bps=PerLevel(*map(mean_bps, Level)),
        full_windows=state.full_windows + 1 if load > FULL_LOAD else 0,
    )


def _note_bursts(
    state: HeadroomState, base: UnitSample, sample: UnitSample, *, load: float, room_bps: int, limit_bps: int
) -> JobBursts:
    now_s = sample.taken_at_s
    # A calm loop's window is longer than some bursts, so assume that all of it arrived within one of those.
    peak_load = load * max(1, (now_s - base.taken_at_s) / bursts.PAUSE_S)
    unused_bps = (1 - LULL - peak_load) * room_bps
    has_waited = sample.has_backlog or sample.dropped > base.dropped
    return bursts.update(
        state.bursts,
        now_s,
        is_busy=unused_bps <= limit_bps,
        is_held_back=has_waited and unused_bps <= state.applied_bps,
    )


def _note_need(state: HeadroomState, load: float, room_bps: int, now_s: float) -> HeadroomState:
    taken = state.bps / room_bps
    if taken >= QUEUE_SIGN:
        return replace(state, needed_until_s=now_s + QUEUE_SIGN_S)
    if min(load, state.mean_load) < 1 - taken - LULL:
        return replace(state, needed_until_s=max(state.needed_until_s, now_s + LULL_S))
    return state


def _lent_bps(rates_bps: PerLevel[int], bands: PerLevel[Band], room_bps: int) -> int:
    """Return the part of the room that can be taken, because no level uses it within its guarantee."""
    guaranteed_bps = sum(min(rates_bps[level], bands[level].guarantee_bps) for level in Level)
    return round((1 - MIN_LENT) * room_bps) - guaranteed_bps


def _desired_bps(state: HeadroomState, room_bps: int, *, now_s: float, window_s: float, min_bps: int) -> int:
    if state.mean_load < IDLE_LOAD:
        return 0
    is_full = state.full_windows >= FULL_WINDOWS and state.mean_load >= FULL_MEAN_LOAD
    change = (
        GROWTH
        if is_full and now_s >= max(state.retry_at_s, state.paused_until_s)
        else -DECAY_PER_S * window_s
    )
    return max(state.bps + round(change * room_bps), min(state.bps, min_bps))


def _back_off(state: HeadroomState, now_s: float) -> HeadroomState:
    """Give the headroom back and pause. The pause doubles while one flood lasts."""
    is_same_flood = now_s - state.paused_until_s < MAX_BACKOFF_S
    backoff_s = (
        min(max(2 * state.backoff_s, MIN_BACKOFF_S), MAX_BACKOFF_S) if is_same_flood else MIN_BACKOFF_S
    )
    return replace(state, bps=0, flooded_s=0.0, paused_until_s=now_s + backoff_s, backoff_s=backoff_s)

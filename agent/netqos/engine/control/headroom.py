"""Keep the queue outside the node empty, by leaving a part of the ingress total unused (see docs/loop.md).

Ingress is shaped after it has crossed the line, so shaping limits only what is delivered. More arrives, by the shaper's
own drops and by every slow start. That keeps the queue before the line full, and every pod's packets wait in it. The
cure is to deliver less, until the arrivals fit the line.

- The *room* is the total less the host's unshaped traffic.
- The *headroom* is the part of the room that the levels L0, L1 and L2 may not borrow. Their guarantees still hold.
- A *window* is the time over which arrivals are measured. Its *load* is the arriving rate as a fraction of the room.
- A *long queue* is a larger queue on the node, for a pod whose downloads cause heavy drops. It slows their senders by
  delay instead. `netqos.engine.usage.overload` chooses these pods.

The headroom grows quickly while more than the room arrives, and shrinks slowly otherwise. It costs throughput, so it is
given back at once on an idle link, and in two cases in which it does not help:

- Headroom starts as a *trial*. The trial fails if arrivals fall before any sign of a queue or of bursts.
- A *flood* keeps the line full even at the largest headroom.

For example, the room is 1000 Mbit/s, a window takes 20 ms, and the line carries 1020 Mbit/s. A job's senders keep
sending 100 Mbit/s more than is delivered, so every window is full. The first two change nothing. From the third on, the
headroom grows by 20 Mbit/s in each window. After five such steps 900 are delivered and 1000 arrive, and the queue
drains. That took more than 9% of the room, so the trial has succeeded. The headroom now shrinks by 1 Mbit/s in each
window. At 96, 95 and 94 more than 1003 arrive, which makes three full windows again. So it grows to 114, and then keeps
moving between 94 and 114.

Rates are bits per second. A load that is too short for all this is left to the receive windows.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos.model.traffic import UnitSample

MIN_WINDOW_S = 0.015
MIN_WINDOW_BYTES = 400_000
"""A window lasts until the room could have carried this much, so that it spans six GSO packets also on a slow line."""

AVERAGING_S = 0.15
"""The mean load and the mean rates cover about this time."""

FULL_LOAD = 1.003
"""A window above this load is full."""

FULL_WINDOWS = 3
"""The line is full only from this many full windows in a row. A calm download exceeds the room in single ones."""

FULL_MEAN_LOAD = 0.9
"""A full line also has this mean load. Senders that catch up after a pause fill windows too, but have a low mean."""

GROWTH = 0.02
"""The headroom grows by this fraction of the room in each window in which the line is full."""

DECAY_PER_S = 0.05
"""Otherwise it shrinks by this fraction of the room in a second.

The decay goes by time. A slow line has long windows, so the start of a steady download would otherwise cost it
throughput for many seconds.
"""

IDLE_LOAD = 0.5
"""Below this mean load, all headroom is given back."""

QUEUE_SIGN = 0.09
QUEUE_SIGN_S = 60.0
"""A line that stays full until the headroom reaches `QUEUE_SIGN` of the room is a sign of a standing queue.

The sign is valid for `QUEUE_SIGN_S`.
"""

LULL = 0.05
LULL_S = 1.0
"""Arrivals that are `LULL` of the room below what may be delivered are a sign of senders that burst.

The sign is valid for `LULL_S`.
"""

MIN_TRIAL_BPS = 50_000_000
"""A smaller room gets its headroom without a trial.

On so slow a line even a few TCP windows queue, and one long measuring window drains that queue before `QUEUE_SIGN`.
"""

RETRY_S = 1.0
"""Headroom does not grow for this long after a failed trial, or after a sign of a faster line."""

FAST_LINE = 1.2
"""A full line pins arrivals just above the total. Arrivals of this multiple of the total show a faster line."""

MIN_LENT = 0.02
"""The fraction of the room that headroom leaves for borrowing, on top of what the levels use within their guarantees.

Headroom lowers the rate of the HTB root. A root that is slower than the guarantees in use runs up a debt of tokens,
and then lends nothing for up to a minute.
"""

FLOOD_LOAD = 0.99
"""Headroom is useless while the mean load stays this high, although nearly all of it is taken."""

FLOOD_S = 3.0
"""Headroom that is useless for this long shows a flood.

It is this long because a pod's long queue needs up to 2 s to slow senders that use BBR.
"""

MIN_BACKOFF_S = 5.0
MAX_BACKOFF_S = 20.0
"""The bounds of the pause after a flood. A longer one would let a tenant turn the headroom off with a rare flood."""

LONG_QUEUE_MARGIN = 0.08
"""While a pod has a long queue, the headroom stops decaying at this fraction of the total.

It reaches `update` as `min_bps`, and does not raise a smaller headroom. That pod's senders lose nothing, so arrivals
look harmless. But their TCP windows are large, and their bursts queue on a full line.
"""

_NO_RATES = PerLevel(0, 0, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class HeadroomState:
    """The headroom, and the measurements that it follows from. Recordings store these fields."""

    bps: int = 0
    """The headroom."""
    max_bps: int = 0
    """The policy's limit under which this state was built up."""
    base: UnitSample | None = None
    """The sample that starts the current window."""
    mean_load: float = 0.0
    mean_rates_bps: PerLevel[int] = _NO_RATES
    """The rates that were delivered to the levels."""
    full_windows: int = 0
    """The number of full windows in a row."""
    needed_until_s: float = 0.0
    """Until then a sign shows that the headroom is needed, so it is no trial."""
    flooded_s: float = 0.0
    """For how long the headroom has been useless."""
    retry_at_s: float = 0.0
    """The headroom does not grow before then, because of a failed trial or a faster line."""
    paused_until_s: float = 0.0
    """The headroom does not grow before then, because of a flood."""
    backoff_s: float = 0.0
    """The length of the last such pause."""

    def for_new_senders(self) -> HeadroomState:
        """Forget the signs of a standing queue and of a flood, whose cause may have ended."""
        return replace(self, needed_until_s=0.0, paused_until_s=0.0, backoff_s=0.0)

    def mean_excess_bps(self, room_bps: int) -> int:
        """Return the rate that arrives but is not delivered, which the shaper drops if it lasts."""
        return round(self.mean_load * room_bps) - sum(self.mean_rates_bps)


def update(
    state: HeadroomState,
    sample: UnitSample,
    *,
    room_bps: int,
    host_bps: int,
    bands: PerLevel[Band],
    max_bps: int,
    min_bps: int = 0,
) -> HeadroomState:
    """Process one sample of the counters, and adjust the headroom if the sample completes a window.

    `host_bps` is reserved for host traffic, and `bands` has the levels' guarantees. The headroom stays within
    `max_bps`, so 0 turns it off. On a busy link it does not decay below `min_bps`.
    """
    if max_bps != state.max_bps:
        state = _start_over(state, max_bps)
    if not max_bps or sample.arrived_bytes is None:
        return state

    # Headroom never exceeds half of the room. Host traffic can shrink the room before the window is complete.
    half_room_bps = room_bps // 2
    if state.bps > half_room_bps:
        state = replace(state, bps=half_room_bps)

    # 1. Measure the load, once the window is long enough.
    base = state.base
    if base is None or base.arrived_bytes is None:
        return replace(state, base=sample)
    now_s = sample.taken_at_s
    window_s = now_s - base.taken_at_s
    if window_s < max(MIN_WINDOW_S, 8 * MIN_WINDOW_BYTES / room_bps):
        return state
    load = 8 * max(0, sample.arrived_bytes - base.arrived_bytes) / window_s / room_bps
    state = _add_window(state, base, sample, load)

    # 2. A line that is much faster than the total is not full, so more headroom would drain nothing.
    if _shows_faster_line(state, load, room_bps=room_bps, host_bps=host_bps):
        state = replace(state, retry_at_s=now_s + RETRY_S)

    # 3. Find the most that may be taken now. Guarantees come first, so only bandwidth beyond them counts.
    limit_bps = min(max_bps, half_room_bps, _takeable_bps(state.mean_rates_bps, bands, room_bps))

    # 4. Give the headroom back if its trial has failed. While a pod has a long queue, `min_bps` is set, and the
    # headroom counts as needed without any sign.
    state = _note_need(state, load, room_bps, now_s)
    if not min_bps and _has_trial_failed(state, load, room_bps=room_bps, limit_bps=limit_bps, now_s=now_s):
        return replace(state, bps=0, flooded_s=0.0, retry_at_s=now_s + RETRY_S)

    # 5. Give it back if even all of it does not slow the senders.
    is_useless = _is_useless(state, room_bps=room_bps, limit_bps=limit_bps)
    flooded_s = state.flooded_s + window_s if is_useless else 0.0
    if flooded_s >= FLOOD_S:
        return _back_off(state, now_s)

    # 6. Otherwise follow the arrivals.
    desired_bps = _grow_or_decay(state, room_bps, now_s=now_s, window_s=window_s, min_bps=min_bps)
    return replace(state, bps=max(0, min(desired_bps, limit_bps)), flooded_s=flooded_s)


def _start_over(state: HeadroomState, max_bps: int) -> HeadroomState:
    """Start without headroom under a new `max_bps`, which changes with every new total. Only a flood's pause remains.

    The capacity estimator (`netqos.engine.capacity.estimator`) looks for a path that is slower than the total, and
    counts headroom as used. Headroom left over from another total could hide such a path. After this reset, headroom
    is taken only once the path has been seen to carry the new total. So it hides a slow path no longer than a burst.
    """
    return HeadroomState(max_bps=max_bps, paused_until_s=state.paused_until_s, backoff_s=state.backoff_s)


def _add_window(state: HeadroomState, base: UnitSample, sample: UnitSample, load: float) -> HeadroomState:
    """Add the window from `base` to `sample` to the means, weighted by its length, and start the next window."""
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


def _shows_faster_line(state: HeadroomState, load: float, *, room_bps: int, host_bps: int) -> bool:
    """Return whether far more than the total has crossed the line, the host's traffic included."""
    # A line that is limited by a token bucket bursts after every lull, so the first full window proves nothing.
    if state.full_windows <= 1:
        return False
    arriving_bps = load * room_bps + host_bps
    total_bps = room_bps + host_bps
    return arriving_bps >= FAST_LINE * total_bps


def _takeable_bps(rates_bps: PerLevel[int], bands: PerLevel[Band], room_bps: int) -> int:
    """Return the most that headroom can take: the room, less `MIN_LENT` and the levels' use within their guarantees.

    It is negative if that use leaves less than `MIN_LENT` of the room.
    """
    guaranteed_use_bps = sum(min(rates_bps[level], bands[level].guarantee_bps) for level in Level)
    return round((1 - MIN_LENT) * room_bps) - guaranteed_use_bps


def _note_need(state: HeadroomState, load: float, room_bps: int, now_s: float) -> HeadroomState:
    """Look for the two signs that the headroom is needed: a standing queue, and senders that burst."""
    taken_fraction = state.bps / room_bps
    has_standing_queue = taken_fraction >= QUEUE_SIGN
    if has_standing_queue:
        return replace(state, needed_until_s=now_s + QUEUE_SIGN_S)
    deliverable_load = 1 - taken_fraction
    is_lull = min(load, state.mean_load) < deliverable_load - LULL
    if is_lull:
        return replace(state, needed_until_s=max(state.needed_until_s, now_s + LULL_S))
    return state


def _has_trial_failed(
    state: HeadroomState, load: float, *, room_bps: int, limit_bps: int, now_s: float
) -> bool:
    """Return whether headroom is taken and arrivals have fallen, without a sign that it is needed.

    A few steady downloads exceed the room by their drops too, but their TCP windows are too small to queue anywhere.
    """
    if not state.bps or now_s < state.needed_until_s:
        return False
    # Under a limit that rules out the sign of a queue, every trial would fail.
    can_show_queue = limit_bps > QUEUE_SIGN * room_bps and room_bps >= MIN_TRIAL_BPS
    return can_show_queue and max(load, state.mean_load) < FULL_LOAD


def _is_useless(state: HeadroomState, *, room_bps: int, limit_bps: int) -> bool:
    """Return whether the line is still full although the headroom is within one step of its limit."""
    is_nearly_all_taken = state.bps > 0 and state.bps >= limit_bps - GROWTH * room_bps
    return is_nearly_all_taken and state.mean_load >= FLOOD_LOAD


def _back_off(state: HeadroomState, now_s: float) -> HeadroomState:
    """Give the headroom back and pause. The pause doubles while one flood lasts: 5, 10, 20, 20 s."""
    is_same_flood = now_s - state.paused_until_s < MAX_BACKOFF_S
    doubled_s = max(2 * state.backoff_s, MIN_BACKOFF_S)
    backoff_s = min(doubled_s, MAX_BACKOFF_S) if is_same_flood else MIN_BACKOFF_S
    return replace(state, bps=0, flooded_s=0.0, paused_until_s=now_s + backoff_s, backoff_s=backoff_s)


def _grow_or_decay(
    state: HeadroomState, room_bps: int, *, now_s: float, window_s: float, min_bps: int
) -> int:
    """Return the next headroom, before its limit applies."""
    if state.mean_load < IDLE_LOAD:
        return 0
    is_line_full = state.full_windows >= FULL_WINDOWS and state.mean_load >= FULL_MEAN_LOAD
    may_grow = is_line_full and now_s >= max(state.retry_at_s, state.paused_until_s)
    change_fraction = GROWTH if may_grow else -DECAY_PER_S * window_s
    # `min_bps` only stops the decay. It does not raise a smaller headroom.
    floor_bps = min(state.bps, min_bps)
    return max(state.bps + round(change_fraction * room_bps), floor_bps)
